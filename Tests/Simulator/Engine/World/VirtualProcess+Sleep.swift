import ApusPrimitives

extension VirtualProcess {
    /// Sleeps on the process's clock. Throws when the process exits, or when the Swift task is cancelled and
    /// `isCancellable` is true.
    func sleep(for duration: Duration, isCancellable: Bool = true) async throws(CancellationError) {
        let sleeper = Sleeper()
        timeline.assertThread()
        lastSleeper += 1
        let key = lastSleeper
        let isDone = await withTaskCancellationHandler {
            // Use an unsafe continuation, because some tasks of a killed process never resume, as in a real process.
            await withUnsafeContinuation { (continuation: UnsafeContinuation<Bool, Never>) in
                guard state == .alive || state == .paused, !sleeper.isCancelled else {
                    return continuation.resume(returning: false)
                }
                sleeper.continuation = continuation
                sleepers[key] = sleeper
                let wait = clock.trueDuration(max(duration, .zero))
                sleeper.timer = timeline.schedule(.handler, for: self, at: timeline.now + wait) {
                    sleeper.wake(true)
                }
            }
        } onCancel: {
            guard isCancellable else { return }
            sleeper.isCancelled = true
            sleeper.wake(false)
        }
        sleepers[key] = nil
        if !isDone { throw CancellationError() }
    }

    /// The state of one pending `sleep` call. `@unchecked`: used only on the simulation thread.
    final class Sleeper: @unchecked Sendable {
        var continuation: UnsafeContinuation<Bool, Never>?
        var timer: VirtualTimer?
        var isCancelled = false

        func wake(_ isDone: Bool) {
            timer?.cancel()
            timer = nil
            continuation?.resume(returning: isDone)
            continuation = nil
        }
    }
}
