public import ApusPrimitives
import Glibc

/// The sequence number and time of an event loop's most recent iteration (turn).
public struct LoopTurn: Hashable, Sendable {
    /// The number of turns since the loop started.
    public var number: UInt64
    /// The time on CLOCK_MONOTONIC, which stops while the machine is suspended.
    public var monotonic: Instant
    /// The time on CLOCK_BOOTTIME, which keeps running while the machine is suspended.
    public var boottime: Instant
}

/// Statistics on the durations of a loop's turns since it started. Long turns delay I/O, because no socket is polled
/// during a turn.
public struct LoopTurnStats: Hashable, Sendable {
    /// The distribution of one kind of duration over all turns.
    public struct Distribution: Hashable, Sendable {
        public private(set) var longest = Duration.zero
        private var sketch = DurationSketch()

        /// The 99.9th percentile. Nil if no turn has been recorded.
        public var p999: Duration? { sketch.quantile(0.999).map { min($0, longest) } }

        mutating func add(_ duration: Duration) {
            longest = max(longest, duration)
            sketch.add(duration)
        }
    }

    /// Elapsed real time per turn.
    public private(set) var wallTime = Distribution()
    /// CPU time per turn. The difference from `wallTime` is time spent waiting, mostly for a CPU that other processes
    /// were using.
    public private(set) var cpuTime = Distribution()

    public init() {}

    mutating func add(wallTime: Duration, cpuTime: Duration) {
        self.wallTime.add(wallTime)
        self.cpuTime.add(cpuTime)
    }
}

/// Reads the system clocks, and records the time of the event loop's most recent iteration (turn).
///
/// The time is recorded twice per turn: before the loop waits for I/O, and at the start of the first callback after the
/// wait. A heartbeat timer limits how long the loop waits. If two records are further apart on CLOCK_BOOTTIME than the
/// heartbeat interval, either the process or machine was paused, or slow callbacks blocked the loop.
final class LoopClock: Sendable {
    private let last: Lock<LoopTurn>

    init() {
        last = Lock(LoopTurn(number: 0, monotonic: Self.monotonicTime(), boottime: Self.boottime()))
    }

    var lastTurn: LoopTurn { last.withLock { $0 } }

    /// Records that the loop is active, and returns the current time on CLOCK_BOOTTIME.
    func recordActivity(isNewTurn: Bool) -> Instant {
        let monotonic = Self.monotonicTime()
        let boottime = Self.boottime()
        return last.withLock { turn in
            turn.monotonic = monotonic
            turn.boottime = boottime
            if isNewTurn { turn.number += 1 }
            return boottime
        }
    }

    static func monotonicTime() -> Instant { readClock(CLOCK_MONOTONIC) }
    static func boottime() -> Instant { readClock(CLOCK_BOOTTIME) }

    /// Returns the total CPU time that the calling thread has used.
    static func threadCPUTime() -> Instant { readClock(CLOCK_THREAD_CPUTIME_ID) }

    static func microsecondsSince1970() -> UInt64 { UInt64(max(0, readClock(CLOCK_REALTIME).nanoseconds / 1000)) }

    private static func readClock(_ clock: clockid_t) -> Instant {
        var time = timespec()
        clock_gettime(clock, &time)
        return Instant(nanoseconds: Int64(time.tv_sec) * 1_000_000_000 + Int64(time.tv_nsec))
    }
}
