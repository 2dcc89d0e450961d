import ApusPrimitives
import ApusTaskLedger

/// Counts the failed attempts of this node's tasks by cause, including attempts that were later retried successfully.
struct ErrorMeter: Sendable {
    /// Identifies the errors of one error group in one queue. The queue is part of the key because an API token may be
    /// restricted to certain queues.
    private struct Key: Hashable {
        let group: ErrorGroupID
        let queue: String
    }

    private var groups: [Key: ErrorGroup] = [:]  // Bound: at most `Limits.errorGroups` entries.

    /// Records the failed attempts in `records`.
    ///
    /// - Parameter lookUpTask: Returns a task's state after all of `records` have been applied.
    mutating func recordFailures(in records: [JournalRecord], lookUpTask: (TaskID) -> TaskRecord?) {
        for case .entries(_, _, let entries, _) in records {
            for entry in entries {
                switch entry.event {
                case .rescheduled(let id, _, let failure, _, let time), .failed(let id, _, let failure, _, let time):
                    if let record = lookUpTask(id), record.mergedInto == nil {
                        recordFailure(ErrorGroup(failure, of: record, at: time), inQueue: record.spec.queue)
                    }
                default: break
                }
            }
        }
    }

    private mutating func recordFailure(_ failure: ErrorGroup, inQueue queue: String) {
        var failure = failure
        failure.attempts = 1
        failure.minutes = [ErrorGroup.minutesSinceEpoch(of: failure.last): 1]
        let key = Key(group: failure.id, queue: queue)
        guard groups[key]?.add(failure) == nil else { return }
        if groups.count >= Limits.errorGroups {
            // Evict the oldest quarter of the groups at once. With single evictions, a stream of distinct errors would
            // cause a scan of all groups on every failure.
            let oldest = groups.map { ($0.value.last, $0.key.group, $0.key.queue) }.indexSorted(by: <)
            for (_, group, queue) in oldest.prefix(Limits.errorGroups / 4) {
                groups[Key(group: group, queue: queue)] = nil
            }
        }
        groups[key] = failure
    }

    /// Returns the groups that had a failed attempt in the last hour, optionally filtered by queue and task type.
    func recentErrorGroups(at now: Timestamp, queue: String?, taskType: String?) -> [ErrorGroup] {
        let windowStart = ErrorGroup.minutesSinceEpoch(of: now) - Int64(Limits.errorMinutes)
        return groups.filter { key, group in
            ErrorGroup.minutesSinceEpoch(of: group.last) > windowStart && (queue ?? key.queue) == key.queue
                && (taskType ?? group.taskType) == group.taskType
        }.indexSorted { ($0.key.group, $0.key.queue) < ($1.key.group, $1.key.queue) }.map(\.value)
    }
}
