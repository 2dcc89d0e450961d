import ApusPrimitives
import ApusService

/// Judges what those are told who watch the cluster.
///
/// - What a node has counted never falls while its process lives: a page makes its rates of the differences.
/// - The parts are the whole: slots, ledgers and queues.
/// - A takeover that was told stays as it was, and its first start stays the first.
/// - The past has each second once, and no more in it than was counted.
struct LiveStatsChecker {
    private struct LastResponse {
        var stats: NodeLiveStats
        var at: Instant
    }

    private struct FailoverKey: Hashable {
        var ledger: LedgerID
        var term: Term
        var to: NodeID
    }

    /// The last answer of each process.
    private var lastResponses: [NodeID: LastResponse] = [:]
    private var failovers: [FailoverKey: Failover] = [:]
    private(set) var checkCount = 0

    /// - Parameters:
    ///   - past: asked for before the pulse.
    ///   - asked: when the pulse was.
    mutating func clusterStatsProblem(
        of stats: ClusterLiveStats, history: ClusterSamples, requestedAt: Instant, at now: Instant
    ) -> String? {
        for (name, node) in stats.nodes.sorted(by: { $0.key < $1.key }) {
            checkCount += 1
            if let problem = nodeStatsProblem(of: node, requestedAt: requestedAt)
                ?? historyProblem(of: history.nodes[name] ?? [], node)
            {
                return "\(name) \(problem)"
            }
            lastResponses[node.node] = LastResponse(stats: node, at: now)
        }
        return nil
    }

    private mutating func nodeStatsProblem(of node: NodeLiveStats, requestedAt: Instant) -> String? {
        // Answers may overtake each other.
        if let before = lastResponses[node.node], before.at <= requestedAt {
            let counts: [(String, KeyPath<NodeLiveStats, UInt64>)] = [
                ("accepted", \.accepted), ("completed", \.completed), ("failed", \.failed),
            ]
            for (name, count) in counts where node[keyPath: count] < before.stats[keyPath: count] {
                return "has \(name) \(node[keyPath: count]) tasks, and before \(before.stats[keyPath: count])"
            }
        }
        let running = node.running.reduce(0) { $0 + $1.count }
        if running > node.slots { return "runs \(running) tasks in \(node.slots) slots" }
        let open = node.ledgers.reduce(0) { $0 + $1.unfinished }
        if open != node.load.unfinished { return "has \(node.load.unfinished) open tasks, and \(open) in its ledgers" }
        // Also those count as ready there that their queue holds back.
        let shown = node.queues.reduce(0) { $0 + $1.ready + $1.running }
        if shown > node.load.unfinished { return "has \(node.load.unfinished) open tasks, and \(shown) in its queues" }
        for failover in node.failovers {
            let key = FailoverKey(ledger: failover.ledger, term: failover.term, to: node.node)
            defer { failovers[key] = failover }
            guard let before = failovers[key] else { continue }
            if before.recovered != failover.recovered || before.from != failover.from || before.at != failover.at {
                return "tells another story of \(failover.ledger) in \(failover.term)"
            }
            if let start = before.progress?.firstStart, start != failover.progress?.firstStart {
                return "tells another first start of \(failover.ledger) in \(failover.term)"
            }
        }
        return nil
    }

    private func historyProblem(of history: [NodeStatsSample], _ node: NodeLiveStats) -> String? {
        for (earlier, later) in zip(history, history.dropFirst()) where earlier.second >= later.second {
            return "tells of second \(later.second) after \(earlier.second)"
        }
        let completed = history.reduce(0) { $0 + UInt64($1.completed) }
        // Who is gone and comes back has counted anew.
        guard completed > node.completed else { return nil }
        return "has completed \(completed) tasks in the last minutes, and \(node.completed) in all"
    }
}
