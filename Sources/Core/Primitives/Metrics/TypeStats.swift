/// An owner's statistics for one task type: the running attempts, and the attempts that finished in the last minute.
public struct TypeStats: Hashable, Sendable {
    public var name: String
    /// The number of attempts that are running now, on any node or worker.
    public var running: UInt64 = 0
    /// The number of attempts that succeeded.
    public var completed: UInt64 = 0
    public var failed: UInt64 = 0
    /// The distribution of queue wait times, from a task becoming due until its first attempt started.
    public var waits = DurationSketch()
    /// The run times of the finished attempts.
    public var runs = DurationSketch()
    /// The length of the measurement period.
    public var span = Duration.zero

    public init(name: String) { self.name = name }

    public func adding(_ other: TypeStats) -> TypeStats {
        var sum = self
        sum.add(other)
        return sum
    }

    /// Merges in another owner's statistics. The sums wrap on overflow, because peer data is untrusted.
    public mutating func add(_ other: TypeStats) {
        running &+= other.running
        completed &+= other.completed
        failed &+= other.failed
        waits.add(other.waits)
        runs.add(other.runs)
        span = max(span, other.span)
    }
}

extension Limits {
    /// The maximum number of task types for which one node reports statistics.
    public static let meteredTypes = 200
}
