public import Synchronization

/// Counts the iterations of loops that may visit up to a million elements. The simulator uses the count to advance
/// virtual time, and to detect code that does too much work without yielding.
public enum IterationCounter {
    public final class Listener: Sendable {
        @usableFromInline let record: @Sendable (Int) -> Void

        public init(_ record: @escaping @Sendable (Int) -> Void) { self.record = record }
    }

    /// The simulator's callback for counted iterations. Empty outside the simulator.
    public static let listener = AtomicLazyReference<Listener>()

    @inlinable
    public static func recordIterations(_ count: Int = 1) { listener.load()?.record(count) }
}
