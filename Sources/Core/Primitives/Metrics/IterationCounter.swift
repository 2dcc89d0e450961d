public import Synchronization

/// Counts the iterations of loops that may visit up to a million elements. The simulator uses the count to advance
/// virtual time, and to detect code that does too much work without yielding.
public enum IterationCounter {
    @usableFromInline final class Listener: Sendable {
        @usableFromInline let record: @Sendable (Int) -> Void

        init(_ record: @escaping @Sendable (Int) -> Void) { self.record = record }
    }

    /// Nil outside the simulator. Reading an `AtomicLazyReference` would take two calls instead of one load.
    @usableFromInline static let listener = Atomic<Unmanaged<Listener>?>(nil)

    /// Sets the simulator's callback for counted iterations, which is never released.
    public static func installListener(_ record: @escaping @Sendable (Int) -> Void) {
        listener.store(.passRetained(Listener(record)), ordering: .releasing)
    }

    @inlinable
    public static func recordIterations(_ count: Int = 1) {
        listener.load(ordering: .acquiring)?.takeUnretainedValue().record(count)
    }
}
