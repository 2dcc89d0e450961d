import ApusEventLoop

/// Defers delegate callbacks and completion handlers, so that they never run while their receiver is still inside a
/// call to the transport.
///
/// Callbacks run in order, either at the end of the current connection event (`runPendingCallbacks`) or after the event
/// loop's other jobs.
final class DeliveryQueue: Sendable {
    typealias Delivery = ((any PeerDelegate)?) -> Void

    private final class State {
        var delegate: (any PeerDelegate)?
        var pending: [Delivery] = []
        var isRunning = false
    }

    private let scheduler: any Scheduler
    /// Bound to the loop once, because `executeLater` would allocate a wrapper for almost every received frame.
    private let state: LoopBound<State>

    init(scheduler: any Scheduler) {
        self.scheduler = scheduler
        state = LoopBound(sending: State(), to: scheduler)
    }

    /// Sets the delegate that each callback receives, which is nil before the transport starts and after it shuts down.
    func setDelegate(_ delegate: (any PeerDelegate)?) { state.value.delegate = delegate }

    func enqueue(_ delivery: @escaping Delivery) {
        let state = state.value
        state.pending.append(delivery)
        guard state.pending.count == 1, !state.isRunning else { return }
        scheduler.execute { [self] in runPendingCallbacks() }
    }

    /// Runs the queued callbacks. Must be the last action of an event handler.
    func runPendingCallbacks() {
        let state = state.value
        guard !state.isRunning, !state.pending.isEmpty else { return }
        state.isRunning = true
        while !state.pending.isEmpty {
            for delivery in exchange(&state.pending, with: []) { delivery(state.delegate) }
        }
        state.isRunning = false
    }
}
