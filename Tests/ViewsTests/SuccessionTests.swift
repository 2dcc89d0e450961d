import ApusPrimitives
import Testing

@testable import ApusViews

/// Newcomers go on with the ledgers of those who have gone, when there are many of these.
@Suite struct SuccessionTests {
    /// Two of nodes that are gone, and that still have something.
    private static let left = [ledger(1, "a", "b", founder: "x"), ledger(2, "b", "a", term: 4, founder: "y")]
    private static let own = [ledger(3, "a", "b"), ledger(4, "b", "a")]

    private static func observed(_ alive: String, spare: Int = 1, _ knowledge: SuccessionSupport = .supported)
        -> Observations
    {
        var observed = observations(alive: alive)
        observed.spareLedgers = spare
        observed.successions = knowledge
        return observed
    }

    private static func plan(_ view: View, _ observed: Observations) throws -> View {
        let next = try #require(ViewPlanner.next(after: view, observed))
        try next.validate(after: view)
        return next
    }

    @Test func aNewcomerGetsTheOldestOnceItHasACopy() throws {
        let view = makeView("ab", voters: "ab", ledgers: Self.left + Self.own)
        let joined = try Self.plan(view, Self.observed("abc"))
        #expect(joined.ledgerSummary == "L1.1 a+b L2.4 b+a L3.1 a+b L4.1 b+a")
        #expect(joined.successions.map(\.ledger) == [LedgerID(1)])
        #expect(joined.successions.map(\.successor) == [member("c").replica])
        #expect(ViewPlanner.next(after: joined, Self.observed("abc")) == nil, "it waits for the copy")

        var polled = Self.observed("abc")
        polled.promotions = [
            LearnerPromotion(ledger: LedgerID(1), view: joined.number, term: Term(1), learner: member("c").replica)
        ]
        let listed = try Self.plan(joined, polled)
        #expect(listed.ledgerSummary == "L1.1 a+bc L2.4 b+a L3.1 a+b L4.1 b+a")
        let passedOn = try Self.plan(listed, Self.observed("abc"))
        #expect(passedOn.ledgerSummary == "L1.2 c+a L2.4 b+a L3.1 a+b L4.1 b+a")
        #expect(passedOn.ledgers[0].founder == member("c").replica && passedOn.nextLedger == view.nextLedger)
        #expect(passedOn.successions.isEmpty)
        let settled = ViewPlanner.next(after: passedOn, Self.observed("abc"))
        #expect(settled == nil || settled?.ledgers == passedOn.ledgers)
    }

    /// Two that serve each other's ledgers would wait for each other.
    @Test func whoServesALedgerOfAnotherGoesOnWithThat() throws {
        let view = makeView(
            "ab", voters: "ab", ledgers: [ledger(1, "a", "b", founder: "b"), ledger(2, "b", "a", founder: "a")])
        let next = try Self.plan(view, Self.observed("ab", spare: 0))
        #expect(next.ledgerSummary == "L1.2 a+b L2.2 b+a")
        #expect(next.ledgers.allSatisfy { $0.founder == $0.primary })
    }

    @Test func fewAreLeftAlone() throws {
        let view = makeView("ab", voters: "ab", ledgers: Self.left + Self.own)
        let next = try Self.plan(view, Self.observed("abc", spare: 2))
        #expect(next.ledgerSummary.hasSuffix("L5.1 c") && next.successions.isEmpty)
        let two = try Self.plan(view, Self.observed("abcd"))
        #expect(two.ledgerSummary.hasSuffix("L4.1 b+a L5.1 d"), "there is one for the first of two")
    }

    /// They would refuse that view, and any other that this node wants, for ever.
    @Test func votersOfAnEarlierVersionAreNotAsked() throws {
        let view = makeView("ab", voters: "ab", ledgers: Self.left + Self.own)
        let next = try Self.plan(view, Self.observed("abc", .unsupported))
        #expect(next.ledgerSummary.hasSuffix("L5.1 c"))
        let waiting = try Self.plan(view, Self.observed("abc", .unknown))
        #expect(waiting.ledgers.count == 4)
        let later = try Self.plan(waiting, Self.observed("abc", .unsupported))
        #expect(later.ledgerSummary.hasSuffix("L5.1 c"), "who waits gets one of its own, then")
    }

    @Test func whoWaitsInVainGetsAnother() throws {
        let view = makeView("ab", voters: "ab", ledgers: Self.left + Self.own)
        let joined = try Self.plan(view, Self.observed("abc"))
        // Its primary has found that nothing is left in it.
        var drained = Self.observed("abc")
        drained.drainedLedgers = [DrainedLedger(ledger: LedgerID(1), view: joined.number, term: Term(1))]
        #expect(try Self.plan(joined, drained).ledgerSummary == "L2.4 b+a L3.1 a+b L4.1 b+a L5.1 c")
        // Only a part of the copies is there: no view may be made of them by chance.
        var forced = view
        forced.ledgers[0].term = Term(Limits.forcedJump + 1)
        #expect(try Self.plan(forced, Self.observed("abc")).ledgerSummary.hasSuffix("L5.1 c"))
    }

    @Test func aFounderDoesNotChangeOtherwise() throws {
        let view = makeView("ab", voters: "ab", ledgers: Self.left + Self.own)
        func refuses(_ change: (inout View) -> Void) -> Bool {
            var next = view
            next.number += 1
            change(&next)
            return (try? next.validate(after: view)) == nil
        }
        #expect(refuses { $0.ledgers[0].founder = member("a").replica }, "in the same term")
        #expect(
            refuses {
                $0.ledgers[0].term = Term(2); $0.ledgers[0].founder = member("b").replica
            }, "to a backup")
        let taken = { (view: inout View) in
            view.ledgers[2] = ledger(3, "b", "a", term: 2)
        }
        #expect(refuses(taken), "of one that its founder served")
        #expect(!refuses { $0.ledgers[0] = ledger(1, "b", "a", term: 2) })
    }
}
