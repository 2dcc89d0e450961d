import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger

/// The clients that wait for tasks to finish. Each client is notified once.
final class OutcomeWaiters {
    /// A callback that receives the task, or nil if the task is no longer on this node or its outcome is not committed
    /// yet.
    typealias Completion = (TaskRecord?) -> Void

    private struct Waiter {
        let done: Completion
        let timer: any ScheduledAction
    }

    private let scheduler: any Scheduler
    private var waiting: [TaskID: [UInt64: Waiter]] = [:]  // Bound: at most one entry per waiting client.
    private var lastKey: UInt64 = 0

    init(on scheduler: any Scheduler) { self.scheduler = scheduler }

    /// Calls `done` when the task finishes, or `onTimeout` instead if `timeout` passes first.
    func addWaiter(
        for id: TaskID, timeout: Duration, completion done: @escaping Completion,
        onTimeout: @escaping () -> Void
    ) {
        lastKey += 1
        let timer = scheduler.schedule(after: timeout) { [self, key = lastKey] in
            guard waiting[id]?.removeValue(forKey: key) != nil else { return }
            if waiting[id]?.isEmpty == true { waiting[id] = nil }
            onTimeout()
        }
        waiting[id, default: [:]][lastKey] = Waiter(done: done, timer: timer)
    }

    func isAwaited(_ id: TaskID) -> Bool { waiting[id] != nil }

    func notifyWaiters(of id: TaskID, with record: TaskRecord?) {
        guard !waiting.isEmpty, let all = waiting.removeValue(forKey: id) else { return }
        for (_, waiter) in all.indexSorted(by: { $0.key < $1.key }) {
            waiter.timer.cancel()
            waiter.done(record)
        }
    }

    /// Calls the waiters of the matching tasks with nil, so that their clients retry at another node.
    func cancelWaits(where shouldCancel: (TaskID) -> Bool = { _ in true }) {
        for id in waiting.keys.indexSorted() where shouldCancel(id) { notifyWaiters(of: id, with: nil) }
    }
}
