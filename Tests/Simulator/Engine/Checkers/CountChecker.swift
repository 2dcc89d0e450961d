import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Judges the sums that `status` shows.
///
/// - Copies of a ledger that have the same entries have the same counts, so an heir goes on with them.
/// - Each task that waits has one reason.
struct CountChecker {
    /// What each ledger's primary had when it was looked at last.
    private var served: [LedgerID: (place: LogPosition, counts: TaskCounts)] = [:]

    mutating func recordCounts(ofPrimary copy: LedgerCopy) { served[copy.id] = (copy.last, copy.state.evictedCounts) }

    func countMismatch(in copy: LedgerCopy) -> String? {
        guard let (place, counts) = served[copy.id], place == copy.last, counts != copy.state.evictedCounts else {
            return nil
        }
        return
            "has forgotten \(copy.state.evictedCounts.values) of \(copy.id) at \(place), and its primary \(counts.values)"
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
                return "\(waiting) tasks wait in \(queue.name) at \(status.node.name), and \(explained) have a reason"
            }
        }
        return nil
    }
}
