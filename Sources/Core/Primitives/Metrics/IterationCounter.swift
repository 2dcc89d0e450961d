/// Told of all that is gone through one by one, where that may be a million: the simulator has it take time, and finds steps
/// that go through too much.
public enum IterationCounter {
    public typealias Listener = @convention(c) (Int) -> Void

    /// `nonisolated(unsafe)`: set before the first simulated node runs, and never in another program.
    nonisolated(unsafe) public static var listener: Listener?

    @inlinable
    public static func record(_ count: Int = 1) { listener?(count) }
}
