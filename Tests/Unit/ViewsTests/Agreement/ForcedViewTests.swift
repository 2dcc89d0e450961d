import ApusPrimitives
import ApusViews
import Testing

/// Tests planning and reporting views that are decided without a majority. The members and voters are a, b and c.
@Suite struct ForcedViewTests {
    static let view = makeView(
        "abc", voters: "abc",
        ledgers: [ledger(1, "a", "b", term: 4), ledger(2, "b", "c"), ledger(3, "c", "b"), ledger(4, "a", "c")])

    static func goneNode(_ letter: String, proven: Bool = true) -> ObservedNode {
        var node = observedNode(member(letter), .gone)
        node.isExitProven = proven
        return node
    }

    @Test func operatorRecoveryMarksLedgersWithoutALiveReplicaAsLost() throws {
        // Node b is only suspected, but still counts as missing.
        let observed = observations(alive: "a", observedNode(member("b"), .suspect))
        let forced = try #require(ViewPlanner.recoveryView(after: Self.view, given: observed, randomSalt: 0))
        #expect(forced.ledgerSummary == "L1.1000004 a L4.1000001 a")
        #expect(forced.losses.map(\.ledger) == [LedgerID(2), LedgerID(3)])
        #expect(forced.losses.allSatisfy { $0.view == forced.number })
        #expect(forced.memberSummary == "a" && forced.shards.allSatisfy { [LedgerID(1), LedgerID(4)].contains($0) })
        try forced.validate(after: Self.view)
        #expect(ViewPlanner.surveyedView(after: forced, given: observed) == nil)
    }

    /// A new ledger may restart a task that a lost ledger had started, and the new attempt must have the greater
    /// fencing token.
    @Test func ledgerCreatedAfterRecoveryStartsAtTheViewNumberAsItsTerm() throws {
        var view = try #require(
            ViewPlanner.recoveryView(after: Self.view, given: observations(alive: "a"), randomSalt: 0))
        for _ in 0..<3 where !view.ledgers.contains(where: { $0.founder == member("c").replica }) {
            view = try #require(ViewPlanner.surveyedView(after: view, given: observations(alive: "ac")))
        }
        let new = try #require(view.ledgers.first { $0.founder == member("c").replica })
        #expect(new.term == Term(view.number))
    }

    @Test func recoveryPromotesTheRestartedReplicaWithTheLongestLog() throws {
        var observed = Observations(nodes: [
            observedNode(member("b", generation: 2)), observedNode(member("c", generation: 2)),
        ])
        observed.positions = [
            ReplicaPosition(ledger: LedgerID(2), replica: member("c").replica, term: Term(1), sequence: 9),
            ReplicaPosition(ledger: LedgerID(2), replica: member("b").replica, term: Term(1), sequence: 8),
        ]
        let forced = try #require(ViewPlanner.recoveryView(after: Self.view, given: observed, randomSalt: 0))
        let primaries = forced.ledgers.map { "\($0.id) \($0.primary.name)" }
        #expect(primaries.prefix(2) == ["L1 b", "L2 c"])
        let wanted = ViewPlanner.replicasToQuery(after: Self.view, given: observed, isForced: true)
        #expect(Set(wanted.map(\.ledger)) == Set(Self.view.ledgers.map(\.id)))
        try forced.validate(after: Self.view)
    }

    @Test func primaryThatKeptRunningKeepsItsLedgerInRecovery() throws {
        var observed = observations(alive: "ab")
        observed.positions = [
            ReplicaPosition(ledger: LedgerID(1), replica: member("b").replica, term: Term(9), sequence: 9)
        ]
        let forced = try #require(ViewPlanner.recoveryView(after: Self.view, given: observed, randomSalt: 0))
        #expect(forced.ledgers[0].primary == member("a").replica && forced.ledgers[0].term == Term(1_000_004))
    }

    @Test func forcedViewNumberDependsOnTheSalt() throws {
        let observed = observations(alive: "a")
        let numbers = try [0, 1, 499_999, 500_000].map {
            try #require(ViewPlanner.recoveryView(after: Self.view, given: observed, randomSalt: $0)).number
        }
        #expect(numbers == [1_000_005, 1_000_006, 1_500_004, 1_000_005])
    }

    static let illegal: [(String, @Sendable (inout View) -> Void)] = [
        ("a jump that is too short", { $0.number = 1_000_004 }),
        ("a jump that is too long", { $0.number += 1_000_000 }),
        ("a term that does not jump", { $0.ledgers[0].term = Term(5) }),
        ("a term that jumps further", { $0.ledgers[0].term = Term(1_000_005) }),
        ("a new ledger with an ID that other nodes may have used", { view in view.ledgers.append(ledger(100, "a")) }),
        ("no gap in the ledger IDs", { $0.nextLedger = LedgerID(1028) }),
        ("a replica that was not listed", { $0.ledgers[1].secondaries = [member("b").replica] }),
    ]

    @Test(arguments: illegal.indices) func invalidForcedViewIsRejected(index: Int) throws {
        var view = try #require(
            ViewPlanner.recoveryView(after: Self.view, given: observations(alive: "ac"), randomSalt: 0))
        view.members.append(member("d"))
        try view.validate(after: Self.view)
        Self.illegal[index].1(&view)
        if index == 6 { view.ledgers[1].secondaries = [member("d").replica] }
        #expect(throws: ViewError.self, "\(Self.illegal[index].0)") { try view.validate(after: Self.view) }
    }

    @Test func provenExitsAreRecordedWithoutTriggeringAnotherView() throws {
        let observed = observations(alive: "ab", Self.goneNode("c"))
        let next = try #require(ViewPlanner.surveyedView(after: Self.view, given: observed))
        #expect(next.exits == [member("c").id])
        try next.validate(after: Self.view)
        #expect(ViewPlanner.surveyedView(after: next, given: observed) == nil)
        let unproven = observations(alive: "ab", Self.goneNode("c", proven: false))
        #expect(try #require(ViewPlanner.surveyedView(after: Self.view, given: unproven)).exits.isEmpty)
        #expect(ViewPlanner.surveyedView(after: next, given: unproven) == nil, "the recorded exit is kept")
        // The exit of another generation proves nothing about the listed member.
        var other = observedNode(member("c", generation: 2), .gone)
        other.isExitProven = true
        let later = Observations(nodes: [observedNode(member("a")), observedNode(member("b")), other])
        #expect(try #require(ViewPlanner.surveyedView(after: Self.view, given: later)).exits.isEmpty)
    }

    @Test func twoVoterViewKeepsItsTieMarkerUntilTheMarkerIsLost() throws {
        let two = makeView("ab", voters: "ab", ledgers: [ledger(1, "a"), ledger(2, "b")])
        var observed = observations(alive: "ab")
        #expect(ViewPlanner.surveyedView(after: two, given: observed) == nil)
        observed.tieMarker = 7
        let marked = try #require(ViewPlanner.surveyedView(after: two, given: observed))
        #expect(marked.tieMarker == 7)
        observed.tieMarker = 8
        #expect(ViewPlanner.surveyedView(after: marked, given: observed) == nil, "the existing marker is sufficient")
        observed.isTieMarkerLost = true
        #expect(try #require(ViewPlanner.surveyedView(after: marked, given: observed)).tieMarker == 8)
        observed.tieMarker = nil
        let bare = try #require(ViewPlanner.surveyedView(after: marked, given: observed))
        #expect(bare.tieMarker == nil)
        #expect(ViewPlanner.surveyedView(after: bare, given: observed) == nil)
        observed = observations(alive: "abc")
        observed.tieMarker = 8
        #expect(
            try #require(ViewPlanner.surveyedView(after: marked, given: observed)).tieMarker == nil,
            "three voters need no tiebreaker")
        for view in [marked, bare] { try view.validate() }
    }

    @Test func recoveryReportListsMissingVotersAndLostLedgers() {
        let wiped = observedNode(member("b", generation: 2, disk: 1, store: 2))
        let report = RecoveryPreview(Self.view, observations(alive: "a", wiped, observedNode(member("c"), .suspect)))
        #expect(report.viewNumber == 5 && report.voters == 3 && report.majority == 2 && report.livingVoters == 1)
        #expect(report.missingVoters.map(\.name) == [name("b"), name("c")])
        #expect(report.missingVoters.map(\.hasOtherDisk) == [true, false])
        #expect(report.lostLedgers.map(\.id) == [LedgerID(2), LedgerID(3)])
        #expect(report.lostLedgers.map(\.founder) == [name("b"), name("c")])
        #expect(report.keptLedgers.map(\.id) == [LedgerID(1), LedgerID(4)])
        #expect(report.keptLedgers.allSatisfy { $0.living == [name("a")] } && report.isNeeded)
        #expect(!RecoveryPreview(Self.view, observations(alive: "ac")).isNeeded)
    }
}
