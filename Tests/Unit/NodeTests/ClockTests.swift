import ApusPrimitives
import Testing

@testable import ApusNodeCore

@Suite struct ClockTests {
    private static func timestamp(_ seconds: Int64) -> Timestamp { Timestamp(milliseconds: 1_000_000 + seconds * 1000) }
    private static func instant(_ seconds: Int64) -> Instant { Instant(nanoseconds: seconds * 1_000_000_000) }

    @Test func forwardClockJumpIsAcceptedOnlyAfterItPersists() {
        var clock = StableWallClock()
        func stableTime(_ wall: Int64, at second: Int64) -> Timestamp {
            clock.stabilizedTimestamp(Self.timestamp(wall), boottime: Self.instant(second))
        }
        #expect(stableTime(0, at: 0) == Self.timestamp(0))
        #expect(stableTime(60, at: 60) == Self.timestamp(60))
        // A jump of one day that lasts only a minute is ignored.
        #expect(stableTime(86_461, at: 61) == Self.timestamp(61))
        #expect(stableTime(86_521, at: 121) == Self.timestamp(121))
        #expect(stableTime(122, at: 122) == Self.timestamp(122))
        // A forward jump that persists is accepted.
        #expect(stableTime(90_000, at: 200) == Self.timestamp(200))
        #expect(stableTime(93_601, at: 3801) == Self.timestamp(93_601))
        // A backward jump is accepted immediately.
        #expect(stableTime(3802, at: 3802) == Self.timestamp(3802))
    }

    @Test func attemptIsEitherStartedOnceOrReleased() {
        let started = AttemptStart()
        #expect(started.time == nil)
        #expect(started.tryMarkStarted(at: Self.instant(5)))
        #expect(started.time == Self.instant(5))
        #expect(!started.tryMarkReleased() && !started.tryMarkStarted(at: Self.instant(6)))
        let other = AttemptStart()
        #expect(other.tryMarkReleased() && !other.tryMarkStarted(at: Self.instant(5)))
        #expect(other.time == nil)
    }
}
