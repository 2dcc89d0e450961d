import ApusPrimitives
import Testing

@testable import ApusViews

/// Tests that members without a home ledger take over existing ledgers.
@Suite struct SuccessionTests {
    /// Ledgers 1 and 2 have lost their founders, and ledger 1 has more key shards.
    private static var view: View {
        var view = makeView(
            "ab", voters: "ab",
            ledgers: [
                ledger(1, "a", "b", founder: "x"), ledger(2, "b", "a", term: 4, founder: "y"), ledger(3, "a", "b"),
                ledger(4, "b", "a"),
            ])
        view.shards[0] = LedgerID(1)
        return view
    }

    private static func planNextView(_ view: View, _ observed: Observations) throws -> View {
        let next = try #require(ViewPlanner.surveyedView(after: view, given: observed))
        try next.validate(after: view)
        return next
    }

    @Test func memberBecomesTheFounderOnceThePrimaryHandsTheLedgerOver() throws {
        let joined = try Self.planNextView(Self.view, observations(alive: "abc"))
        #expect(joined.ledgerSummary == "L1.1 a+b L2.4 b+a L3.1 a+b L4.1 b+a")
        #expect(joined.successions == [LedgerID(1): member("c").replica])

        var observed = observations(alive: "abc")
        observed.promotions = [
            LearnerPromotion(ledger: LedgerID(1), view: joined.number, term: Term(1), learner: member("c").replica)
        ]
        let listed = try Self.planNextView(joined, observed)
        #expect(
            ViewPlanner.surveyedView(after: listed, given: observations(alive: "abc")) == nil,
            "the primary steps down first")

        let move = LedgerMove(ledger: LedgerID(1), owner: member("c").id.name, removed: member("b").id.name)
        observed.handovers = [LedgerHandover(move: move, term: Term(1))]
        let passedOn = try Self.planNextView(listed, observed)
        #expect(passedOn.ledgerSummary == "L1.2 c+a L2.4 b+a L3.1 a+b L4.1 b+a")
        #expect(passedOn.homeLedgers[member("c").replica] == LedgerID(1) && passedOn.successions.isEmpty)
    }

    @Test(arguments: [Term(4), Term(Limits.forcedJump + 1)]) func memberGetsItsOwnLedgerBack(term: Term) throws {
        var view = Self.view
        view.ledgers[1].term = term
        let joined = try Self.planNextView(view, observations(alive: "abcy"))
        #expect(joined.successions == [LedgerID(1): member("c").replica, LedgerID(2): member("y").replica])
    }

    @Test func memberGetsANewLedgerOnlyIfNoneIsSpare() throws {
        #expect(
            try Self.planNextView(Self.view, observations(alive: "abcde")).ledgerSummary.hasSuffix("L4.1 b+a L5.1 e"))
        let joined = try Self.planNextView(Self.view, observations(alive: "abcd"))
        var drained = observations(alive: "abcd")
        drained.drainedLedgers = [DrainedLedger(ledger: LedgerID(2), view: joined.number, term: Term(4))]
        #expect(try Self.planNextView(joined, drained).ledgerSummary == "L1.1 a+b L3.1 a+b L4.1 b+a L5.1 d")
    }

    @Test func founderChangeOutsideASuccessionIsRejected() throws {
        let view = Self.view
        func isRejected(_ change: (inout View) -> Void) -> Bool {
            var next = view
            next.number += 1
            change(&next)
            return (try? next.validate(after: view)) == nil
        }
        #expect(isRejected { $0.ledgers[0].founder = member("a").replica }, "in the same term")
        #expect(isRejected { $0.ledgers[0] = ledger(1, "a", "b", term: 2, founder: "b") }, "to a secondary")
        #expect(isRejected { $0.ledgers[2] = ledger(3, "b", "a", term: 2) }, "of a ledger that its founder served")
        #expect(!isRejected { $0.ledgers[0] = ledger(1, "b", "a", term: 2) })
    }
}
