import ApusPrimitives
import ApusTaskLedger

/// What became of the dead letters that this owner has begun again in its last retries. Ledgers forget an outcome soon, so ends are counted.
struct RetryTracker: Sendable {
    private struct Retry {
        let number: UInt64
        var unfinished: Set<TaskID> = []  // Bound: dead letters.
        var finished = TaskCounts()
    }

    /// The newest last, `Limits.watchedRetries` at most.
    private var retries: [Retry] = []

    mutating func trackTasks(_ ids: [TaskID], inRetry number: UInt64) {
        guard !ids.isEmpty else { return }
        if !retries.contains(where: { $0.number == number }) {
            retries = retries.suffix(Limits.trackedRetries - 1) + [Retry(number: number)]
        }
        for index in retries.indices where retries[index].number == number { retries[index].unfinished.formUnion(ids) }
    }

    mutating func recordFinished(_ record: TaskRecord) {
        // Most tasks were never run again.
        guard record.run > 1 else { return }
        for index in retries.indices where retries[index].unfinished.remove(record.id) != nil {
            retries[index].finished[record.status.rawValue] += 1
        }
    }

    /// Open ones count as pending.
    ///
    /// - Parameter isOwn: of a task that has another owner now, nobody will hear the end here.
    func counts(of number: UInt64, isOwned: (TaskID) -> Bool) -> TaskCounts {
        guard let retry = retries.last(where: { $0.number == number }) else { return TaskCounts() }
        var counts = retry.finished
        counts[TaskStatus.pending.rawValue] = UInt64(retry.unfinished.count(where: isOwned))
        return counts
    }
}

extension Limits {
    static let trackedRetries = 8
}
