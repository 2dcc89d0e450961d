import ApusPrimitives
import ApusTaskLedger

/// The schedules that clients have asked for, and the tasks that their firings have.
///
/// `@unchecked`: only touched by the world's thread.
final class SubmittedSchedules: @unchecked Sendable {
    /// Names that were ever asked for.
    private var names: Set<String> = []
    /// The task of each firing that was seen first, committed, and when. Never iterated.
    private var firstTaskOfFiring: [Firing: (id: TaskID, at: Instant)] = [:]
    /// In the order in which they became known.
    private var tasks: [String: [TaskID]] = [:]
    private var known: [TaskID: Instant] = [:]
    private(set) var firings = 0

    func recordRequest(_ name: String) { names.insert(name) }

    func tasks(of schedule: String) -> [TaskID] { tasks[schedule] ?? [] }

    func knownSince(_ id: TaskID) -> Instant? { known[id] }

    /// A task of a firing that is in a ledger.
    func checkFiringTask(
        _ id: TaskID, _ firing: Firing, at now: Instant, isCommitted: Bool, isExempt: (TaskID) -> Bool
    ) -> Violation? {
        guard names.contains(firing.schedule) else {
            return Violation(.resurrected, "\(id) is of a schedule \(firing.schedule) that nobody asked for", at: now)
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
