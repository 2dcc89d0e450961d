public import ApusPrimitives

/// An update about one generation of a node. Every gossip message piggybacks pending rumors until they reach their
/// retransmit limit.
public enum Rumor: Hashable, Sendable {
    /// The member is alive. This rumor originates from the member, which alone may raise its incarnation.
    case alive(NodeID, Incarnation, MemberProfile)
    /// The accuser `by` got no response from the member. `hasProof` is true if the accuser itself observed the
    /// process's exit (`ExitEvidence`).
    case suspect(NodeID, Incarnation, by: NodeName, hasProof: Bool)
    /// The accuser `by` received no refutation in time. If `isProven` is true, two members observed the process's exit
    /// instead, or one if no other member remained.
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

    /// Whether the rumor carries an exit proof from at least one member.
    var hasProof: Bool {
        switch self {
        case .suspect(_, _, _, let hasProof): hasProof
        case .dead(_, _, _, let isProven): isProven
        case .alive, .left: false
        }
    }

    /// Creates a rumor that reports the state in `record`, with `reporter` as the accuser.
    init(_ record: MemberRecord, reportedBy reporter: NodeName) {
        switch record.state {
        case .alive: self = .alive(record.id, record.incarnation, record.profile)
        case .suspect: self = .suspect(record.id, record.incarnation, by: reporter, hasProof: false)
        case .dead: self = .dead(record.id, record.incarnation, by: reporter, isProven: record.isExitProven)
        case .left: self = .left(record.id, record.incarnation)
        }
    }
}
