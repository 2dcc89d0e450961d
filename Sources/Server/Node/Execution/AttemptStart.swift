import ApusPrimitives
import Synchronization

/// When the handler of an attempt was called. It may have to wait for a thread: handlers that compute keep those that there
/// are. The time of the attempt counts from here.
final class AttemptStart: Sendable {
    private static let released: Int64 = -1
    /// Nanoseconds; 0: not yet.
    private let state = Atomic<Int64>(0)

    /// Right before the call. False: it was given back, and must not be called any more.
    func markStarted(at now: Instant) -> Bool {
        state.compareExchange(expected: 0, desired: max(1, now.nanoseconds), ordering: .acquiringAndReleasing).exchanged
    }

    /// False: it has begun.
    func markReleased() -> Bool {
        state.compareExchange(expected: 0, desired: Self.released, ordering: .acquiringAndReleasing).exchanged
    }

    var time: Instant? {
        let value = state.load(ordering: .acquiring)
        return value > 0 ? Instant(nanoseconds: value) : nil
    }
}
