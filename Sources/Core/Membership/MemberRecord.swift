public import ApusPrimitives

/// The state of one generation of a node, according to gossip.
public enum MemberState: UInt8, Hashable, Sendable, CaseIterable {
    /// The member is considered healthy. Can transition to `suspect`, `dead` or `left`.
    case alive
    /// The member failed to respond. Can transition to `dead` or `left`, or to `alive` if the member announces a higher
    /// incarnation.
    case suspect
    /// The member disappeared without notice. Final for the generation, except that a late leave announcement changes
    /// the state to `left`.
    case dead
    /// The member announced that it left. Final for the generation.
    case left

    /// Whether the node counts as a member, and so receives probes and gossip.
    public var isLiving: Bool {
        switch self {
        case .alive, .suspect: true
        case .dead, .left: false
        }
    }
}

/// A node's knowledge of one member, which may be the node itself. Nodes store these records in their member tables,
/// and exchange them over TCP.
public struct MemberRecord: Hashable, Sendable {
    public var id: NodeID
    public var profile: MemberProfile
    public var state: MemberState
    public var incarnation: Incarnation
    /// The time at which the member entered `state`, as far as this node knows.
    public var since: Instant
    /// The load that the member last reported.
    public var load: LoadDigest
    /// The number of the view that the member last reported as installed. 0 if it has no view or has not reported yet.
    public var viewNumber: UInt64
    /// The time at which `load` and `viewNumber` were reported. Nil if the member has not reported yet.
    public var reportedAt: Instant?
    /// Whether the exit of the member's process was observed by two members, or by the only remaining member. If true,
    /// a new owner can start the member's tasks without the usual safety wait after a failover (rule R3). The flag is
    /// set only for members that are dead or have left, and is never cleared.
    public var isExitProven: Bool
    /// Whether the member ran on this node's machine and the local kernel confirmed its exit, which no peer or firewall
    /// can fake. This flag is not gossiped.
    public var hasLocalExitProof = false

    public init(
        id: NodeID, profile: MemberProfile, state: MemberState = .alive, incarnation: Incarnation = Incarnation(0),
        since: Instant, load: LoadDigest = LoadDigest(), viewNumber: UInt64 = 0, reportedAt: Instant? = nil,
        isExitProven: Bool = false
    ) {
        self.id = id
        self.profile = profile
        self.state = state
        self.incarnation = incarnation
        self.since = since
        self.load = load
        self.viewNumber = viewNumber
        self.reportedAt = reportedAt
        self.isExitProven = isExitProven
    }
}
