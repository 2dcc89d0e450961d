import ApusPrimitives
import Testing

@testable import ApusNodeCore

@Suite struct ClockTests {
    private static func timestamp(_ seconds: Int64) -> Timestamp { Timestamp(milliseconds: 1_000_000 + seconds * 1000) }
    private static func instant(_ seconds: Int64) -> Instant { Instant(nanoseconds: seconds * 1_000_000_000) }

    @Test func aWallClockThatWasSetAheadCountsOnceThatHasLasted() {
        var clock = StableWallClock()
        func tell(_ wall: Int64, at second: Int64) -> Timestamp {
            clock.timestamp(Self.timestamp(wall), boottime: Self.instant(second))
        }
        #expect(tell(0, at: 0) == Self.timestamp(0))
        #expect(tell(60, at: 60) == Self.timestamp(60))
        // A day ahead for a minute.
        #expect(tell(86_461, at: 61) == Self.timestamp(61))
        #expect(tell(86_521, at: 121) == Self.timestamp(121))
        #expect(tell(122, at: 122) == Self.timestamp(122))
        // For good.
        #expect(tell(90_000, at: 200) == Self.timestamp(200))
        #expect(tell(93_601, at: 3801) == Self.timestamp(93_601))
        // Back, at once.
        #expect(tell(3802, at: 3802) == Self.timestamp(3802))
    }

    @Test func anAttemptBeginsOnceOrIsGivenBack() {
        let begun = AttemptStart()
        #expect(begun.time == nil)
        #expect(begun.markStarted(at: Self.instant(5)))
        #expect(begun.time == Self.instant(5))
        #expect(!begun.markReleased() && !begun.markStarted(at: Self.instant(6)))
        let other = AttemptStart()
        #expect(other.markReleased() && !other.markStarted(at: Self.instant(5)))
        #expect(other.time == nil)
    }
}
