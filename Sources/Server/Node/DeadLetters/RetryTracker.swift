import ApusPrimitives
import ApusTaskLedger

/// Tracks the outcomes of the dead letters that this node restarted in its latest bulk retries. Ledgers evict finished
/// tasks quickly, so outcomes are counted as they occur.
struct RetryTracker: Sendable {
    private struct Retry {
        let number: UInt64
        var unfinished: Set<TaskID> = []  // Bound: at most one entry per retried dead letter.
        var finished = TaskCounts()
    }

    /// The tracked retries, oldest first, at most `Limits.trackedRetries`.
    private var retries: [Retry] = []

    mutating func trackTasks(_ ids: [TaskID], inBulkRetry number: UInt64) {
        guard !ids.isEmpty else { return }
        if !retries.contains(where: { $0.number == number }) {
            retries = retries.suffix(Limits.trackedRetries - 1) + [Retry(number: number)]
        }
        for index in retries.indices where retries[index].number == number { retries[index].unfinished.formUnion(ids) }
    }

    mutating func recordFinishedTask(_ record: TaskRecord) {
        // Fast path: most tasks have never been retried manually.
        guard record.run > 1 else { return }
        for index in retries.indices where retries[index].unfinished.remove(record.id) != nil {
            retries[index].finished[record.status.rawValue] += 1
        }
    }

    /// Returns the status counts of the tasks in a bulk retry. Unfinished tasks count as pending.
    ///
    /// - Parameter isOwned: Returns whether this node still owns a task. Unfinished tasks that have moved are omitted,
    ///   because this node will not see them finish.
    func taskCounts(inBulkRetry number: UInt64, isOwned: (TaskID) -> Bool) -> TaskCounts {
        guard let retry = retries.last(where: { $0.number == number }) else { return TaskCounts() }
        var counts = retry.finished
        counts[TaskStatus.pending.rawValue] = UInt64(retry.unfinished.count(where: isOwned))
        return counts
    }
}

extension Limits {
    static let trackedRetries = 8
}
