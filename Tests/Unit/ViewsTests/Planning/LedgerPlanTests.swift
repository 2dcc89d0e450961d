import ApusPrimitives
import ApusViews
import Testing

/// Table-driven tests of how the planner assigns ledgers. The members are a to d, the voters are b to d, and ledgers
/// have two replicas.
@Suite struct LedgerPlanTests {
    struct Case: CustomTestStringConvertible {
        let title: String
        var before: [LedgerAssignment]
        var observed: Observations
        /// The expected `ledgerSummary`. Nil if no new view is expected.
        var expected: String?
        var testDescription: String { title }
    }

    static let (a, b, c, d) = (member("a"), member("b"), member("c"), member("d"))
    static let defaultLedgers = [ledger(1, "a", "b"), ledger(2, "b", "c"), ledger(3, "c", "d"), ledger(4, "d", "a")]

    static func promotion(
        _ letter: String, ledger: UInt32 = 1, view: UInt64 = 5, term: UInt64 = 1, store: UInt64? = nil
    )
        -> LearnerPromotion
    {
        LearnerPromotion(
            ledger: LedgerID(ledger), view: view, term: Term(term), learner: member(letter, store: store).replica)
    }

    static func modifying(_ observed: Observations, _ change: (inout Observations) -> Void) -> Observations {
        var observed = observed
        change(&observed)
        return observed
    }

    static let failoverCases: [Case] = [
        Case(
            title: "a secondary replaces a dead primary", before: defaultLedgers,
            observed: observations(alive: "bcd", observedNode(a, .gone)), expected: "L1.2 b L2.1 b+c L3.1 c+d L4.1 d"),
        Case(
            title: "a suspect keeps its ledger", before: defaultLedgers,
            observed: observations(alive: "bcd", observedNode(a, .suspect)),
            expected: nil),
        Case(
            title: "a suspect is not made primary", before: defaultLedgers,
            observed: observations(alive: "cd", observedNode(a, .gone), observedNode(b, .suspect)),
            expected: "L1.1 a+b L2.1 b+c L3.1 c+d L4.1 d"),
        Case(
            title: "a restarted primary gets a higher term", before: [ledger(1, "a")] + defaultLedgers.dropFirst(),
            observed: observations(alive: "bcd", observedNode(member("a", generation: 2))),
            expected: "L1.2 a L2.1 b+c L3.1 c+d L4.1 d+a"),
        Case(
            title: "with equal logs, the node with the fewest ledgers wins",
            before: [ledger(1, "a", "bc"), ledger(2, "b", term: 4)],
            observed: observations(alive: "bcd", observedNode(a, .gone)), expected: "L1.2 c+b L2.4 b L3.1 d"),
        Case(
            title: "the longest log wins", before: [ledger(1, "a", "bc"), ledger(2, "b", term: 4)],
            observed: modifying(observations(alive: "bcd", observedNode(a, .gone))) {
                $0.positions = [
                    ReplicaPosition(ledger: LedgerID(1), replica: c.replica, term: Term(1), sequence: 9),
                    ReplicaPosition(ledger: LedgerID(1), replica: b.replica, term: Term(2), sequence: 1),
                ]
            }, expected: "L1.2 b+c L2.4 b L3.1 d"),
        Case(
            title: "a draining node hands over and keeps its replica until it is replaced", before: defaultLedgers,
            observed: observations(alive: "bcd", observedNode(a, draining: true)),
            expected: "L1.2 b+a L2.1 b+c L3.1 c+d L4.1 d+a"),
        Case(
            title: "a draining node without another replica waits",
            before: [ledger(1, "a")] + defaultLedgers.dropFirst(),
            observed: observations(alive: "bcd", observedNode(a, draining: true)),
            expected: "L1.1 a L2.1 b+c L3.1 c+d L4.1 d+a"),
        Case(
            title: "no handover to a draining or unreachable node", before: defaultLedgers,
            observed: modifying(
                observations(alive: "cd", observedNode(a, draining: true), observedNode(b, draining: true))
            ) {
                $0.unreachableSecondaries = [
                    UnreachableSecondary(ledger: LedgerID(2), view: 5, term: Term(1), secondary: c.replica)
                ]
            }, expected: "L1.1 a+b L2.1 b L3.1 c+d L4.1 d+a"),
        Case(
            title: "a primary with an unreadable replica hands over", before: defaultLedgers,
            observed: modifying(observations(alive: "abcd")) {
                $0.unreachableSecondaries = [
                    UnreachableSecondary(ledger: LedgerID(1), view: 5, term: Term(1), secondary: a.replica)
                ]
            }, expected: "L1.2 b L2.1 b+c L3.1 c+d L4.1 d+a"),
        Case(
            title: "a primary with an unreadable replica stays if there is no other replica", before: defaultLedgers,
            observed: modifying(observations(alive: "acd", observedNode(b, .suspect))) {
                $0.unreachableSecondaries = [
                    UnreachableSecondary(ledger: LedgerID(1), view: 5, term: Term(1), secondary: a.replica)
                ]
            }, expected: nil),
        Case(
            title: "a draining node takes over if no other node can", before: defaultLedgers,
            observed: observations(alive: "cd", observedNode(a, .gone), observedNode(b, draining: true)),
            expected: "L1.2 b L2.2 c+b L3.1 c+d L4.1 d"),
        Case(
            title: "unavailable while a store may return", before: [ledger(1, "a", "b")],
            observed: observations(
                alive: "cd", observedNode(a, .gone), observedNode(member("b", generation: 2, store: 9))),
            expected: "L1.1 a+b L2.1 b L3.1 c L4.1 d"),
        Case(
            title: "lost when all its stores are lost", before: [ledger(1, "a", "b"), ledger(2, "c")],
            observed: observations(
                alive: "cd", observedNode(member("a", generation: 2, store: 8)),
                observedNode(member("b", generation: 2, store: 9))),
            expected: "L2.1 c L3.1 a L4.1 b L5.1 d"),
    ]

    static let secondaryCases: [Case] = [
        Case(
            title: "a learner is added on request", before: [ledger(1, "a")] + defaultLedgers.dropFirst(),
            observed: modifying(observations(alive: "abcd")) { $0.promotions = [promotion("c")] },
            expected: "L1.1 a+c L2.1 b+c L3.1 c+d L4.1 d+a"),
        Case(
            title: "a request for another view is ignored", before: defaultLedgers,
            observed: modifying(observations(alive: "abcd")) {
                $0.promotions = [promotion("c", view: 4), promotion("c", view: 6)]
            },
            expected: nil),
        Case(
            title: "a request from another term is ignored", before: defaultLedgers,
            observed: modifying(observations(alive: "abcd")) { $0.promotions = [promotion("c", term: 2)] },
            expected: nil),
        Case(
            title: "a request does not outlive its primary", before: defaultLedgers,
            observed: modifying(observations(alive: "bcd", observedNode(a, .gone))) {
                $0.promotions = [promotion("c")]
            },
            expected: "L1.2 b L2.1 b+c L3.1 c+d L4.1 d"),
        Case(
            title: "the plan waits for a suspect learner", before: defaultLedgers,
            observed: modifying(observations(alive: "abd", observedNode(c, .suspect))) {
                $0.promotions = [promotion("c")]
            }, expected: nil),
        Case(
            title: "a learner with a different store causes a no-op view", before: defaultLedgers,
            observed: modifying(observations(alive: "abcd")) { $0.promotions = [promotion("c", store: 5)] },
            expected: "L1.1 a+b L2.1 b+c L3.1 c+d L4.1 d+a"),
        Case(
            title: "a failed learner causes a no-op view", before: defaultLedgers,
            observed: modifying(observations(alive: "abcd")) {
                $0.promotions = [promotion("c")]; $0.failedPromotions = [promotion("c")]
            },
            expected: "L1.1 a+b L2.1 b+c L3.1 c+d L4.1 d+a"),
        Case(
            title: "an old failure changes nothing", before: defaultLedgers,
            observed: modifying(observations(alive: "abcd")) { $0.failedPromotions = [promotion("c", view: 4)] },
            expected: nil),
        Case(
            title: "a dead secondary leaves", before: defaultLedgers,
            observed: observations(alive: "acd", observedNode(b, .gone)),
            expected: "L1.1 a L2.2 c L3.1 c+d L4.1 d+a"),
        Case(
            title: "a restarted secondary with its store stays", before: defaultLedgers,
            observed: observations(alive: "acd", observedNode(member("b", generation: 2))),
            expected: "L1.1 a+b L2.2 b+c L3.1 c+d L4.1 d+a"),
        Case(
            title: "an unreachable secondary leaves", before: defaultLedgers,
            observed: modifying(observations(alive: "abcd")) {
                $0.unreachableSecondaries = [
                    UnreachableSecondary(ledger: LedgerID(1), view: 5, term: Term(1), secondary: b.replica),
                    UnreachableSecondary(ledger: LedgerID(2), view: 4, term: Term(1), secondary: c.replica),
                ]
            }, expected: "L1.1 a L2.1 b+c L3.1 c+d L4.1 d+a"),
        Case(
            title: "a draining secondary leaves once its successor is added", before: defaultLedgers,
            observed: modifying(observations(alive: "acd", observedNode(b, draining: true))) {
                $0.promotions = [promotion("c")]
            },
            expected: "L1.1 a+c L2.2 c+b L3.1 c+d L4.1 d+a"),
    ]

    @Test(arguments: failoverCases + secondaryCases) func plannerAssignsLedgersAccordingToObservations(example: Case)
        throws
    {
        let view = makeView("abcd", voters: "bcd", ledgers: example.before)
        let next = ViewPlanner.surveyedView(after: view, given: example.observed)
        #expect(next?.ledgerSummary == example.expected)
        try next?.validate(after: view)
        // Planning again from the same observations must produce no further view.
        if let next { #expect(ViewPlanner.surveyedView(after: next, given: example.observed) == nil) }
    }

    @Test func lostLedgerIsRecordedAndItsShardsAreReassigned() throws {
        var view = makeView("abc", voters: "abc", ledgers: [ledger(1, "a"), ledger(2, "b"), ledger(3, "c")])
        view.losses = (0..<16).map { LedgerLoss(ledger: LedgerID($0), primary: name("z"), view: 2) }
        let observed = observations(alive: "bc", observedNode(member("a", generation: 2, store: 9)))
        let next = try #require(ViewPlanner.surveyedView(after: view, given: observed))
        #expect(next.ledgerSummary == "L2.1 b L3.1 c L4.1 a")
        #expect(next.losses.count == Limits.lostLedgers)
        #expect(next.losses.last == LedgerLoss(ledger: LedgerID(1), primary: name("a"), view: 6))
        #expect([2, 3, 4].map { id in next.shards.count { $0 == LedgerID(id) } } == [172, 170, 170])
        try next.validate(after: view)
    }

    @Test func drainedLedgerOfALostFounderIsDeleted() throws {
        let orphan = ledger(1, "a", "b", term: 3, founder: "z")
        let view = makeView("ab", voters: "ab", ledgers: [orphan, ledger(2, "a"), ledger(3, "b")])
        var observed = observations(alive: "ab")
        let reports: [(UInt32, UInt64, UInt64, Bool)] = [
            (1, 5, 3, true), (1, 4, 3, false), (1, 5, 2, false), (2, 5, 1, false), (9, 5, 1, false),
        ]
        for (id, number, term, isDeleted) in reports {
            observed.drainedLedgers = [DrainedLedger(ledger: LedgerID(id), view: number, term: Term(term))]
            let next = ViewPlanner.surveyedView(after: view, given: observed)
            #expect((next != nil) == isDeleted, "L\(id).\(term) in view \(number)")
            #expect(next?.shards.count { $0 == LedgerID(2) } == (isDeleted ? 256 : nil))
            try next?.validate(after: view)
        }
    }

    /// Node a was falsely suspected and lost its ledger in a failover. It has now returned with the same store.
    @Test func returningMemberAwaitsItsOldLedger() {
        let view = makeView("ab", voters: "ab", ledgers: [ledger(1, "b", term: 2, founder: "a"), ledger(2, "b")])
        #expect(view.successions == [LedgerID(1): Self.a.replica])
        #expect(ViewPlanner.surveyedView(after: view, given: observations(alive: "ab")) == nil, "it gets no new ledger")
    }

    @Test func lastLedgerIsNeverDeleted() {
        let view = makeView("a", voters: "a", ledgers: [ledger(1, "a", founder: "z")])
        var draining = Observations(nodes: [observedNode(Self.a, draining: true)])
        draining.drainedLedgers = [DrainedLedger(ledger: LedgerID(1), view: 5, term: .first)]
        let next = ViewPlanner.surveyedView(after: view, given: draining)
        #expect(next?.ledgers == view.ledgers && next?.members.first?.isDraining == true)
    }

    @Test func drainingMemberGetsNoLedger() throws {
        let view = makeView("a", voters: "a", ledgers: [ledger(1, "a")])
        let next = try #require(
            ViewPlanner.surveyedView(after: view, given: observations(alive: "a", observedNode(Self.b, draining: true)))
        )
        #expect(next.ledgerSummary == "L1.1 a" && next.memberSummary == "ab")
    }
}
