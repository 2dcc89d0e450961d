import ApusPrimitives

/// The counters of a ledger's tasks in each queue. A workflow's own record belongs to no queue, and is not counted.
public struct QueueTotals: Sendable {
    /// The number of tasks in each queue, indexed by the raw value of their status.
    public private(set) var statusCounts: [String: [Int]] = [:]  // Bound: one entry per queue with tasks.
    /// The approximate bytes of the unfinished tasks in each queue.
    public private(set) var unfinishedCost: [String: Int] = [:]  // Bound: one entry per queue with unfinished tasks.
    /// The tasks that are in backoff after a failed attempt.
    private(set) var retrying = SortedChunks<TaskID>()  // Bound: one entry per unfinished task.
    private(set) var retryingCounts: [String: Int] = [:]  // Bound: one entry per queue with unfinished tasks.
    private(set) var messages = MessageTotals()

    /// Updates the queue's counters for a changed task. `before` is nil for a new task, and `after` is nil for a
    /// removed task.
    mutating func applyTaskChange(of id: TaskID, inQueue queue: String, from before: TaskTotals?, to after: TaskTotals?)
    {
        if before?.isRetrying ?? false != after?.isRetrying ?? false {
            updateRetryingTasks(for: id, inQueue: queue, isRetrying: after?.isRetrying ?? false)
        }
        messages.applyChange(of: id, inQueue: queue, from: before?.message, to: after?.message)
        let bytes = (after?.waitingCost ?? 0) - (before?.waitingCost ?? 0)
        if bytes != 0 {
            let sum = unfinishedCost[queue, default: 0] + bytes
            invariant(sum >= 0, "the unfinished tasks of queue \(queue) use \(sum) bytes")
            unfinishedCost[queue] = sum == 0 ? nil : sum
        }
        guard before?.status != after?.status else { return }
        Self.updateStatusCounts(
            &statusCounts[queue, default: Array(repeating: 0, count: TaskStatus.allCases.count)], from: before?.status,
            to: after?.status)
    }

    /// Drops the counters of a queue without tasks, because queue names chosen by clients would otherwise accumulate.
    mutating func removeCountersIfEmpty(ofQueue queue: String) {
        if statusCounts[queue]?.allSatisfy({ $0 == 0 }) == true { statusCounts[queue] = nil }
    }

    private mutating func updateRetryingTasks(for id: TaskID, inQueue queue: String, isRetrying: Bool) {
        if isRetrying { retrying.insert(id) } else { retrying.remove(id) }
        let count = retryingCounts[queue, default: 0] + (isRetrying ? 1 : -1)
        invariant(count >= 0, "queue \(queue) has \(count) retrying tasks")
        retryingCounts[queue] = count == 0 ? nil : count
    }

    private static func updateStatusCounts(_ counts: inout [Int], from before: TaskStatus?, to after: TaskStatus?) {
        if let before {
            invariant(counts[Int(before.rawValue)] > 0, "a task that was \(before.name) was not counted in its queue")
            counts[Int(before.rawValue)] -= 1
        }
        if let after { counts[Int(after.rawValue)] += 1 }
    }
}
