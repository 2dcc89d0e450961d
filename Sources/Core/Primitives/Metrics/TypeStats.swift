/// What the owner of tasks tells of one type of them: what runs, and what has ended in the last minute.
public struct TypeStats: Hashable, Sendable {
    public var name: String
    /// Attempts that run now, wherever.
    public var running: UInt64 = 0
    /// Attempts that have ended.
    public var completed: UInt64 = 0
    public var failed: UInt64 = 0
    /// From when a task was due to its first start.
    public var waits = DurationSketch()
    /// Of the attempts that have ended.
    public var runs = DurationSketch()
    /// How long was measured.
    public var span = Duration.zero

    public init(name: String) { self.name = name }

    public func adding(_ other: TypeStats) -> TypeStats {
        var sum = self
        sum.add(other)
        return sum
    }

    /// Together with those of another owner, which may tell anything.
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
    /// Types of tasks that one node tells figures of.
    public static let meteredTypes = 200
}
