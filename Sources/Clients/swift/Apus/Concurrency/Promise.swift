import Dispatch
import Synchronization

/// A value that any thread can set once, and for which one Swift task at a time can wait with a timeout.
package final class Promise<Value: Sendable>: Sendable {
    private let state = Mutex<(value: Value?, wakeup: Wakeup?)>((nil, nil))

    package init() {}

    /// Sets the value. Returns false if it was already set.
    @discardableResult
    package func fulfill(with value: Value) -> Bool {
        let (isFirst, wakeup) = state.withLock { state in
            let isFirst = state.value == nil
            if isFirst { state.value = value }
            return (isFirst, state.wakeup)
        }
        wakeup?.fire()
        return isFirst
    }

    /// Waits for the value. Returns nil after `timeout`, or as soon as the Swift task is cancelled.
    package func value(within timeout: Duration) async -> Value? {
        let wakeup = Wakeup()
        let known = state.withLock { state in
            state.wakeup = wakeup
            return state.value
        }
        if let known { return known }
        await wakeup.wait(atMost: timeout)
        return state.withLock { $0.value }
    }
}

/// Ends one wait, at whichever comes first: `fire`, the timeout or a cancellation.
private final class Wakeup: Sendable {
    /// A year, which `DispatchTime` can represent.
    private static let maxSeconds = 31_536_000.0

    private let state = Mutex<(hasFired: Bool, waiter: CheckedContinuation<Void, Never>?)>((false, nil))

    func fire() {
        let waiter = state.withLock { state in
            defer { state = (true, nil) }
            return state.waiter
        }
        waiter?.resume()
    }

    func wait(atMost timeout: Duration) async {
        guard timeout > .zero else { return }
        let timer = DispatchSource.makeTimerSource(queue: LibraryExecutor.shared.queue)
        timer.setEventHandler { self.fire() }
        timer.schedule(deadline: .now() + min(timeout.seconds, Self.maxSeconds))
        timer.activate()
        defer { timer.cancel() }
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let hasFired = state.withLock { state in
                    if !state.hasFired { state.waiter = continuation }
                    return state.hasFired
                }
                if hasFired { continuation.resume() }
            }
        } onCancel: {
            fire()
        }
    }
}

extension Task where Success == Never, Failure == Never {
    /// Sleeps for `duration`, or until the Swift task is cancelled. The caller checks for cancellation afterward.
    ///
    /// `Task.sleep` would need a thread of the global executor to wake up, even for a task on another executor.
    static func sleepUnlessCancelled(for duration: Duration) async { await Wakeup().wait(atMost: duration) }
}
