import ApusPrimitives
import Testing

@testable import ApusViews

/// Tests how the planner assigns key shards to ledgers and plans shard moves.
@Suite struct ShardPlanTests {
    static let threeNodeView = makeView(
        "abc", voters: "abc", ledgers: [ledger(1, "a", "b"), ledger(2, "b", "c"), ledger(3, "c", "a")])

    private func shardCounts(_ view: View) -> [Int] {
        view.ledgers.map { ledger in view.shards.count { $0 == ledger.id } }
    }

    private func movesByTarget(_ view: View) -> [LedgerID: Int] {
        Dictionary(view.moves.map { ($0.to, 1) }, uniquingKeysWith: +)
    }

    private func shippedReport(_ view: View, from ledger: UInt32, of number: UInt64? = nil) -> ShippedShards {
        ShippedShards(
            ledger: LedgerID(ledger), view: number ?? view.number, term: view.ledger(LedgerID(ledger))?.term ?? .first,
            moves: view.shardMoves(from: LedgerID(ledger)))
    }

    @Test func crashPlansShardMovesWithoutApplyingThem() throws {
        let next = try #require(
            ViewPlanner.surveyedView(
                after: Self.threeNodeView, given: observations(alive: "bc", observedNode(member("a"), .gone)))
        )
        #expect(next.shards == Self.threeNodeView.shards)
        #expect(next.moves.allSatisfy { next.shards[$0.shard.rawValue] == LedgerID(1) })
        #expect(next.moves.count == Self.threeNodeView.shards.count { $0 == LedgerID(1) })
        #expect(abs((movesByTarget(next)[LedgerID(2)] ?? 0) - (movesByTarget(next)[LedgerID(3)] ?? 0)) <= 4)
        try next.validate(after: Self.threeNodeView)
        #expect(ViewPlanner.surveyedView(after: next, given: observations(alive: "bc")) == nil, "the plan is unchanged")
    }

    @Test func shardsMoveOnlyAfterTheirPrimaryReportsThemShipped() throws {
        let first = try #require(
            ViewPlanner.surveyedView(
                after: Self.threeNodeView, given: observations(alive: "bc", observedNode(member("a"), .gone)))
        )
        var observed = observations(alive: "bc")
        for stale in [
            shippedReport(first, from: 1, of: first.number - 1), shippedReport(first, from: 2),
            ShippedShards(ledger: LedgerID(1), view: first.number, term: .first, moves: first.moves),
            ShippedShards(
                ledger: LedgerID(1), view: first.number, term: Term(2),
                moves: [ShardMove(shard: first.moves[0].shard, to: LedgerID(1))]),
        ] {
            observed.shippedShards = [stale]
            #expect(ViewPlanner.surveyedView(after: first, given: observed) == nil)
        }
        observed.shippedShards = [shippedReport(first, from: 1)]
        let second = try #require(ViewPlanner.surveyedView(after: first, given: observed))
        try second.validate(after: first)
        #expect(second.moves.isEmpty && !second.shards.contains(LedgerID(1)))
        #expect(shardCounts(second).max() == 256)
    }

    @Test func joiningNodeGetsAnEqualShareOfShards() throws {
        let joined = try #require(
            ViewPlanner.surveyedView(after: Self.threeNodeView, given: observations(alive: "abcd")))
        #expect(joined.shards == Self.threeNodeView.shards)
        #expect(movesByTarget(joined) == [LedgerID(4): 128])
        var observed = observations(alive: "abcd")
        observed.shippedShards = [
            shippedReport(joined, from: 1), shippedReport(joined, from: 2), shippedReport(joined, from: 3),
        ]
        let balanced = try #require(ViewPlanner.surveyedView(after: joined, given: observed))
        #expect(shardCounts(balanced) == [128, 128, 128, 128] && balanced.moves.isEmpty)
    }

    @Test func onlyTheNewestLedgerOfAMemberGetsShards() {
        let view = makeView(
            "ab", voters: "ab", ledgers: [ledger(1, "a", "b", term: 3), ledger(2, "b", "a"), ledger(3, "a", "b")])
        var next = view
        next.moves = ShardPlan(after: view, view, []).moves
        #expect(next.shardMoves(from: LedgerID(1)).count == view.shards(of: LedgerID(1)).count)
        #expect(movesByTarget(next) == [LedgerID(2): 84, LedgerID(3): 88])
    }

    @Test func ledgerThatOwnsShardsIsNotDeleted() throws {
        let view = makeView(
            "bc", voters: "bc", ledgers: [ledger(1, "b", "c", term: 2, founder: "a"), ledger(2, "b", "c")])
        var owning = view
        owning.shards = Array(repeating: LedgerID(1), count: Limits.keyShards)
        for (view, isDeleted) in [(view, true), (owning, false)] {
            var observed = observations(alive: "bc")
            observed.drainedLedgers = [DrainedLedger(ledger: LedgerID(1), view: view.number, term: Term(2))]
            let next = try #require(ViewPlanner.surveyedView(after: view, given: observed))
            #expect((next.ledger(LedgerID(1)) == nil) == isDeleted)
        }
    }

    @Test func viewWithAnUnplannedShardMoveIsRejected() {
        var next = Self.threeNodeView
        next.number += 1
        next.shards[0] = LedgerID(3)
        #expect(throws: ViewError.self) { try next.validate(after: Self.threeNodeView) }
        var planned = Self.threeNodeView
        planned.moves = [ShardMove(shard: KeyShard(rawValue: 0), to: LedgerID(3))]
        #expect(throws: Never.self) { try next.validate(after: planned) }
        planned.moves = [ShardMove(shard: KeyShard(rawValue: 0), to: LedgerID(1))]
        #expect(throws: ViewError.self) { try planned.validate() }
    }
}
