import ApusPrimitives
import Testing

@testable import ApusViews

@Suite struct PlacementTests {
    /// Returns nodes a, b, c and so on, with one character of `zones` and `machines` each. A dash is no zone.
    static func makePlacement(zones: String, machines: String = "123456789", copies: Int = 2) -> Placement {
        var placement = Placement(locations: [:], ledgers: [], copies: copies)
        for (letter, (zone, machine)) in zip("abcdefghi", zip(zones, machines)) {
            let location = NodeLocation(zone: zone == "-" ? nil : String(zone), machine: String(machine))
            placement.locations[name(String(letter))] = location
        }
        return placement
    }

    private static func makeLopsidedPlacement(backlog: Int) -> Placement {
        var placement = makePlacement(zones: "---")
        placement.ledgers = [1, 2].map {
            Placement.Ledger(id: LedgerID($0), replicas: [name("a"), name("c")], isHome: false, backlog: backlog)
        }
        return placement
    }

    @Test func aMoveThatCopiesNothingComesFirstUnlessItIsExcluded() {
        var placement = Self.makeLopsidedPlacement(backlog: 100)
        #expect(placement.nextMove() == LedgerMove(ledger: LedgerID(1), owner: name("c")))
        for index in 0..<2 { placement.ledgers[index].excluded = [name("c")] }
        #expect(placement.nextMove()?.added == name("b"))
    }

    @Test func smallBacklogsStayWhereTheyAre() {
        #expect(Self.makeLopsidedPlacement(backlog: Limits.toleratedBacklogGap / 2).nextMove() != nil)
        #expect(Self.makeLopsidedPlacement(backlog: Limits.toleratedBacklogGap / 2 - 1).nextMove() == nil)
    }

    @Test func backlogsCountOnlyAfterAChangeOfMembersAndUntilTheyAreBalanced() {
        var plan = RebalancePlan()
        plan.install(makeView("abc", voters: "abc", ledgers: []), at: .zero)
        #expect(!plan.isDue(at: .zero) && plan.isDue(at: .zero + Limits.rebalanceDelay))
        #expect(plan.nextMove(in: Self.makeLopsidedPlacement(backlog: 0)) == nil)
        #expect(!plan.isDue(at: .zero + .seconds(60)))
        var lopsided = Self.makeLopsidedPlacement(backlog: 100)
        plan.install(makeView("abc", voters: "abc", ledgers: [], number: 6), at: .zero)
        #expect(plan.nextMove(in: lopsided) == nil)

        plan.install(makeView("abcd", voters: "abc", ledgers: [], number: 7), at: .zero)
        for index in 0..<2 { lopsided.ledgers[index].excluded = [name("b"), name("c")] }
        #expect(plan.nextMove(in: lopsided) == nil)
        #expect(plan.isDue(at: .zero + .seconds(60)))
        #expect(plan.nextMove(in: Self.makeLopsidedPlacement(backlog: 100)) != nil)
    }

    private static func observe(zones: String) -> Observations {
        Observations(
            nodes: zip("abcdefghi", zones).map { letter, zone in
                var node = observedNode(member(String(letter)))
                node.zone =
                    zone == "?" ? .pending : .announced(zone == "-" ? nil : String(zone))
                return node
            })
    }

    /// Columns: the zones, where `?` is not announced yet, and the voters before and after.
    @Test(arguments: [
        ("xxyz", "abc", "acd"), ("xxyyzz", "abc", "abcde"), ("xxxyz", "abcde", "ade"), ("xxxyyz", "abcde", "abdef"),
        ("xxxyy", "abc", "abcde"), ("xxy-", "abc", "acd"), ("----", "bcd", "bcd"), ("xxxyyyzzz", "abcdefg", "abcdegh"),
        ("xx?yz", "ade", "ade"),
    ])
    func votersAreSpreadOverZones(zones: String, before: String, after: String) throws {
        let view = makeView(String("abcdefghi".prefix(zones.count)), voters: before, ledgers: [])
        let next = try #require(ViewPlanner.nextView(after: view, given: Self.observe(zones: zones)))
        #expect(next.voterSummary == after)
        #expect(ViewPlanner.nextView(after: next, given: Self.observe(zones: zones)) == nil)
    }

    @Test func zoneSurvivalNamesEachRisk() {
        let view = makeView("abcd", voters: "abc", ledgers: [ledger(1, "a", "b"), ledger(2, "c", "d")])
        func risks(_ zones: String) -> [String]? {
            let locations = Self.makePlacement(zones: zones).locations
            return ZoneSurvival(view) { locations[$0]?.zone }?.risks
        }
        #expect(risks("----") == nil && risks("xyzx") == [])
        #expect(risks("xyz-") == ["no zone is known for d; set --zone on every node"])
        #expect(
            risks("xxyz") == [
                "zone x has 2 of 3 voters, so the others have no majority",
                "tasks owned by a are stored only in zone x",
            ])
    }

    @Test func aHandoverDropsAReplicaOnlyIfEnoughRemain() throws {
        let view = makeView(
            "abc", voters: "abc",
            ledgers: [ledger(1, "a", "bc", founder: "x"), ledger(2, "a"), ledger(3, "b"), ledger(4, "c")])
        func plan(_ observed: Observations, owners: String) throws -> String? {
            var observed = observed
            observed.handovers = owners.map {
                LedgerHandover(
                    move: LedgerMove(ledger: LedgerID(1), owner: name(String($0)), removed: name("a")), term: Term(1))
            }
            let next = ViewPlanner.surveyedView(after: view, given: observed)
            try next?.validate(after: view)
            return next.map { $0.ledgerSummary.split(separator: " ").prefix(2).joined(separator: " ") }
        }
        #expect(try plan(observations(alive: "abc"), owners: "c") == "L1.2 c+b")
        #expect(try plan(observations(alive: "ac"), owners: "c") == "L1.2 c+ab")
        #expect(try plan(observations(alive: "ab"), owners: "c") == nil)
        #expect(try plan(observations(alive: "ab"), owners: "ca") == "L1.2 a+bc")
    }
}
