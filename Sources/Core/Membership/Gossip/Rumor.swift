public import ApusPrimitives

/// A membership update about one process (generation) of a node. Pending rumors are attached to every outgoing gossip
/// message until they reach their retransmit limit.
public enum Rumor: Hashable, Sendable {
    /// The member is alive. This rumor originates from the member, which alone may raise its incarnation.
    case alive(NodeID, Incarnation, MemberProfile)
    /// The member did not respond to the node `by`. `hasProof` is true if that node itself observed the exit of the
    /// member's process (see `ExitEvidence`).
    case suspect(NodeID, Incarnation, by: NodeName, hasProof: Bool)
    /// The node `by` has declared the member dead. If `isProven` is false, a suspicion timed out. If `isProven` is
    /// true, the process's exit was observed by two members, or by the only remaining member.
    case dead(NodeID, Incarnation, by: NodeName, isProven: Bool)
    /// The member has left the cluster. This rumor originates from the member.
    case left(NodeID, Incarnation)

    /// The member that the rumor is about.
    public var subject: NodeID {
        switch self {
        case .alive(let id, _, _), .suspect(let id, _, _, _), .dead(let id, _, _, _), .left(let id, _): id
        }
    }

    public var incarnation: Incarnation {
        switch self {
        case .alive(_, let incarnation, _), .suspect(_, let incarnation, _, _), .dead(_, let incarnation, _, _),
            .left(_, let incarnation):
            incarnation
        }
    }

    /// The member state that the rumor claims.
    public var state: MemberState {
        switch self {
        case .alive: .alive
        case .suspect: .suspect
        case .dead: .dead
        case .left: .left
        }
    }

    /// Whether the rumor states that at least one member observed the exit of the subject's process.
    var hasProof: Bool {
        switch self {
        case .suspect(_, _, _, let hasProof): hasProof
        case .dead(_, _, _, let isProven): isProven
        case .alive, .left: false
        }
    }

    /// Creates a rumor that reports the member state in `record`. If the member is suspect or dead, the rumor names
    /// `reporter` as the node that reports the failure.
    init(_ record: MemberRecord, reportedBy reporter: NodeName) {
        switch record.state {
        case .alive: self = .alive(record.id, record.incarnation, record.profile)
        case .suspect: self = .suspect(record.id, record.incarnation, by: reporter, hasProof: false)
        case .dead: self = .dead(record.id, record.incarnation, by: reporter, isProven: record.isExitProven)
        case .left: self = .left(record.id, record.incarnation)
        }
    }
}
