import ApusEventLoop

/// Defers delegate callbacks and completion handlers, so that they never run while their receiver is still inside a
/// call to the transport.
///
/// Callbacks run in order, either at the end of the current connection event (`runPendingCallbacks`) or after the event
/// loop's other jobs.
///
/// `@unchecked`: accessed only on the event loop.
final class DeliveryQueue: @unchecked Sendable {
    typealias Delivery = ((any PeerDelegate)?) -> Void

    /// The delegate that each callback receives. Nil before the transport starts and after it shuts down.
    var delegate: (any PeerDelegate)?
    private let scheduler: any Scheduler
    private var pending: [Delivery] = []
    private var isRunning = false

    init(scheduler: any Scheduler) { self.scheduler = scheduler }

    func enqueue(_ delivery: @escaping Delivery) {
        pending.append(delivery)
        guard pending.count == 1, !isRunning else { return }
        scheduler.execute { [self] in runPendingCallbacks() }
    }

    /// Runs the queued callbacks. Must be the last action of an event handler.
    func runPendingCallbacks() {
        guard !isRunning, !pending.isEmpty else { return }
        isRunning = true
        while !pending.isEmpty {
            let batch = pending
            pending = []
            for delivery in batch { delivery(delegate) }
        }
        isRunning = false
    }
}
