import ApusPrimitives
import ApusTaskLedger

/// Counts the failed attempts of this owner's tasks by cause, including attempts that were later retried successfully.
struct ErrorMeter: Sendable {
    /// Errors are also grouped by queue, because an API token may be restricted to certain queues.
    private struct Key: Hashable {
        let group: ErrorGroupID
        let queue: String
    }

    private var groups: [Key: ErrorGroup] = [:]  // Bound: `Limits.errorGroups`.

    /// Records the failed attempts in `records`.
    ///
    /// - Parameter task: returns a task's record after all of these entries have been applied.
    mutating func recordFailures(in records: [JournalRecord], task: (TaskID) -> TaskRecord?) {
        for case .entries(_, _, let entries, _) in records {
            for entry in entries {
                switch entry.event {
                case .rescheduled(let id, _, let failure, _, let time), .failed(let id, _, let failure, _, let time):
                    if let record = task(id) {
                        recordFailure(ErrorGroup(failure, of: record, at: time), in: record.spec.queue)
                    }
                default: break
                }
            }
        }
    }

    private mutating func recordFailure(_ failure: ErrorGroup, in queue: String) {
        var failure = failure
        failure.attempts = 1
        failure.minutes = [ErrorGroup.minutesSinceEpoch(of: failure.last): 1]
        let key = Key(group: failure.id, queue: queue)
        guard groups[key]?.add(failure) == nil else { return }
        if groups.count >= Limits.errorGroups {
            // Evict a quarter at once. Otherwise, if all error messages differed, every failure would scan all groups.
            let oldest = groups.map { ($0.value.last, $0.key.group, $0.key.queue) }.sorted(by: <)
            for (_, group, queue) in oldest.prefix(Limits.errorGroups / 4) {
                groups[Key(group: group, queue: queue)] = nil
            }
        }
        groups[key] = failure
    }

    /// Returns the groups that had a failed attempt in the last hour, optionally filtered by queue and task type.
    func recentGroups(at now: Timestamp, queue: String?, taskType: String?) -> [ErrorGroup] {
        let windowStart = ErrorGroup.minutesSinceEpoch(of: now) - Int64(Limits.errorMinutes)
        return groups.filter { key, group in
            ErrorGroup.minutesSinceEpoch(of: group.last) > windowStart && (queue ?? key.queue) == key.queue
                && (taskType ?? group.taskType) == group.taskType
        }.sorted { ($0.key.group, $0.key.queue) < ($1.key.group, $1.key.queue) }.map(\.value)
    }
}
