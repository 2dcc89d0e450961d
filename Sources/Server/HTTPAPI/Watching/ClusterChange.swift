import ApusPrimitives
import ApusService

/// What has happened in the cluster between two looks at it.
enum ClusterChange: Hashable, Sendable {
    /// `was` is nil if nothing was known of it.
    case member(ClusterPulse.Member, was: ClusterReport.MemberState?)
    case view(ClusterPulse)
    case takeover(Takeover)
    /// The first task of a takeover has begun, or more of them have ended.
    case recovery(Takeover)

    /// Ascending by how one follows from the other.
    static func all(from last: ClusterPulse, to pulse: ClusterPulse) -> [ClusterChange] {
        var changes: [ClusterChange] = []
        for member in pulse.members {
            let former = last.members.first { $0.name == member.name }
            guard former?.state != member.state || former?.generation != member.generation else { continue }
            changes.append(.member(member, was: former?.state))
        }
        if pulse.viewNumber != last.viewNumber { changes.append(.view(pulse)) }
        let known = Dictionary(last.takeovers.map { (Key($0), $0) }, uniquingKeysWith: { first, _ in first })
        for takeover in pulse.takeovers {
            guard let former = known[Key(takeover)] else {
                changes.append(.takeover(takeover))
                continue
            }
            if former.course != takeover.course, takeover.course?.firstStart != nil {
                changes.append(.recovery(takeover))
            }
        }
        return changes
    }

    private struct Key: Hashable {
        let ledger: LedgerID
        let term: Term

        init(_ takeover: Takeover) { (ledger, term) = (takeover.ledger, takeover.term) }
    }
}

extension ClusterPulse {
    /// Ascending by time.
    var takeovers: [Takeover] {
        nodes.values.flatMap(\.takeovers).sorted { ($0.at, $0.ledger, $0.term) < ($1.at, $1.ledger, $1.term) }
    }
}
