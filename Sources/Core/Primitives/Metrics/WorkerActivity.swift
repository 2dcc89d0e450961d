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
