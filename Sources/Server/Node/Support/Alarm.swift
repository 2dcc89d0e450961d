import ApusEventLoop

/// A single timer that tracks the earliest deadline of a state machine. `Time` can be the time type of any clock.
///
/// While the alarm is pending, `set` can move it to an earlier time, but never to a later time. If the deadline is
/// postponed, the alarm therefore fires too early, and the caller sets it again. This is cheaper than creating a timer
/// for each event.
final class Alarm<Time: Comparable & Sendable> {
    private let scheduler: any Scheduler
    private var pending: (due: Time, timer: any ScheduledAction)?

    init(on scheduler: any Scheduler) { self.scheduler = scheduler }

    /// Schedules `action` for `due`, unless the alarm is already set for that time or earlier.
    ///
    /// - Parameter timeUntilDue: The time from now until `due`.
    func set(for due: Time, after timeUntilDue: @autoclosure () -> Duration, _ action: @escaping () -> Void) {
        if let pending, pending.due <= due { return }
        cancel()
        let timer = scheduler.schedule(after: max(timeUntilDue(), .zero)) { [self] in
            pending = nil
            action()
        }
        pending = (due, timer)
    }

    func cancel() { pending.take()?.timer.cancel() }
}
