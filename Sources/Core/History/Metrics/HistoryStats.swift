public import ApusPrimitives

/// Statistics for a set of tasks over a period. Values can be summed across task types, nodes and time.
public struct HistoryStats: Hashable, Sendable {
    public var accepted: UInt64 = 0
    /// The number of attempts that started.
    public var started: UInt64 = 0
    /// The number of tasks that completed successfully.
    public var completed: UInt64 = 0
    public var failed: UInt64 = 0
    public var cancelled: UInt64 = 0
    public var expired: UInt64 = 0
    /// The number of attempts that failed, including those that timed out.
    public var failedAttempts: UInt64 = 0
    public var timedOut: UInt64 = 0
    /// The number of attempts that ended without an outcome: the node or worker running them was lost, returned the
    /// task to its owner, or cancelled the attempt.
    public var interrupted: UInt64 = 0
    /// The number of waiting tasks, sampled once per minute and summed over the period. It is recorded per queue, not
    /// per task type.
    public var waitingMinutes: UInt64 = 0
    /// The longest wait of a task that started, or of a queue's oldest ready task.
    public var longestWait = Duration.zero
    public var isPaused = false
    /// The times from a task becoming due until its first start.
    public var waits = DurationSketch()
    /// The run times of attempts that completed or failed.
    public var runs = DurationSketch()

    public init() {}

    /// Adds `other` to these statistics. The sums wrap on overflow instead of trapping, so that invalid values from a
    /// peer cannot crash this node.
    public mutating func add(_ other: HistoryStats) {
        accepted &+= other.accepted
        started &+= other.started
        completed &+= other.completed
        failed &+= other.failed
        cancelled &+= other.cancelled
        expired &+= other.expired
        failedAttempts &+= other.failedAttempts
        timedOut &+= other.timedOut
        interrupted &+= other.interrupted
        waitingMinutes &+= other.waitingMinutes
        longestWait = max(longestWait, other.longestWait)
        isPaused = isPaused || other.isPaused
        waits.add(other.waits)
        runs.add(other.runs)
    }
}

extension HistoryStats: Packable {
    public func pack(into writer: inout ByteWriter) {
        for count in [
            accepted, started, completed, failed, cancelled, expired, failedAttempts, timedOut, interrupted,
            waitingMinutes,
        ] { writer.writeVarint(count) }
        writer.writeMilliseconds(longestWait)
        writer.writeBool(isPaused)
        writer.writePackedSketch(waits)
        writer.writePackedSketch(runs)
    }

    public init(from reader: inout ByteReader) throws(WireError) {
        accepted = try reader.readVarint()
        started = try reader.readVarint()
        completed = try reader.readVarint()
        failed = try reader.readVarint()
        cancelled = try reader.readVarint()
        expired = try reader.readVarint()
        failedAttempts = try reader.readVarint()
        timedOut = try reader.readVarint()
        interrupted = try reader.readVarint()
        waitingMinutes = try reader.readVarint()
        longestWait = try reader.readMilliseconds()
        isPaused = try reader.readBool()
        waits = try reader.readPackedSketch()
        runs = try reader.readPackedSketch()
    }
}

extension ByteWriter {
    fileprivate mutating func writeMilliseconds(_ value: Duration) {
        writeVarint(UInt64(clamping: min(value.milliseconds, 1 << 40)))
    }

    /// Writes the index of the first non-empty bucket, followed by the counts from that bucket on.
    fileprivate mutating func writePackedSketch(_ value: DurationSketch) {
        let rest = value.counts.drop { $0 == 0 }
        writeSize(rest.startIndex)
        writeArray(rest) { $0.writeVarint(UInt64($1)) }
    }
}

extension ByteReader {
    fileprivate mutating func readMilliseconds() throws(WireError) -> Duration { .milliseconds(try readSize()) }

    fileprivate mutating func readPackedSketch() throws(WireError) -> DurationSketch {
        let first = try readSize(upTo: DurationSketch.bucketCount)
        var counts = [UInt32](repeating: 0, count: first + (try readSize(upTo: DurationSketch.bucketCount)))
        for bucket in first..<counts.count { counts[bucket] = UInt32(clamping: try readVarint()) }
        guard let sketch = DurationSketch(counts: counts) else { throw .invalid("duration sketch") }
        return sketch
    }
}
