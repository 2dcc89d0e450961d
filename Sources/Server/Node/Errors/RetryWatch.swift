import ApusPrimitives
import ApusTaskLedger

/// What became of the dead letters that this owner has begun again in its last retries. Ledgers forget an outcome soon, so ends are counted.
struct RetryWatch: Sendable {
    private struct Retry {
        let number: UInt64
        var open: Set<TaskID> = []  // Bound: dead letters.
        var ended = TaskCounts()
    }

    /// The newest last, `Limits.watchedRetries` at most.
    private var retries: [Retry] = []

    mutating func begun(_ ids: [TaskID], by number: UInt64) {
        guard !ids.isEmpty else { return }
        if !retries.contains(where: { $0.number == number }) {
            retries = retries.suffix(Limits.watchedRetries - 1) + [Retry(number: number)]
        }
        for place in retries.indices where retries[place].number == number { retries[place].open.formUnion(ids) }
    }

    mutating func ended(_ record: TaskRecord) {
        // Most tasks were never run again.
        guard record.run > 1 else { return }
        for place in retries.indices where retries[place].open.remove(record.id) != nil {
            retries[place].ended[record.status.rawValue] += 1
        }
    }

    /// Open ones count as pending.
    ///
    /// - Parameter isOwn: of a task that has another owner now, nobody will hear the end here.
    func counts(of number: UInt64, isOwn: (TaskID) -> Bool) -> TaskCounts {
        guard let retry = retries.last(where: { $0.number == number }) else { return TaskCounts() }
        var counts = retry.ended
        counts[TaskStatus.pending.rawValue] = UInt64(retry.open.count(where: isOwn))
        return counts
    }
}

extension Limits {
    static let watchedRetries = 8
}
