/// A queue's activity in the last minute, as measured by the owner of the tasks.
public struct QueueStatistics: Hashable, Sendable {
    /// The number of tasks accepted.
    public var arrivals: UInt64 = 0
    /// The number of tasks that ran and reached a final status, whether successful or not. Excludes tasks that finished
    /// without an attempt's outcome.
    public var completions: UInt64 = 0
    /// The distribution of queue wait times, from a task becoming due until its first attempt was granted or started.
    /// Excludes tasks with dependencies.
    public var waits = DurationSketch()
    /// The distribution of run times, from the start of an attempt to its outcome.
    public var runs = DurationSketch()
    /// The length of the measurement period.
    public var span = Duration.zero
    /// The part that ran outside the nodes.
    public var workers = WorkerActivity()

    public init() {}

    public init(_ snapshot: (parts: [QueueStatistics], span: Duration)) {
        self = snapshot.parts.reduce(into: QueueStatistics()) { $0.add($1) }
        span = snapshot.span
    }

    /// Merges in another node's statistics. The sums wrap on overflow, because peer data is untrusted.
    public mutating func add(_ other: QueueStatistics) {
        arrivals &+= other.arrivals
        completions &+= other.completions
        waits.add(other.waits)
        runs.add(other.runs)
        workers.add(other.workers)
        span = max(span, other.span)
    }
}

/// The part of a queue's activity that uses no node's slots: that of workers, SQS consumers and HTTP endpoints.
public struct WorkerActivity: Hashable, Sendable {
    /// The run times of the attempts that ended in the last minute.
    public var runs = DurationSketch()
    /// The number of attempts that have been running for longer than `Limits.statsWindow`.
    public var longRunning: UInt64 = 0
    /// The age of the oldest running attempt. Nil if none is running.
    public var oldestAge: Duration?

    public init() {}

    public mutating func addRunningAttempt(age: Duration) {
        if age > Limits.statsWindow { longRunning &+= 1 }
        oldestAge = max(oldestAge ?? .zero, age)
    }

    /// Merges in another node's activity. The sum wraps on overflow, because peer data is untrusted.
    public mutating func add(_ other: WorkerActivity) {
        runs.add(other.runs)
        longRunning &+= other.longRunning
        if let age = other.oldestAge { oldestAge = max(oldestAge ?? .zero, age) }
    }
}
