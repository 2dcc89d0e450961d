import ApusPrimitives
import Testing

@testable import ApusPeers

@Suite struct SilenceTests {
    static func at(_ milliseconds: Int64) -> Instant { Instant(nanoseconds: milliseconds * 1_000_000) }

    @Test func silenceBeginsWithTheOldestRequestThatMetNothing() {
        var silence = SilenceDetector()
        #expect(silence.since == nil)
        silence.recordTimeout(sentAt: Self.at(20))
        silence.recordTimeout(sentAt: Self.at(10))
        silence.recordTimeout(sentAt: Self.at(30))
        #expect(silence.since == Self.at(10))
    }

    @Test(arguments: [(9, true), (10, false), (11, false)] as [(Int64, Bool)])
    func aLinkOnWhichSomethingCameSinceIsNotSilent(received: Int64, isSilent: Bool) {
        var silence = SilenceDetector()
        silence.recordReceipt(at: Self.at(received))
        silence.recordTimeout(sentAt: Self.at(10))
        #expect((silence.since != nil) == isSilent)
    }

    @Test func anyBytesEndIt() {
        var silence = SilenceDetector()
        silence.recordTimeout(sentAt: Self.at(10))
        silence.recordReceipt(at: Self.at(500))
        #expect(silence.since == nil)
        silence.recordTimeout(sentAt: Self.at(400))
        #expect(silence.since == nil)
        silence.recordTimeout(sentAt: Self.at(600))
        #expect(silence.since == Self.at(600))
    }
}
