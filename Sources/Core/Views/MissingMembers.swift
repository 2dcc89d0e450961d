public import ApusPrimitives

/// The nodes that died recently and are expected to return. Views carry the list, because gossip forgets a death when
/// the nodes that saw it restart.
///
/// The list is only reported to operators, so nodes need not agree on it. Any two values compare as equal, because
/// Apus 1.3 stored views without the list, and such a view must still equal the other nodes' copies.
public struct MissingMembers: Hashable, Sendable {
    public struct Entry: Hashable, Sendable {
        public var id: NodeID
        public var profile: MemberProfile
        /// When a view removed the node.
        public var since: Timestamp

        public init(id: NodeID, profile: MemberProfile, since: Timestamp) {
            self.id = id
            self.profile = profile
            self.since = since
        }
    }

    /// The entries, oldest first and at most `Limits.members`. Some may have expired since the view was planned.
    public var members: [Entry] = []

    public init() {}

    public func unexpiredMembers(at now: Timestamp) -> [Entry] {
        members.filter { now - $0.since <= Limits.deadNodeGracePeriod }
    }

    /// Returns the list for the view `next`, which follows `view`.
    func updated(from view: View, to next: View, given observed: Observations) -> MissingMembers {
        let died = view.members.filter { member in
            !member.isDraining && !observed.nodes.contains { $0.id.name == member.id.name && $0.condition == .left }
        }.map { Entry(id: $0.id, profile: $0.profile, since: observed.time) }
        var updated = MissingMembers()
        updated.members = (unexpiredMembers(at: observed.time) + died).filter {
            next.member($0.id.name) == nil && !observed.dismissed.contains($0.id)
        }.suffix(Limits.members)
        return updated
    }

    public static func == (a: MissingMembers, b: MissingMembers) -> Bool { true }
    public func hash(into hasher: inout Hasher) {}
}

extension Limits {
    /// How long after its death a node is still expected to return. A restart or a machine replacement normally takes
    /// less time.
    public static let deadNodeGracePeriod = Duration.seconds(600)
}
