import ApusPrimitives
import ApusService

/// A change in the cluster, detected by comparing two consecutive snapshots.
enum ClusterChange: Hashable, Sendable {
    /// A member's state or generation changed. `was` is nil if the member was previously unknown.
    case member(ClusterLiveStats.Member, was: ClusterReport.MemberState?)
    case view(ClusterLiveStats)
    case failover(Failover)
    /// Recovery from a failover has progressed: the first task has started on the new owner, or more of the recovered
    /// tasks have finished.
    case recovery(Failover)

    /// Returns the changes between two snapshots of the cluster. Causes come before their effects: first member
    /// changes, then the change of the view (the cluster configuration), then failovers.
    static func changesBetween(_ previousStats: ClusterLiveStats, and currentStats: ClusterLiveStats) -> [ClusterChange]
    {
        var changes: [ClusterChange] = []
        for member in currentStats.members {
            let previous = previousStats.members.first { $0.name == member.name }
            guard previous?.state != member.state || previous?.generation != member.generation else { continue }
            changes.append(.member(member, was: previous?.state))
        }
        if currentStats.viewNumber != previousStats.viewNumber { changes.append(.view(currentStats)) }
        let known = Dictionary(previousStats.failovers.map { (Key($0), $0) }, uniquingKeysWith: { first, _ in first })
        for failover in currentStats.failovers {
            guard let previous = known[Key(failover)] else {
                changes.append(.failover(failover))
                continue
            }
            if previous.progress != failover.progress, failover.progress?.firstStart != nil {
                changes.append(.recovery(failover))
            }
        }
        return changes
    }

    private struct Key: Hashable {
        let ledger: LedgerID
        let term: Term

        init(_ failover: Failover) { (ledger, term) = (failover.ledger, failover.term) }
    }
}

extension ClusterLiveStats {
    /// The failovers reported by any node, oldest first.
    var failovers: [Failover] {
        nodes.values.flatMap(\.failovers).indexSorted { ($0.at, $0.ledger, $0.term) < ($1.at, $1.ledger, $1.term) }
    }
}
