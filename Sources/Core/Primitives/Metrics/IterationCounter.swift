/// Counts the iterations of loops that may visit up to a million elements. The simulator charges virtual time for each
/// iteration, and detects steps that do too much work at once.
public enum IterationCounter {
    public typealias Listener = @convention(c) (Int) -> Void

    /// The simulator's callback for counted iterations, or nil outside the simulator. `nonisolated(unsafe)` is safe
    /// because the simulator sets the callback only before the first simulated node runs.
    nonisolated(unsafe) public static var listener: Listener?

    @inlinable
    public static func recordIterations(_ count: Int = 1) { listener?(count) }
}
