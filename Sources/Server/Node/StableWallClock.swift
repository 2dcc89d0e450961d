import ApusPrimitives

/// The wall clock for what is given up when its time is over. One that has jumped ahead may be right again in a minute, and what
/// was given up meanwhile would not come back: so a jump counts only once it has lasted. One back counts at once.
struct StableWallClock {
    /// Wall clock minus CLOCK_BOOTTIME, in milliseconds.
    private var offsetMilliseconds: Int64?
    private var aheadSince: Instant?

    mutating func timestamp(_ wall: Timestamp, boottime: Instant) -> Timestamp {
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
    /// A wall clock that moves by less between two looks was not set.
    static let clockJumpThreshold = Duration.seconds(10)
    /// A wall clock that was set ahead counts after so long.
    static let clockJumpHoldoff = Duration.seconds(3600)
}
