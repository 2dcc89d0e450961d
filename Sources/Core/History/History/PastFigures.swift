public import ApusPrimitives

/// What happened to some tasks in some time. Figures add up, over types, nodes and time.
public struct PastFigures: Hashable, Sendable {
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
    public var cutOff: UInt64 = 0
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
    public mutating func add(_ other: PastFigures) {
        accepted &+= other.accepted
        started &+= other.started
        completed &+= other.completed
        failed &+= other.failed
        cancelled &+= other.cancelled
        expired &+= other.expired
        failedAttempts &+= other.failedAttempts
        timedOut &+= other.timedOut
        cutOff &+= other.cutOff
        waitingMinutes &+= other.waitingMinutes
        longestWait = max(longestWait, other.longestWait)
        isPaused = isPaused || other.isPaused
        waits.add(other.waits)
        runs.add(other.runs)
    }
}

extension PastFigures: Packable {
    public func pack(into packer: inout Packer) {
        for count in [
            accepted, started, completed, failed, cancelled, expired, failedAttempts, timedOut, cutOff, waitingMinutes,
        ] { packer.number(count) }
        packer.duration(longestWait)
        packer.flag(isPaused)
        packer.sketch(waits)
        packer.sketch(runs)
    }

    public init(from unpacker: inout Unpacker) throws(Garbled) {
        accepted = try unpacker.number()
        started = try unpacker.number()
        completed = try unpacker.number()
        failed = try unpacker.number()
        cancelled = try unpacker.number()
        expired = try unpacker.number()
        failedAttempts = try unpacker.number()
        timedOut = try unpacker.number()
        cutOff = try unpacker.number()
        waitingMinutes = try unpacker.number()
        longestWait = try unpacker.duration()
        isPaused = try unpacker.flag()
        waits = try unpacker.sketch()
        runs = try unpacker.sketch()
    }
}

extension Packer {
    /// In milliseconds.
    mutating func duration(_ value: Duration) { number(UInt64(clamping: min(value.milliseconds, 1 << 40))) }

    /// The first bucket that is not empty, and the counts from there on.
    fileprivate mutating func sketch(_ value: DurationSketch) {
        let rest = value.counts.drop { $0 == 0 }
        size(rest.startIndex)
        list(rest) { $0.number(UInt64($1)) }
    }
}

extension Unpacker {
    mutating func duration() throws(Garbled) -> Duration { .milliseconds(try size()) }

    fileprivate mutating func sketch() throws(Garbled) -> DurationSketch {
        let first = try size(upTo: DurationSketch.bucketCount)
        var counts = [UInt32](repeating: 0, count: first + (try size(upTo: DurationSketch.bucketCount)))
        for bucket in first..<counts.count { counts[bucket] = UInt32(clamping: try number()) }
        guard let sketch = DurationSketch(counts: counts) else { throw Garbled() }
        return sketch
    }
}
