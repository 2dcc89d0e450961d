import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Warns about dead letters and failed workflows well before they fill the node, and after they were evicted for space.
final class DeadLetterMonitor {
    private let node: NodeContext
    private var evicted: (count: UInt64, noticedAt: Instant)?

    init(_ node: NodeContext) { self.node = node }

    func warning(on queue: isolated OwnedQueue) -> String? {
        let summary = queue.owner.inspector.deadLetterSummary
        if summary.dropped > evicted?.count ?? 0 { evicted = (summary.dropped, node.now) }
        let remedy = "fix the cause, then run `apus dlq retry` or `apus dlq purge`"
        if let evicted, node.now - evicted.noticedAt < Limits.evictedDeadLetterWarning {
            return
                "\(node.name) has evicted \(MessageText.formatCount(evicted.count, "dead letter")) for space (--dead-letters evict); \(remedy)"
        }
        guard node.configuration.retention.deadLetterPolicy == .keep else { return nil }
        let workflows = queue.owner.inspector.failedWorkflowUsage
        let memory = queue.storedCopies.reduce(workflows.memory) { $0 + $1.state.usage.memory.deadLetters }
        let shares: [(percent: Int, flag: String)] = [
            (
                percent: 100 * (summary.cost + workflows.cost) / node.configuration.maxQueuedBytes,
                flag: "--max-queued-bytes"
            ),
            (node.configuration.memoryBudget.map { 100 * memory / max(1, $0.admissionBytes) } ?? 0, "--max-memory"),
        ]
        guard let share = shares.max(by: { $0.percent < $1.percent }), share.percent >= Limits.deadLetterWarningPercent
        else { return nil }
        return
            "dead letters and failed workflows take \(share.percent)% of the capacity of \(node.name) (\(share.flag)), "
            + "and it rejects submissions once it is full; \(remedy)"
    }
}

extension Limits {
    /// The share of a node's capacity from which dead letters raise a warning.
    static let deadLetterWarningPercent = 25
    /// How long the warning lasts after dead letters were evicted for space.
    fileprivate static let evictedDeadLetterWarning = Duration.seconds(600)
}
