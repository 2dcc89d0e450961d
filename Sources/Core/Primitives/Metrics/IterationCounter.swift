/// Counts the iterations of loops that may visit up to a million elements. The simulator uses the count to advance
/// virtual time, and to detect code that does too much work without yielding.
public enum IterationCounter {
    public typealias Listener = @convention(c) (Int) -> Void

    /// The simulator's callback for counted iterations, or nil outside the simulator. `nonisolated(unsafe)` is safe
    /// because the simulator sets the callback only before the first simulated node runs.
    nonisolated(unsafe) public static var listener: Listener?

    @inlinable
    public static func recordIterations(_ count: Int = 1) { listener?(count) }
}
