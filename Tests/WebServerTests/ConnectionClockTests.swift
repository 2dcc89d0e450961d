import ApusPrimitives
import Testing

@testable import ApusWebServer

/// 10 s for a header, 75 s idle, 30 s and 1,000 bytes a second for a transfer.
private func settings() -> ServerSettings {
    var settings = ServerSettings()
    settings.minimumRate = 1000
    return settings
}

private func second(_ seconds: Double) -> Instant { Instant(nanoseconds: Int64(1e12 + seconds * 1e9)) }

@Suite struct ConnectionClockTests {
    var clock = ConnectionClock(settings(), at: second(0))

    @Test func aSilentConnectionIsIdle() {
        #expect(clock.expiredTimeout(at: second(74)) == nil)
        #expect(clock.expiredTimeout(at: second(75)) == .idle)
        #expect(clock.deadline == second(75))
    }

    @Test mutating func aHeaderHasItsTimeFromTheFirstByte() {
        clock.enter(.head, at: second(70))
        #expect(clock.expiredTimeout(at: second(79.9)) == nil)
        #expect(clock.expiredTimeout(at: second(80)) == .slowHead)
    }

    @Test mutating func aBodyHasItsGraceAndItsRate() {
        clock.enter(.body(0), at: second(0))
        #expect(clock.expiredTimeout(at: second(29)) == nil)
        #expect(clock.expiredTimeout(at: second(30)) == .slowBody)
        clock.recordBodyProgress(to: 10_000)
        #expect(clock.expiredTimeout(at: second(39)) == nil)
        #expect(clock.expiredTimeout(at: second(40)) == .slowBody)
    }

    @Test mutating func aRequestBeingAnsweredIsNeverLateButQuiet() {
        clock.enter(.handling, at: second(1))
        #expect(clock.expiredTimeout(at: second(15)) == nil)
        #expect(clock.expiredTimeout(at: second(16)) == .keepAliveDue)
        #expect(clock.expiredTimeout(at: second(1_000_000)) == .keepAliveDue)
    }

    @Test mutating func aStreamHasNoDeadline() {
        clock.enter(.streaming, at: second(1))
        #expect(clock.deadline == nil)
        #expect(clock.expiredTimeout(at: second(1_000_000)) == nil)
    }

    @Test mutating func aResponseThatIsNotReadIsCutOff() {
        clock.enter(.writing(5000), at: second(10))
        #expect(clock.expiredTimeout(at: second(44)) == nil)
        #expect(clock.expiredTimeout(at: second(45)) == .slowReader)
    }
}
