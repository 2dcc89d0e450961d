import ApusPrimitives
import Testing

@testable import ApusPeers

@Suite struct RequestTableTests {
    static func instant(milliseconds: Int64) -> Instant { Instant(nanoseconds: milliseconds * 1_000_000) }
    let noopCaller = RequestCaller.peer { _ in }

    @Test func requestIsRemovedOnlyOnce() throws {
        var table = RequestTable()
        let added = table.addRequest(
            from: noopCaller, deadline: Self.instant(milliseconds: 10), sentAt: Self.instant(milliseconds: 0))
        let number = try #require(added)
        #expect(table.takeRequest(number: number) != nil)
        #expect(table.takeRequest(number: number) == nil)
        #expect(table.takeExpiredRequests(at: Self.instant(milliseconds: 20)).count == 0)
        #expect(table.takeAllRequests().count == 0)
    }

    @Test func requestsExpireInDeadlineOrder() {
        var table = RequestTable()
        for deadline in [30, 10, 20, 40, 10] as [Int64] {
            _ = table.addRequest(from: noopCaller, deadline: Self.instant(milliseconds: deadline), sentAt: nil)
        }
        #expect(table.earliestDeadline == Self.instant(milliseconds: 10))
        #expect(table.takeExpiredRequests(at: Self.instant(milliseconds: 9)).count == 0)
        #expect(table.takeExpiredRequests(at: Self.instant(milliseconds: 20)).map(\.number) == [2, 5, 3])
        #expect(table.earliestDeadline == Self.instant(milliseconds: 30))
        #expect(table.takeAllRequests().map(\.number) == [1, 4])
        #expect(table.earliestDeadline == nil)
    }

    @Test func onlyPendingRequestCanBeMarkedSent() throws {
        var table = RequestTable()
        let added = table.addRequest(from: noopCaller, deadline: Self.instant(milliseconds: 10), sentAt: nil)
        let number = try #require(added)
        #expect(table.markSentIfPending(requestNumber: number, at: Self.instant(milliseconds: 1)) == true)
        #expect(table.takeRequest(number: number)?.sentAt == Self.instant(milliseconds: 1))
        #expect(table.markSentIfPending(requestNumber: number, at: Self.instant(milliseconds: 2)) == false)
    }

    @Test func requestsAreBounded() {
        var table = RequestTable()
        for _ in 0..<Limits.requestsInFlight {
            #expect(
                table.addRequest(from: noopCaller, deadline: Self.instant(milliseconds: 10), sentAt: nil) != nil)
        }
        #expect(table.addRequest(from: noopCaller, deadline: Self.instant(milliseconds: 10), sentAt: nil) == nil)
        #expect(table.takeRequest(number: 1) != nil)
        #expect(table.addRequest(from: noopCaller, deadline: Self.instant(milliseconds: 10), sentAt: nil) != nil)
    }
}

@Suite struct RedialBackoffTests {
    @Test func delayGrowsFromZeroToOneSecond() {
        var redial = RedialBackoff(seed: 1)
        let delays = (0..<12).map { _ in redial.nextDelay() }
        #expect(delays.prefix(3) == [.zero, .milliseconds(1), .milliseconds(4)])
        for (index, delay) in delays.dropFirst(3).enumerated() {
            let full = min(Duration.milliseconds(20 << index), .seconds(1))
            #expect(delay >= full / 2 && delay <= full)
        }
    }

    @Test func onlyStableLinkResetsBackoff() {
        var redial = RedialBackoff(seed: 1)
        for _ in 0..<6 { _ = redial.nextDelay() }
        redial.recordLinkEnd(after: .milliseconds(99))
        #expect(redial.attempts == 6)
        redial.recordLinkEnd(after: .milliseconds(100))
        #expect(redial.attempts == 0)
    }
}
