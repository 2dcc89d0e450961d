import ApusPrimitives

/// A wall clock for deciding when data expires. A forward jump of the system clock is ignored until it has lasted for
/// `Limits.clockJumpHoldoff`, because the clock may soon be corrected and deleted data cannot be restored. A backward
/// jump applies immediately.
struct StableWallClock {
    /// The accepted difference between the wall clock and CLOCK_BOOTTIME, in milliseconds. Nil before the first
    /// reading.
    private var offsetMilliseconds: Int64?
    private var aheadSince: Instant?

    mutating func stabilizedTimestamp(_ wallClockTime: Timestamp, boottime: Instant) -> Timestamp {
        let up = boottime.nanoseconds / 1_000_000
        let present = wallClockTime.milliseconds - up
        guard let settled = offsetMilliseconds, present > settled + Limits.clockJumpThreshold.milliseconds else {
            offsetMilliseconds = present
            aheadSince = nil
            return wallClockTime
        }
        let since = aheadSince ?? boottime
        aheadSince = since
        if boottime - since > Limits.clockJumpHoldoff {
            offsetMilliseconds = present
            aheadSince = nil
            return wallClockTime
        }
        return Timestamp(milliseconds: up + settled)
    }
}

extension Limits {
    /// The smallest forward change of the wall clock between two readings that counts as a jump.
    static let clockJumpThreshold = Duration.seconds(10)
    /// How long a forward jump of the wall clock must last before `StableWallClock` accepts it.
    static let clockJumpHoldoff = Duration.seconds(3600)
}
