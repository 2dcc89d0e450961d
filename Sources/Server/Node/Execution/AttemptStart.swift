import ApusPrimitives
import Synchronization

/// Records when an attempt's handler was called, which starts the attempt's timeout. An attempt may first have to wait
/// for a thread, because CPU-bound handlers can occupy them all.
final class AttemptStart: Sendable {
    private static let released: Int64 = -1
    /// The start time in nanoseconds. Zero if the attempt has not started, and `Self.released` if it was given up
    /// before starting.
    private let state = Atomic<Int64>(0)

    /// Marks the attempt as started, right before the handler call. Returns false if the attempt was already given up,
    /// in which case the handler must not be called.
    func tryMarkStarted(at now: Instant) -> Bool {
        state.compareExchange(expected: 0, desired: max(1, now.nanoseconds), ordering: .acquiringAndReleasing).exchanged
    }

    /// Gives up an attempt that has not started, so that its handler is never called. Returns false if the attempt has
    /// already started or been given up.
    func tryMarkReleased() -> Bool {
        state.compareExchange(expected: 0, desired: Self.released, ordering: .acquiringAndReleasing).exchanged
    }

    var time: Instant? {
        let value = state.load(ordering: .acquiring)
        return value > 0 ? Instant(nanoseconds: value) : nil
    }
}
