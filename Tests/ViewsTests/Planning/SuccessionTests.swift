import ApusPrimitives
import Testing

@testable import ApusViews

/// Tests that new members take over the ledgers of departed founders when there are too many such ledgers.
@Suite struct SuccessionTests {
    /// Two ledgers whose founders have left, and that are not drained yet.
    private static let abandonedLedgers = [
        ledger(1, "a", "b", founder: "x"), ledger(2, "b", "a", term: 4, founder: "y"),
    ]
    private static let founderLedgers = [ledger(3, "a", "b"), ledger(4, "b", "a")]

    private static func makeObservations(_ alive: String, spare: Int = 1, _ support: SuccessionSupport = .supported)
        -> Observations
    {
        var observed = observations(alive: alive)
        observed.spareLedgers = spare
        observed.successions = support
        return observed
    }

    private static func planNextView(_ view: View, _ observed: Observations) throws -> View {
        let next = try #require(ViewPlanner.surveyedView(after: view, given: observed))
        try next.validate(after: view)
        return next
    }

    @Test func newMemberTakesOverTheOldestAbandonedLedgerOnceItHasAReplica() throws {
        let view = makeView("ab", voters: "ab", ledgers: Self.abandonedLedgers + Self.founderLedgers)
        let joined = try Self.planNextView(view, Self.makeObservations("abc"))
        #expect(joined.ledgerSummary == "L1.1 a+b L2.4 b+a L3.1 a+b L4.1 b+a")
        #expect(joined.successions.map(\.ledger) == [LedgerID(1)])
        #expect(joined.successions.map(\.successor) == [member("c").replica])
        #expect(
            ViewPlanner.surveyedView(after: joined, given: Self.makeObservations("abc")) == nil,
            "the node waits for the replica")

        var withPromotion = Self.makeObservations("abc")
        withPromotion.promotions = [
            LearnerPromotion(ledger: LedgerID(1), view: joined.number, term: Term(1), learner: member("c").replica)
        ]
        let listed = try Self.planNextView(joined, withPromotion)
        #expect(listed.ledgerSummary == "L1.1 a+bc L2.4 b+a L3.1 a+b L4.1 b+a")
        let passedOn = try Self.planNextView(listed, Self.makeObservations("abc"))
        #expect(passedOn.ledgerSummary == "L1.2 c+a L2.4 b+a L3.1 a+b L4.1 b+a")
        #expect(passedOn.ledgers[0].founder == member("c").replica && passedOn.nextLedger == view.nextLedger)
        #expect(passedOn.successions.isEmpty)
        let settled = ViewPlanner.surveyedView(after: passedOn, given: Self.makeObservations("abc"))
        #expect(settled == nil || settled?.ledgers == passedOn.ledgers)
    }

    /// Otherwise, two nodes that serve each other's ledgers would wait for each other.
    @Test func primaryOfAnAbandonedLedgerBecomesItsFounder() throws {
        let view = makeView(
            "ab", voters: "ab", ledgers: [ledger(1, "a", "b", founder: "b"), ledger(2, "b", "a", founder: "a")])
        let next = try Self.planNextView(view, Self.makeObservations("ab", spare: 0))
        #expect(next.ledgerSummary == "L1.2 a+b L2.2 b+a")
        #expect(next.ledgers.allSatisfy { $0.founder == $0.primary })
    }

    @Test func abandonedLedgersWithinTheSpareLimitAreNotReused() throws {
        let view = makeView("ab", voters: "ab", ledgers: Self.abandonedLedgers + Self.founderLedgers)
        let next = try Self.planNextView(view, Self.makeObservations("abc", spare: 2))
        #expect(next.ledgerSummary.hasSuffix("L5.1 c") && next.successions.isEmpty)
        let two = try Self.planNextView(view, Self.makeObservations("abcd"))
        #expect(two.ledgerSummary.hasSuffix("L4.1 b+a L5.1 d"), "a spare ledger exists only for the first of two nodes")
    }

    /// Voters of an earlier release would reject that view, and every later view that this node proposes.
    @Test func successionIsNotProposedToVotersThatDoNotSupportIt() throws {
        let view = makeView("ab", voters: "ab", ledgers: Self.abandonedLedgers + Self.founderLedgers)
        let next = try Self.planNextView(view, Self.makeObservations("abc", .unsupported))
        #expect(next.ledgerSummary.hasSuffix("L5.1 c"))
        let waiting = try Self.planNextView(view, Self.makeObservations("abc", .unknown))
        #expect(waiting.ledgers.count == 4)
        let later = try Self.planNextView(waiting, Self.makeObservations("abc", .unsupported))
        #expect(later.ledgerSummary.hasSuffix("L5.1 c"), "the waiting node then gets its own ledger")
    }

    @Test func newMemberGetsANewLedgerIfSuccessionIsImpossible() throws {
        let view = makeView("ab", voters: "ab", ledgers: Self.abandonedLedgers + Self.founderLedgers)
        let joined = try Self.planNextView(view, Self.makeObservations("abc"))
        // The primary reports that the ledger is drained.
        var drained = Self.makeObservations("abc")
        drained.drainedLedgers = [DrainedLedger(ledger: LedgerID(1), view: joined.number, term: Term(1))]
        #expect(try Self.planNextView(joined, drained).ledgerSummary == "L2.4 b+a L3.1 a+b L4.1 b+a L5.1 c")
        // A ledger is not reused after a forced failover, because its founder may return with tasks that the ledger
        // lacks.
        var forced = view
        forced.ledgers[0].term = Term(Limits.forcedJump + 1)
        #expect(try Self.planNextView(forced, Self.makeObservations("abc")).ledgerSummary.hasSuffix("L5.1 c"))
    }

    @Test func founderChangeOutsideASuccessionIsRejected() throws {
        let view = makeView("ab", voters: "ab", ledgers: Self.abandonedLedgers + Self.founderLedgers)
        func isRejected(_ change: (inout View) -> Void) -> Bool {
            var next = view
            next.number += 1
            change(&next)
            return (try? next.validate(after: view)) == nil
        }
        #expect(isRejected { $0.ledgers[0].founder = member("a").replica }, "in the same term")
        #expect(
            isRejected {
                $0.ledgers[0].term = Term(2); $0.ledgers[0].founder = member("b").replica
            }, "to a secondary")
        let taken = { (view: inout View) in
            view.ledgers[2] = ledger(3, "b", "a", term: 2)
        }
        #expect(isRejected(taken), "succession to a ledger that its founder served")
        #expect(!isRejected { $0.ledgers[0] = ledger(1, "b", "a", term: 2) })
    }
}
