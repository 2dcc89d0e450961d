import ApusEventLoop

/// A timer for the nearest deadline of a machine, by any clock.
///
/// It only moves to earlier times. One that comes too early looks and is set again: that is cheaper than a new timer for each event.
///
/// `@unchecked`: only touched on the loop.
final class Alarm<Time: Comparable & Sendable>: @unchecked Sendable {
    private let scheduler: any Scheduler
    private var pending: (due: Time, timer: any ScheduledAction)?

    init(on scheduler: any Scheduler) { self.scheduler = scheduler }

    /// - Parameter wait: how far away `due` is.
    func set(for due: Time, after wait: @autoclosure () -> Duration, _ action: @escaping @Sendable () -> Void) {
        if let pending, pending.due <= due { return }
        cancel()
        let timer = scheduler.schedule(after: max(wait(), .zero)) { [self] in
            pending = nil
            action()
        }
        pending = (due, timer)
    }

    func cancel() { pending.take()?.timer.cancel() }
}
