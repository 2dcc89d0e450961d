import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct QueueLimitsTests {
    private let now = Sample.instant(1000)
    private let loan = CreditLoan(number: 1, credits: 2)

    private func claimed() -> QueueLimits {
        var limits = QueueLimits()
        limits.rules = ["q": QueueRules(hasRate: true), "free": QueueRules()]
        #expect(limits.voidCredits() == ["q"])
        #expect(limits.claim(2, of: "q", at: now)?.number == 1)
        #expect(limits.claim(2, of: "q", at: now) == nil, "it waits for the answer")
        return limits
    }

    @Test func theLastCreditStarvesTheQueue() {
        var limits = claimed()
        _ = limits.accept(loan, of: "q", number: 1, sent: now, at: now)
        #expect([limits.useCredit("q"), limits.useCredit("q")] == [false, true])
        limits.noteStarving("q", hasReady: true)
        #expect(limits.shortage(of: "q") == .rate)
    }

    @Test func oldCreditsAreGivenBack() {
        var limits = claimed()
        _ = limits.accept(loan, of: "q", number: 1, sent: now, at: now)
        #expect(limits.dropOldCredits(at: now) == [])
        #expect(limits.dropOldCredits(at: now + Limits.creditLife) == ["q"])
        #expect(limits.claim(0, of: "q", at: now + Limits.creditLife)?.unused == 2)
    }

    @Test func aViewVoidsTheClaim() {
        var limits = claimed()
        _ = limits.voidCredits()
        _ = limits.accept(loan, of: "q", number: 1, sent: now, at: now)
        #expect(limits.lacksCredits("q"))
    }
}
