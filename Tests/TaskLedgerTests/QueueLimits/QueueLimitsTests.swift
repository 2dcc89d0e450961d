import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct QueueLimitsTests {
    private let now = Sample.instant(1000)
    private let grant = CreditGrant(number: 1, credits: 2)

    private func makeLimitsWithPendingRequest() -> QueueLimits {
        var limits = QueueLimits()
        limits.rules = ["q": QueueRules(hasRate: true), "free": QueueRules()]
        #expect(limits.invalidateCreditsReturningLimitedQueues() == ["q"])
        #expect(limits.makeCreditRequest(count: 2, forQueue: "q", at: now)?.number == 1)
        #expect(limits.makeCreditRequest(count: 2, forQueue: "q", at: now) == nil, "the request waits for the response")
        return limits
    }

    @Test func usingTheLastCreditReportsARateShortage() {
        var limits = makeLimitsWithPendingRequest()
        _ = limits.applyGrantIfCurrent(grant, forQueue: "q", requestNumber: 1, requestSentAt: now, at: now)
        #expect(
            [limits.consumeCreditAndReturnIfLast(forQueue: "q"), limits.consumeCreditAndReturnIfLast(forQueue: "q")]
                == [false, true])
        limits.refreshCreditStarvation(ofQueue: "q", hasReadyTasks: true)
        #expect(limits.creditShortage(ofQueue: "q") == .rate)
    }

    @Test func expiredCreditsAreReturnedAsUnused() {
        var limits = makeLimitsWithPendingRequest()
        _ = limits.applyGrantIfCurrent(grant, forQueue: "q", requestNumber: 1, requestSentAt: now, at: now)
        #expect(limits.expireCreditsReturningQueues(at: now) == [])
        #expect(limits.expireCreditsReturningQueues(at: now + Limits.creditLifetime) == ["q"])
        #expect(limits.makeCreditRequest(count: 0, forQueue: "q", at: now + Limits.creditLifetime)?.unused == 2)
    }

    @Test func grantForARequestFromAnEarlierViewIsIgnored() {
        var limits = makeLimitsWithPendingRequest()
        _ = limits.invalidateCreditsReturningLimitedQueues()
        _ = limits.applyGrantIfCurrent(grant, forQueue: "q", requestNumber: 1, requestSentAt: now, at: now)
        #expect(limits.lacksCredits(queue: "q"))
    }
}
