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
        #expect(limits.makeCreditRequest(count: 2, forQueue: "q")?.number == 1)
        #expect(limits.makeCreditRequest(count: 2, forQueue: "q") == nil, "the request waits for the response")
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
        #expect(limits.makeCreditRequest(count: 0, forQueue: "q")?.unused == 2)
    }

    @Test func grantForARequestFromAnEarlierViewIsIgnored() {
        var limits = makeLimitsWithPendingRequest()
        _ = limits.invalidateCreditsReturningLimitedQueues()
        _ = limits.applyGrantIfCurrent(grant, forQueue: "q", requestNumber: 1, requestSentAt: now, at: now)
        #expect(limits.lacksCredits(queue: "q"))
    }

    /// A queue that waits for a response, for spare capacity or for a retry must cost nothing in an event loop turn.
    @Test func onlyQueuesWithAMessageToSendAreVisited() {
        var limits = QueueLimits()
        let names = ["a", "b", "c"]
        limits.rules = Dictionary(uniqueKeysWithValues: names.map { ($0, QueueRules(hasConcurrency: true)) })
        for name in limits.invalidateCreditsReturningLimitedQueues() {
            limits.refreshCreditStarvation(ofQueue: name, hasReadyTasks: true)
        }
        func dueQueues(hasSpareCapacity: Bool, after delay: Duration = .zero) -> [String] {
            limits.queuesWithDueMessages(hasSpareCapacity: hasSpareCapacity, at: now + delay)
        }
        #expect(dueQueues(hasSpareCapacity: false) == names, "every view needs a lease report")
        for name in names { _ = limits.makeCreditRequest(count: 1, forQueue: name) }
        #expect(dueQueues(hasSpareCapacity: true) == [])

        let rejection = CreditGrant(number: 1, credits: 0, shortage: .concurrency)
        _ = limits.applyGrantIfCurrent(rejection, forQueue: "a", requestNumber: 1, requestSentAt: now, at: now)
        #expect(dueQueues(hasSpareCapacity: false) == [])
        #expect(dueQueues(hasSpareCapacity: true) == ["a"])
        limits.refreshCreditStarvation(ofQueue: "a", hasReadyTasks: false)

        _ = limits.applyGrantIfCurrent(nil, forQueue: "b", requestNumber: 2, requestSentAt: now, at: now)
        for name in ["b", "c"] { limits.scheduleLeaseCountReport(forQueue: name) }
        #expect(dueQueues(hasSpareCapacity: true) == ["c"])
        #expect(dueQueues(hasSpareCapacity: false, after: Limits.creditRetryDelay) == ["b", "c"])
    }

    @Test func usedCreditsDoNotExpire() {
        var limits = makeLimitsWithPendingRequest()
        _ = limits.applyGrantIfCurrent(grant, forQueue: "q", requestNumber: 1, requestSentAt: now, at: now)
        for _ in 0..<grant.credits { _ = limits.consumeCreditAndReturnIfLast(forQueue: "q") }
        #expect(limits.expireCreditsReturningQueues(at: now + Limits.creditLifetime) == [])
        #expect(!limits.hasPendingReports)
    }
}
