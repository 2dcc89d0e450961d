import ApusCLibuv
import ApusPrimitives

/// An action that is scheduled on the loop, either after a delay or as an ordinary job.
///
/// A pending timer either fires or is cancelled, and both states are final. The libuv timer handle retains this object.
///
/// `@unchecked`: it owns a libuv timer, which only the loop accesses, and `ScheduledAction` is `Sendable`.
final class LoopTimer: ScheduledAction, @unchecked Sendable {
    private var action: (() -> Void)?
    private var timer: UnsafeMutablePointer<uv_timer_t>?

    init(_ action: @escaping () -> Void) { self.action = action }

    func start(on uv: UnsafeMutablePointer<uv_loop_t>, dueTime: Instant) {
        let timer = UnsafeMutablePointer<uv_timer_t>.allocate(capacity: 1)
        uv_timer_init(uv, timer)
        timer.pointee.data = Unmanaged.passRetained(self).toOpaque()
        self.timer = timer
        // libuv measures delays in whole milliseconds from the start of the turn. Rounding the due time up to a
        // millisecond ensures that the timer never fires early, however long the turn has lasted.
        let nanoseconds = UInt64(max(0, dueTime.nanoseconds))
        let milliseconds = nanoseconds / 1_000_000 + (nanoseconds % 1_000_000 == 0 ? 0 : 1)
        let loopTime = uv_now(uv)
        let delay = milliseconds > loopTime ? milliseconds - loopTime : 0
        uv_timer_start(
            timer,
            { timer in
                guard let timer else { return }
                if let uv = timer.pointee.loop { EventLoop.owner(of: uv).beginTurn() }
                LoopTimer.fromHandle(uvHandle(timer)).fire()
            }, delay, 0)
    }

    func fire() {
        guard let action else { return }
        cancel()
        action()
    }

    func cancel() {
        action = nil
        guard let timer else { return }
        if let uv = timer.pointee.loop { EventLoop.owner(of: uv).assertOnLoop() }
        self.timer = nil
        closeAndRelease(timer)
    }

    static func fromHandle(_ handle: UnsafeMutablePointer<uv_handle_t>) -> LoopTimer {
        Unmanaged<LoopTimer>.fromOpaque(handle.pointee.data).takeUnretainedValue()
    }
}
