import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct QueueLimitsTests {
    private let now = Sample.instant(1000)
    private let grant = CreditGrant(number: 1, credits: 2)

    private func makeLimitsWithPendingRequest() -> QueueLimits {
        var limits = QueueLimits()
        limits.rules = ["q": QueueRules(hasRate: true), "free": QueueRules()]
        #expect(limits.invalidateCredits() == ["q"])
        #expect(limits.makeCreditRequest(count: 2, forQueue: "q", at: now)?.number == 1)
        #expect(limits.makeCreditRequest(count: 2, forQueue: "q", at: now) == nil, "the request waits for the response")
        return limits
    }

    @Test func usingTheLastCreditReportsARateShortage() {
        var limits = makeLimitsWithPendingRequest()
        _ = limits.acceptGrant(grant, of: "q", number: 1, sent: now, at: now)
        #expect([limits.useCredit("q"), limits.useCredit("q")] == [false, true])
        limits.updateStarvation("q", hasReady: true)
        #expect(limits.creditShortage(ofQueue: "q") == .rate)
    }

    @Test func expiredCreditsAreReturnedAsUnused() {
        var limits = makeLimitsWithPendingRequest()
        _ = limits.acceptGrant(grant, of: "q", number: 1, sent: now, at: now)
        #expect(limits.expireCredits(at: now) == [])
        #expect(limits.expireCredits(at: now + Limits.creditLifetime) == ["q"])
        #expect(limits.makeCreditRequest(count: 0, forQueue: "q", at: now + Limits.creditLifetime)?.unused == 2)
    }

    @Test func grantForARequestFromAnEarlierViewIsIgnored() {
        var limits = makeLimitsWithPendingRequest()
        _ = limits.invalidateCredits()
        _ = limits.acceptGrant(grant, of: "q", number: 1, sent: now, at: now)
        #expect(limits.lacksCredits("q"))
    }
}
