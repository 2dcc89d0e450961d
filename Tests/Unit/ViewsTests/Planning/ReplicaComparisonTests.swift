import ApusPrimitives
import ApusViews
import Testing

/// Tests that a replica that may have lost data never replaces one that has not been heard from. The ledger is on a and
/// b, and the other members have ledgers of their own.
@Suite struct ReplicaComparisonTests {
    private static let view = makeView(
        "abcde", voters: "cde", ledgers: [ledger(1, "a", "b"), ledger(2, "c"), ledger(3, "d"), ledger(4, "e")])
    private static let (a, b) = (member("a", generation: 2), member("b", generation: 2))

    /// Returns the next view, and checks that it is valid.
    private static func plan(
        after view: View = view, _ nodes: [ObservedNode], _ logs: [String: UInt64], verified: String = ""
    ) throws -> View? {
        var observed = observations(alive: "cde")
        observed.nodes += nodes
        observed.positions = logs.map { letter, length in
            ReplicaPosition(
                ledger: LedgerID(1), replica: member(letter).replica, term: Term(1), sequence: length,
                isVerified: verified.contains(letter))
        }
        let next = ViewPlanner.nextView(after: view, given: observed)
        try next?.validate(after: view)
        return next
    }

    @Test(arguments: [("a", "b"), ("b", "a")])
    func restartedReplicaWaitsForTheAbsentOneAndTheLongerLogWins(first: String, second: String) throws {
        let returned = observedNode(member(first, generation: 2))
        let waiting = try #require(try Self.plan([returned, observedNode(member(second), .gone)], [first: 11]))
        #expect(!waiting.isAvailable(waiting.ledgers[0]))
        #expect(Set(waiting.ledgers[0].replicas) == Set(Self.view.ledgers[0].replicas))
        #expect(
            RecoveryPreview(waiting, observations(alive: "cde", returned)).waitingLedgers.map(\.id) == [LedgerID(1)])

        let both = [returned, observedNode(member(second, generation: 2))]
        for (length, winner) in [(10, first), (50, second)] {
            let next = try #require(try Self.plan(after: waiting, both, [first: 11, second: UInt64(length)]))
            #expect(next.isAvailable(next.ledgers[0]) && next.ledgers[0].primary.name == name(winner))
        }
    }

    @Test func silenceIsNotTakenForAnEmptyLog() throws {
        #expect(try Self.plan([observedNode(Self.a), observedNode(Self.b)], ["a": 11]) == nil)
    }

    @Test func replicaThatNeverReportsIsRemovedAndAwaited() throws {
        var observed = observations(alive: "cde", observedNode(Self.a), observedNode(Self.b))
        observed.positions = [
            ReplicaPosition(ledger: LedgerID(1), replica: Self.a.replica, term: Term(1), sequence: 9, isVerified: false)
        ]
        observed.silent = [Self.b.id]
        let next = try #require(ViewPlanner.nextView(after: Self.view, given: observed))
        #expect(next.memberSummary == "acde" && !next.isAvailable(next.ledgers[0]))
        #expect(ViewPlanner.nextView(after: next, given: observed) == nil)
    }

    @Test func longerLogWinsOverAReplicaThatClaimsToBeVerified() throws {
        let next = try Self.plan([observedNode(Self.a), observedNode(Self.b)], ["a": 100, "b": 60], verified: "b")
        #expect(next?.ledgerSummary.hasPrefix("L1.2 a+b ") == true)
    }

    @Test func verifiedReplicaTakesOverWithoutWaiting() throws {
        let next = try Self.plan([observedNode(member("a"), .gone), observedNode(Self.b)], ["b": 3], verified: "b")
        #expect(next?.ledgerSummary.hasPrefix("L1.2 b L2") == true)
    }

    @Test func absentSecondaryStaysListedUntilThePrimaryHasAnswered() throws {
        let nodes = [observedNode(member("a")), observedNode(member("b"), .gone)]
        #expect(try Self.plan(nodes, [:])?.ledgerSummary.hasPrefix("L1.1 a+b ") == true)
        #expect(try Self.plan(nodes, ["a": 3], verified: "a")?.ledgerSummary.hasPrefix("L1.1 a L2") == true)
    }

    @Test func ledgerWhoseJournalsWereAllSetAsideIsLostOnlyByAnOperator() throws {
        let repaired = ["a", "b"].map { letter in
            observedNode(
                member(letter, generation: 2, store: member(letter).profile.store.replacementAfterDamage.rawValue))
        }
        let next = try #require(try Self.plan(repaired, [:]))
        #expect(next.losses.isEmpty && !next.isAvailable(next.ledgers[0]))
        let observed = observations(alive: "cde", repaired[0], repaired[1])
        let recovered = ViewPlanner.recoveryView(after: next, given: observed, randomSalt: 0)
        #expect(recovered?.losses.map(\.ledger) == [LedgerID(1)])
    }

    @Test func positionsAreQueriedOnlyForLedgersWhoseReplicasChange() {
        let wanted = ViewPlanner.replicasToQuery(
            after: Self.view, given: observations(alive: "bcde", observedNode(member("a"), .gone)))
        #expect(wanted.map(\.ledger) == [LedgerID(1)] && wanted.map(\.replica) == [Self.b.replica])
        #expect(ViewPlanner.replicasToQuery(after: Self.view, given: observations(alive: "abcde")).isEmpty)
    }
}
