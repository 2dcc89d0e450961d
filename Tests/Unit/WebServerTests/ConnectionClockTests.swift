import ApusPrimitives
import Testing

@testable import ApusWebServer

/// Returns settings that allow 10 s for a header, 75 s of idle time, and 30 s plus 1 s per 1,000 bytes for a transfer.
private func makeSettings() -> ServerSettings {
    var settings = ServerSettings()
    settings.minimumRate = 1000
    return settings
}

private func instant(seconds: Double) -> Instant { Instant(nanoseconds: Int64(1e12 + seconds * 1e9)) }

@Suite struct ConnectionClockTests {
    var clock = ConnectionClock(makeSettings(), at: instant(seconds: 0))

    @Test func silentConnectionHitsIdleTimeout() {
        #expect(clock.expiredTimeout(at: instant(seconds: 74)) == nil)
        #expect(clock.expiredTimeout(at: instant(seconds: 75)) == .idle)
        #expect(clock.deadline == instant(seconds: 75))
    }

    @Test mutating func headerTimeoutStartsAtFirstByte() {
        clock.enter(.head, at: instant(seconds: 70))
        #expect(clock.expiredTimeout(at: instant(seconds: 79.9)) == nil)
        #expect(clock.expiredTimeout(at: instant(seconds: 80)) == .slowHead)
    }

    @Test mutating func bodyTimeoutIsGracePeriodPlusMinimumRate() {
        clock.enter(.body(0), at: instant(seconds: 0))
        #expect(clock.expiredTimeout(at: instant(seconds: 29)) == nil)
        #expect(clock.expiredTimeout(at: instant(seconds: 30)) == .slowBody)
        clock.recordBodyProgress(receivedBytes: 10_000)
        #expect(clock.expiredTimeout(at: instant(seconds: 39)) == nil)
        #expect(clock.expiredTimeout(at: instant(seconds: 40)) == .slowBody)
    }

    @Test mutating func pendingResponseTriggersKeepAliveInsteadOfTimeout() {
        clock.enter(.handling, at: instant(seconds: 1))
        #expect(clock.expiredTimeout(at: instant(seconds: 15)) == nil)
        #expect(clock.expiredTimeout(at: instant(seconds: 16)) == .keepAliveDue)
        #expect(clock.expiredTimeout(at: instant(seconds: 1_000_000)) == .keepAliveDue)
    }

    @Test mutating func streamHasNoDeadline() {
        clock.enter(.streaming, at: instant(seconds: 1))
        #expect(clock.deadline == nil)
        #expect(clock.expiredTimeout(at: instant(seconds: 1_000_000)) == nil)
    }

    @Test mutating func unreadResponseTimesOut() {
        clock.enter(.writing(5000), at: instant(seconds: 10))
        #expect(clock.expiredTimeout(at: instant(seconds: 44)) == nil)
        #expect(clock.expiredTimeout(at: instant(seconds: 45)) == .slowReader)
    }
}
