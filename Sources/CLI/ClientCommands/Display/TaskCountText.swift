import ApusAPIReports
import ApusPrimitives

/// Formats task counts for `status` and `queues`.
enum TaskCountText {
    /// Lists waiting tasks by reason, largest count first: `300 paused (images), 56 retrying`. Returns nil if no task
    /// is waiting.
    ///
    /// - Parameter queues: If all tasks with one reason are in the same queue, that queue is named.
    static func waitReasonSummary(_ counts: [String: UInt64], in queues: [QueueDocument] = []) -> String? {
        let reasons = WaitReason.allCases.map { ($0, counts[$0.name] ?? 0) }.filter { $0.1 > 0 }
        let parts = reasons.sorted { ($1.1, $0.0) < ($0.1, $1.0) }.map { reason, count in
            let affectedQueues = queues.filter { $0.waiting?[reason.name] ?? 0 > 0 }
            let queueSuffix =
                affectedQueues.count == 1 && queues.count > 1
                ? " (\(truncateText(affectedQueues[0].displayName, to: 24)))" : ""
            return "\(count) \(phrase(for: reason))\(queueSuffix)"
        }
        return parts.isEmpty ? nil : parts.joined(separator: ", ")
    }

    /// Returns the words that describe a wait reason after a task count, such as `without a worker` in `5 without a
    /// worker`.
    private static func phrase(for reason: WaitReason) -> String {
        switch reason {
        case .unserved: "without a worker"
        case .breaker: "held by a circuit breaker"
        default: reason.displayName
        }
    }

    /// Explains why the column `RAN` adds up to less than the completed tasks. Returns nil if it does not, or if a node is
    /// too old to report its count.
    static func completionsOutsideTable(of cluster: ClusterDocument) -> String? {
        guard let totals = cluster.tasks, cluster.members.allSatisfy({ $0.ran != nil || $0.completed == nil }) else {
            return nil
        }
        let ran = cluster.members.reduce(0 as UInt64) { $0 &+ ($1.ran ?? 0) }
        // The nodes respond at slightly different times, between which the running tasks may have completed.
        guard totals.completed > ran, totals.completed - ran > totals.running else { return nil }
        let silent = cluster.members.filter { $0.ran == nil }.prefix(3).map { "on \($0.name), " }.joined()
        return
            "RAN omits \(pluralize(totals.completed - ran, "completed task")), such as those that ran \(silent)on workers or before a restart."
    }

    /// Formats the totals by status: `368 waiting, 12 running, 4620 completed (5000 total)`.
    static func totalsSummary(_ totals: TaskTotalsDocument) -> String {
        let unsuccessful = [("failed", totals.failed), ("cancelled", totals.cancelled), ("expired", totals.expired)]
        let parts =
            [("waiting", totals.waiting), ("running", totals.running), ("completed", totals.completed)]
            + unsuccessful.filter { $0.1 > 0 }
        let caveat = totals.isComplete ? "" : ", excluding tasks on unreachable nodes"
        return parts.map { "\($0.1) \($0.0)" }.joined(separator: ", ") + " (\(totals.accepted) total\(caveat))"
    }
}
