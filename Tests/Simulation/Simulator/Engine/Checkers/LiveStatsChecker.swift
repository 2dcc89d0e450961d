import ApusPrimitives
import ApusService

/// Checks the live statistics that monitoring clients receive.
///
/// - A node's counters never decrease while its process runs, because the dashboard computes rates from their
///   differences.
/// - The counts by slot, ledger and queue are consistent with the node's totals.
/// - A reported failover never changes, and neither does the time of its first task start.
/// - The history lists each second once, and contains no more completions than the node's counter.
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

    /// The latest statistics received from each process.
    private var lastResponses: [NodeID: LastResponse] = [:]
    private var failovers: [FailoverKey: Failover] = [:]
    private(set) var checkCount = 0

    /// Returns the first inconsistency in the cluster's statistics, or nil if there is none.
    /// - Parameters:
    ///   - history: The per-second history, which was requested before the statistics.
    ///   - requestedAt: The time at which the statistics were requested.
    mutating func clusterStatsProblem(
        of stats: ClusterLiveStats, history: ClusterSamples, requestedAt: Instant, at now: Instant
    ) -> String? {
        for (name, node) in stats.nodes.sorted(by: { $0.key < $1.key }) {
            checkCount += 1
            if let problem = nodeStatsProblem(of: node, requestedAt: requestedAt)
                ?? historyProblem(of: history.nodes[name] ?? [], comparedWith: node)
            {
                return "\(name) \(problem)"
            }
            lastResponses[node.node] = LastResponse(stats: node, at: now)
        }
        return nil
    }

    private mutating func nodeStatsProblem(of node: NodeLiveStats, requestedAt: Instant) -> String? {
        // Responses can be reordered, so compare only with a response that arrived before this request.
        if let before = lastResponses[node.node], before.at <= requestedAt {
            let counts: [(String, KeyPath<NodeLiveStats, UInt64>)] = [
                ("accepted", \.accepted), ("completed", \.completed), ("failed", \.failed),
            ]
            for (name, count) in counts where node[keyPath: count] < before.stats[keyPath: count] {
                return "reports \(node[keyPath: count]) \(name) tasks, down from \(before.stats[keyPath: count])"
            }
        }
        let running = node.running.reduce(0) { $0 + $1.count }
        if running > node.slots { return "runs \(running) tasks in \(node.slots) slots" }
        let open = node.ledgers.reduce(0) { $0 + $1.unfinished }
        if open != node.load.unfinished {
            return "reports \(node.load.unfinished) unfinished tasks, but its ledgers have \(open)"
        }
        // A queue's ready count includes tasks that the queue's limits hold back.
        let shown = node.queues.reduce(0) { $0 + $1.ready + $1.running }
        if shown > node.load.unfinished {
            return "reports \(node.load.unfinished) unfinished tasks, but its queues have \(shown)"
        }
        for failover in node.failovers {
            let key = FailoverKey(ledger: failover.ledger, term: failover.term, to: node.node)
            defer { failovers[key] = failover }
            guard let before = failovers[key] else { continue }
            if before.recovered != failover.recovered || before.from != failover.from || before.at != failover.at {
                return "changed its report of the failover of \(failover.ledger) in \(failover.term)"
            }
            if let start = before.progress?.firstStart, start != failover.progress?.firstStart {
                return "changed the first start that it reports for \(failover.ledger) in \(failover.term)"
            }
        }
        return nil
    }

    private func historyProblem(of history: [NodeStatsSample], comparedWith node: NodeLiveStats) -> String? {
        for (earlier, later) in zip(history, history.dropFirst()) where earlier.second >= later.second {
            return "reports second \(later.second) after \(earlier.second)"
        }
        let completed = history.reduce(0) { $0 + UInt64($1.completed) }
        guard completed > node.completed else { return nil }
        return "reports \(completed) recently completed tasks, but only \(node.completed) in total"
    }
}
