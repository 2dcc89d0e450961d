import Synchronization

/// A counting semaphore for Swift tasks, which serves them in order.
final class Permits: Sendable {
    private struct State {
        var available: Int
        /// Each is fulfilled with true to pass it a permit, or with false when it stops waiting.
        var waiters: ArraySlice<Promise<Bool>> = []
    }

    private let state: Mutex<State>

    init(_ count: Int) { state = Mutex(State(available: count)) }

    /// Takes a permit if one is available now.
    func tryAcquire() -> Bool { takePermit(orEnqueue: nil) }

    /// Waits for a permit. Returns false after `timeout`, or if the Swift task is cancelled.
    func acquire(within timeout: Duration) async -> Bool {
        let waiter = Promise<Bool>()
        if takePermit(orEnqueue: waiter) { return true }
        _ = await waiter.value(within: timeout)
        return !waiter.fulfill(with: false)
    }

    func release() {
        while let waiter = nextWaiterOrReturnPermit() {
            if waiter.fulfill(with: true) { return }
        }
    }

    private func takePermit(orEnqueue waiter: Promise<Bool>?) -> Bool {
        state.withLock { state in
            guard state.available > 0 else {
                if let waiter { state.waiters.append(waiter) }
                return false
            }
            state.available -= 1
            return true
        }
    }

    private func nextWaiterOrReturnPermit() -> Promise<Bool>? {
        state.withLock { state in
            if state.waiters.isEmpty { state.available += 1 }
            return state.waiters.popFirst()
        }
    }
}
