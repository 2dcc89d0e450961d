import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Checks the task counts that `apus status` shows.
///
/// - Replicas of a ledger that have the same entries have the same counts, so that a new primary continues from the
///   correct counts.
/// - Each waiting task has exactly one wait reason.
struct CountChecker {
    /// The log position and counts of each ledger's primary at the last inspection.
    private var served: [LedgerID: (place: LogPosition, counts: TaskCounts)] = [:]

    mutating func recordCounts(ofPrimary copy: LedgerCopy) {
        served[copy.id] = (copy.last, copy.state.evictions.counts)
    }

    func countMismatch(in copy: LedgerCopy) -> String? {
        guard let (place, counts) = served[copy.id], place == copy.last, counts != copy.state.evictions.counts else {
            return nil
        }
        return
            "has the evicted counts \(copy.state.evictions.counts.values) for \(copy.id) at \(place), but its primary has \(counts.values)"
    }

    static func countMismatch(in report: ClusterReport) -> String? {
        for status in report.members.compactMap(\.status) {
            guard let rows = status.waiting else { continue }
            for queue in status.queues {
                let waiting = [TaskStatus.scheduled, .blocked, .pending].reduce(0) {
                    $0 + queue.counts[Int($1.rawValue)]
                }
                let explained = rows.filter { $0.queue == queue.name }.reduce(0) { $0 + $1.count }
                guard waiting != explained else { continue }
                return
                    "reports \(waiting) waiting tasks in \(queue.name) at \(status.node.name), but a wait reason for \(explained)"
            }
        }
        return nil
    }
}
