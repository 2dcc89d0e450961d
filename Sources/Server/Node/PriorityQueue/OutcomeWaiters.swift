import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger

/// Clients that wait for the ends of tasks. Each is told once.
///
/// `@unchecked`: only touched on the loop.
final class OutcomeWaiters: @unchecked Sendable {
    /// Nil: the task is not here any more, or nothing can be told of it now.
    typealias Completion = @Sendable (TaskRecord?) -> Void

    private struct Waiter {
        let done: Completion
        let timer: any ScheduledAction
    }

    private let scheduler: any Scheduler
    private var waiting: [TaskID: [UInt64: Waiter]] = [:]  // Bound: clients that wait.
    private var lastKey: UInt64 = 0

    init(on scheduler: any Scheduler) { self.scheduler = scheduler }

    /// - Parameter latest: what is told when `limit` has passed.
    func wait(
        for id: TaskID, atMost limit: Duration, _ done: @escaping Completion,
        latest: @escaping @Sendable () -> TaskRecord?
    ) {
        lastKey += 1
        let timer = scheduler.schedule(after: limit) { [self, key = lastKey] in
            guard let waiter = waiting[id]?.removeValue(forKey: key) else { return }
            if waiting[id]?.isEmpty == true { waiting[id] = nil }
            waiter.done(latest())
        }
        waiting[id, default: [:]][lastKey] = Waiter(done: done, timer: timer)
    }

    func notifyWaiters(_ id: TaskID, _ record: TaskRecord?) {
        guard !waiting.isEmpty, let all = waiting.removeValue(forKey: id) else { return }
        for (_, waiter) in all.sorted(by: { $0.key < $1.key }) {
            waiter.timer.cancel()
            waiter.done(record)
        }
    }

    /// Who waits for one of these tasks has to ask elsewhere.
    func cancelWaits(where isGone: (TaskID) -> Bool = { _ in true }) {
        for id in waiting.keys.sorted() where isGone(id) { notifyWaiters(id, nil) }
    }
}
