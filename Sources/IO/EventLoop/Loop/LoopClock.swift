public import ApusPrimitives
import Glibc

/// When a loop last turned, on two clocks.
public struct LoopTurn: Hashable, Sendable {
    /// Turns since the loop started.
    public var number: UInt64
    /// CLOCK_MONOTONIC, which stands still while the machine sleeps.
    public var monotonic: Instant
    /// CLOCK_BOOTTIME, which does not.
    public var boottime: Instant
}

/// How long a loop's turns have taken since it started: so long no socket was looked at.
public struct LoopTurnStats: Hashable, Sendable {
    /// One measure of all turns.
    public struct Distribution: Hashable, Sendable {
        public private(set) var longest = Duration.zero
        private var sketch = DurationSketch()

        /// 99.9 % of them took no longer; nil: there was none.
        public var p999: Duration? { sketch.quantile(0.999).map { min($0, longest) } }

        mutating func add(_ duration: Duration) {
            longest = max(longest, duration)
            sketch.add(duration)
        }
    }

    /// By the clock on the wall.
    public private(set) var wallTime = Distribution()
    /// What of it the thread has worked. The rest it has waited, for a processor most of all: other programs had them.
    public private(set) var cpuTime = Distribution()

    public init() {}

    mutating func add(wallTime: Duration, cpuTime: Duration) {
        self.wallTime.add(wallTime)
        self.cpuTime.add(cpuTime)
    }
}

/// The clocks of the loop, and its memory of when it last turned.
///
/// A turn is noted twice: before the loop goes to wait, and at the first callback after the wait, before that callback
/// does anything. The heartbeat of the loop bounds the wait, so a gap of CLOCK_BOOTTIME between two notes that exceeds
/// the heartbeat means that the process, the machine or long callbacks held the loop up.
final class LoopClock: Sendable {
    private let last: Lock<LoopTurn>

    init() {
        last = Lock(LoopTurn(number: 0, monotonic: Self.monotonic(), boottime: Self.boottime()))
    }

    var lastTurn: LoopTurn { last.withLock { $0 } }

    /// Notes that the loop is at work. Returns what CLOCK_BOOTTIME shows.
    func recordActivity(isNewTurn: Bool) -> Instant {
        let monotonic = Self.monotonic()
        let boottime = Self.boottime()
        return last.withLock { turn in
            turn.monotonic = monotonic
            turn.boottime = boottime
            if isNewTurn { turn.number += 1 }
            return boottime
        }
    }

    static func monotonic() -> Instant { readClock(CLOCK_MONOTONIC) }
    static func boottime() -> Instant { readClock(CLOCK_BOOTTIME) }

    /// What the calling thread has worked so far.
    static func threadCPUTime() -> Instant { readClock(CLOCK_THREAD_CPUTIME_ID) }

    static func microsecondsSince1970() -> UInt64 { UInt64(max(0, readClock(CLOCK_REALTIME).nanoseconds / 1000)) }

    private static func readClock(_ clock: clockid_t) -> Instant {
        var time = timespec()
        clock_gettime(clock, &time)
        return Instant(nanoseconds: Int64(time.tv_sec) * 1_000_000_000 + Int64(time.tv_nsec))
    }
}
