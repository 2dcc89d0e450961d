/// What has happened to a queue's tasks in the last minute, at their owner.
public struct QueueStatistics: Hashable, Sendable {
    /// Accepted.
    public var arrivals: UInt64 = 0
    /// That have got their outcome by an attempt.
    public var completions: UInt64 = 0
    /// From when a task was due to when its first attempt was granted or started; not of tasks that waited for others.
    public var waits = DurationSketch()
    /// From the beginning of an attempt to its outcome.
    public var runs = DurationSketch()
    /// How long was measured.
    public var span = Duration.zero

    public init() {}

    public init(_ snapshot: (parts: [QueueStatistics], span: Duration)) {
        self = snapshot.parts.reduce(into: QueueStatistics()) { $0.add($1) }
        span = snapshot.span
    }

    /// Together with those of another node, which may tell anything.
    public mutating func add(_ other: QueueStatistics) {
        arrivals &+= other.arrivals
        completions &+= other.completions
        waits.add(other.waits)
        runs.add(other.runs)
        span = max(span, other.span)
    }
}
