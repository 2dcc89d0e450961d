import ApusPrimitives
import ApusTaskLedger

/// The record of the schedules that clients have requested, and of the tasks that their firings created.
///
/// `@unchecked`: used only on the simulation thread.
final class SubmittedSchedules: @unchecked Sendable {
    /// The names of all schedules that clients have ever requested.
    private var names: Set<String> = []
    /// The first committed task seen for each firing of a schedule, and when the task was seen. Never iterated, because
    /// dictionary order is not deterministic.
    private var firstTaskOfFiring: [Firing: (id: TaskID, at: Instant)] = [:]
    /// The tasks of each schedule, in the order in which they became known.
    private var tasks: [String: [TaskID]] = [:]
    private var known: [TaskID: Instant] = [:]
    private(set) var firings = 0

    func recordRequest(forScheduleNamed name: String) { names.insert(name) }

    func taskIDs(ofSchedule schedule: String) -> [TaskID] { tasks[schedule] ?? [] }

    func firstSeenTime(of id: TaskID) -> Instant? { known[id] }

    /// Records a schedule's task that was found in a ledger. Returns a violation if the schedule was never requested,
    /// or the firing already has another task.
    func recordAndCheckFiredTask(
        _ id: TaskID, firing: Firing, at now: Instant, isCommitted: Bool, isExempt: (TaskID) -> Bool
    ) -> Violation? {
        guard names.contains(firing.schedule) else {
            return Violation(
                .resurrected, "\(id) belongs to a schedule \(firing.schedule) that no client created", at: now)
        }
        if known[id] == nil {
            known[id] = now
            tasks[firing.schedule, default: []].append(id)
        }
        guard isCommitted else { return nil }
        guard let other = firstTaskOfFiring[firing] else {
            firstTaskOfFiring[firing] = (id, now)
            firings += 1
            return nil
        }
        guard other.id != id, !isExempt(other.id) else { return nil }
        return Violation(
            .firedTwice,
            "the firing of \(firing.schedule), version \(firing.version), for \(firing.time.milliseconds) has the tasks "
                + "\(other.id) and \(id)", at: now)
    }
}
