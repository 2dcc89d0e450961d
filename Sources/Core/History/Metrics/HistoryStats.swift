public import ApusPrimitives

/// What happened to some tasks in some time. Figures add up, over types, nodes and time.
public struct HistoryStats: Hashable, Sendable {
    public var accepted: UInt64 = 0
    /// Attempts.
    public var started: UInt64 = 0
    /// Tasks, by how they have ended.
    public var completed: UInt64 = 0
    public var failed: UInt64 = 0
    public var cancelled: UInt64 = 0
    public var expired: UInt64 = 0
    /// Those that have timed out are among them.
    public var failedAttempts: UInt64 = 0
    public var timedOut: UInt64 = 0
    /// Attempts whose executor was lost, or that were given back or cancelled.
    public var interrupted: UInt64 = 0
    /// Open tasks that did not run, counted once a minute and added up. Only queues have them.
    public var waitingMinutes: UInt64 = 0
    /// Of a task that has started, or of the oldest ready task of a queue.
    public var longestWait = Duration.zero
    public var isPaused = false
    /// From when a task was due to its first start.
    public var waits = DurationSketch()
    /// Of attempts that have completed or failed.
    public var runs = DurationSketch()

    public init() {}

    /// Sums wrap around, since the other figures may come from a peer.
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
    public func pack(into packer: inout Packer) {
        for count in [
            accepted, started, completed, failed, cancelled, expired, failedAttempts, timedOut, interrupted,
            waitingMinutes,
        ] { packer.writeVarint(count) }
        packer.writeDuration(longestWait)
        packer.writeBool(isPaused)
        packer.writeDurationSketch(waits)
        packer.writeDurationSketch(runs)
    }

    public init(from unpacker: inout Unpacker) throws(UnpackError) {
        accepted = try unpacker.readVarint()
        started = try unpacker.readVarint()
        completed = try unpacker.readVarint()
        failed = try unpacker.readVarint()
        cancelled = try unpacker.readVarint()
        expired = try unpacker.readVarint()
        failedAttempts = try unpacker.readVarint()
        timedOut = try unpacker.readVarint()
        interrupted = try unpacker.readVarint()
        waitingMinutes = try unpacker.readVarint()
        longestWait = try unpacker.readDuration()
        isPaused = try unpacker.readBool()
        waits = try unpacker.readDurationSketch()
        runs = try unpacker.readDurationSketch()
    }
}

extension Packer {
    /// In milliseconds.
    mutating func writeDuration(_ value: Duration) { writeVarint(UInt64(clamping: min(value.milliseconds, 1 << 40))) }

    /// The first bucket that is not empty, and the counts from there on.
    fileprivate mutating func writeDurationSketch(_ value: DurationSketch) {
        let rest = value.counts.drop { $0 == 0 }
        writeSize(rest.startIndex)
        writeArray(rest) { $0.writeVarint(UInt64($1)) }
    }
}

extension Unpacker {
    mutating func readDuration() throws(UnpackError) -> Duration { .milliseconds(try readSize()) }

    fileprivate mutating func readDurationSketch() throws(UnpackError) -> DurationSketch {
        let first = try readSize(upTo: DurationSketch.bucketCount)
        var counts = [UInt32](repeating: 0, count: first + (try readSize(upTo: DurationSketch.bucketCount)))
        for bucket in first..<counts.count { counts[bucket] = UInt32(clamping: try readVarint()) }
        guard let sketch = DurationSketch(counts: counts) else { throw UnpackError() }
        return sketch
    }
}
