import ApusPrimitives

/// A wall clock for expiring data. A forward jump applies only after it has persisted, because the clock may soon be
/// corrected and deleted data cannot be restored. A backward jump applies immediately.
struct StableWallClock {
    /// Wall clock minus CLOCK_BOOTTIME, in milliseconds.
    private var offsetMilliseconds: Int64?
    private var aheadSince: Instant?

    mutating func stabilizedTimestamp(_ wall: Timestamp, boottime: Instant) -> Timestamp {
        let up = boottime.nanoseconds / 1_000_000
        let present = wall.milliseconds - up
        guard let settled = offsetMilliseconds, present > settled + Limits.clockJumpThreshold.milliseconds else {
            offsetMilliseconds = present
            aheadSince = nil
            return wall
        }
        let since = aheadSince ?? boottime
        aheadSince = since
        if boottime - since > Limits.clockJumpHoldoff {
            offsetMilliseconds = present
            aheadSince = nil
            return wall
        }
        return Timestamp(milliseconds: up + settled)
    }
}

extension Limits {
    /// The smallest forward change of the wall clock between two readings that counts as a jump.
    static let clockJumpThreshold = Duration.seconds(10)
    /// How long a forward jump must persist before it applies.
    static let clockJumpHoldoff = Duration.seconds(3600)
}
