import ApusPrimitives

extension VirtualProcess {
    /// Sleeps on the process's clock. Throws when the process exits, or when the Swift task is cancelled and
    /// `isCancellable` is true.
    func sleep(for duration: Duration, isCancellable: Bool = true) async throws(CancellationError) {
        let sleeper = Sleeper()
        timeline.assertOnSimulationThread()
        let key = sleepers.makeKey()
        let isDone = await withTaskCancellationHandler {
            // Use an unsafe continuation, because a checked continuation must be resumed. As in a real process, some
            // Swift tasks of a killed process never resume.
            await withUnsafeContinuation { (continuation: UnsafeContinuation<Bool, Never>) in
                guard state == .alive || state == .paused, !sleeper.isCancelled else {
                    return continuation.resume(returning: false)
                }
                sleeper.continuation = continuation
                sleepers.add(sleeper, forKey: key)
                let wait = clock.trueDuration(ofLocalDuration: max(duration, .zero))
                sleeper.timer = timeline.schedule(.handler, for: self, at: timeline.now + wait) {
                    sleeper.wake(hasElapsed: true)
                }
            }
        } onCancel: {
            guard isCancellable else { return }
            sleeper.isCancelled = true
            sleeper.wake(hasElapsed: false)
        }
        sleepers.remove(key)
        if !isDone { throw CancellationError() }
    }

    /// The pending `sleep` calls of a process.
    final class SleeperTable {
        private var sleepers: [UInt64: Sleeper] = [:]
        private var lastKey: UInt64 = 0

        fileprivate func makeKey() -> UInt64 {
            lastKey += 1
            return lastKey
        }

        fileprivate func add(_ sleeper: Sleeper, forKey key: UInt64) { sleepers[key] = sleeper }

        fileprivate func remove(_ key: UInt64) { sleepers[key] = nil }

        /// Makes every pending call throw, in call order so that the run stays deterministic.
        func interruptAll() {
            for key in sleepers.keys.sorted() { sleepers[key]?.wake(hasElapsed: false) }
        }

        func removeAll() { sleepers = [:] }
    }

    /// The state of one pending `sleep` call. `@unchecked`: used only on the simulation thread.
    final class Sleeper: @unchecked Sendable {
        var continuation: UnsafeContinuation<Bool, Never>?
        var timer: VirtualTimer?
        var isCancelled = false

        func wake(hasElapsed isDone: Bool) {
            timer?.cancel()
            timer = nil
            continuation?.resume(returning: isDone)
            continuation = nil
        }
    }
}
