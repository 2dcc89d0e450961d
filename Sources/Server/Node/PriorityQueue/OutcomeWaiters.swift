import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger

/// The clients that wait for tasks to finish. Each client is notified once.
///
/// `@unchecked`: accessed only on the event loop.
final class OutcomeWaiters: @unchecked Sendable {
    /// Receives the task, or nil if the task is no longer on this node or its state is not visible yet.
    typealias Completion = @Sendable (TaskRecord?) -> Void

    private struct Waiter {
        let done: Completion
        let timer: any ScheduledAction
    }

    private let scheduler: any Scheduler
    private var waiting: [TaskID: [UInt64: Waiter]] = [:]  // Bound: one entry per waiting client.
    private var lastKey: UInt64 = 0

    init(on scheduler: any Scheduler) { self.scheduler = scheduler }

    /// Waits for a task to finish.
    ///
    /// - Parameter latest: Returns the value to report if `limit` passes first.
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

    /// Completes the waiters of the matching tasks with nil, so that they retry at another node.
    func cancelWaits(where isGone: (TaskID) -> Bool = { _ in true }) {
        for id in waiting.keys.sorted() where isGone(id) { notifyWaiters(id, nil) }
    }
}
