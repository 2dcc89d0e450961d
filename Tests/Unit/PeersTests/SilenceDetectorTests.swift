import ApusPrimitives
import Testing

@testable import ApusPeers

@Suite struct SilenceDetectorTests {
    static func instant(milliseconds: Int64) -> Instant { Instant(nanoseconds: milliseconds * 1_000_000) }

    @Test func silenceStartsAtOldestExpiredRequest() {
        var silence = SilenceDetector()
        #expect(silence.since == nil)
        silence.recordRequestTimeout(sentAt: Self.instant(milliseconds: 20))
        silence.recordRequestTimeout(sentAt: Self.instant(milliseconds: 10))
        silence.recordRequestTimeout(sentAt: Self.instant(milliseconds: 30))
        #expect(silence.since == Self.instant(milliseconds: 10))
    }

    @Test(arguments: [(9, true), (10, false), (11, false)] as [(Int64, Bool)])
    func linkThatReceivedBytesSinceRequestIsNotSilent(received: Int64, isSilent: Bool) {
        var silence = SilenceDetector()
        silence.recordBytesReceived(at: Self.instant(milliseconds: received))
        silence.recordRequestTimeout(sentAt: Self.instant(milliseconds: 10))
        #expect((silence.since != nil) == isSilent)
    }

    @Test func receivedBytesEndSilence() {
        var silence = SilenceDetector()
        silence.recordRequestTimeout(sentAt: Self.instant(milliseconds: 10))
        silence.recordBytesReceived(at: Self.instant(milliseconds: 500))
        #expect(silence.since == nil)
        silence.recordRequestTimeout(sentAt: Self.instant(milliseconds: 400))
        #expect(silence.since == nil)
        silence.recordRequestTimeout(sentAt: Self.instant(milliseconds: 600))
        #expect(silence.since == Self.instant(milliseconds: 600))
    }
}
