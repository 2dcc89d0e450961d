import ApusPrimitives
import Testing

@testable import ApusViews

@Suite struct PlacementTests {
    /// Returns nodes a, b, c and so on, with one character of `zones` and `machines` each. A dash is no zone.
    private static func makePlacement(zones: String, machines: String = "123456789", copies: Int = 2) -> Placement {
        var placement = Placement(locations: [:], ledgers: [], copies: copies)
        for (letter, (zone, machine)) in zip("abcdefghi", zip(zones, machines)) {
            let location = NodeLocation(zone: zone == "-" ? nil : String(zone), machine: String(machine))
            placement.locations[name(String(letter))] = location
        }
        return placement
    }

    /// The comparisons of `Placement`, computed from scratch.
    private static func potential(of placement: Placement) -> [Int] {
        let overlap = placement.ledgers.flatMap { ledger in
            ledger.replicas.map { placement.overlap(of: $0, with: ledger.replicas) }
        }.reduce(Overlap(), +)
        let zones = Dictionary(grouping: placement.locations) { $0.value.zone ?? $0.value.machine }.values
        // 2,520 is divisible by every zone size.
        let zoneSquares = zones.reduce(0) { sum, nodes in
            let homes = nodes.reduce(0) { $0 + placement.homes(on: $1.key) }
            return sum + homes * homes * 2520 / nodes.count
        }
        func squares(_ load: (NodeName) -> Int) -> Int { placement.locations.keys.map(load).reduce(0) { $0 + $1 * $1 } }
        return [
            overlap.zone, overlap.machine, squares(placement.homes), zoneSquares, squares(placement.owned),
            squares(placement.stored),
        ]
    }

    @discardableResult
    private static func converge(_ placement: inout Placement) throws -> [LedgerMove] {
        var moves: [LedgerMove] = []
        while let move = placement.nextMove() {
            let before = placement
            placement.apply(move)
            try #require(
                potential(of: placement).lexicographicallyPrecedes(potential(of: before)), "\(move) in \(before)")
            try #require(placement.ledgers.allSatisfy { Set($0.replicas).count == placement.copies })
            moves.append(move)
        }
        return moves
    }

    @Test func everyMoveIsAStrictImprovementAndZonesEndUpSeparated() throws {
        for seed in 0..<150 as Range<UInt64> {
            var random = SeededGenerator(seed: seed)
            let count = Int.random(in: 3...8, using: &random)
            func draw(from text: String) -> String {
                String((0..<count).compactMap { _ in text.randomElement(using: &random) })
            }
            let zones = draw(from: ["xyz", "xy", "xyz-", "-"][Int(seed % 4)])
            var placement = Self.makePlacement(zones: zones, machines: draw(from: "123456"), copies: 1 + Int(seed % 3))
            let names = placement.locations.keys.sorted()
            for index in 0..<2 * count {
                placement.addLedger(
                    owner: index < count ? names[index] : names[index % 2], isHome: index < count,
                    backlog: .random(in: 0...500, using: &random), using: &random)
            }
            let moves = try Self.converge(&placement)
            #expect(moves.count <= 3 * placement.ledgers.count, "seed \(seed)")
            #expect(placement.ledgers.prefix(count).map { $0.replicas[0] } == names, "a home keeps its owner")
            for ledger in placement.ledgers where !zones.contains("-") {
                let used = Set(ledger.replicas.map { placement.locations[$0]?.zone })
                #expect(used.count == min(placement.copies, Set(zones).count), "seed \(seed)")
            }
        }
    }

    /// Each rolling restart leaves one ledger per node behind, on arbitrary nodes.
    @Test(arguments: ["xxyyzz", "------", "xxxyyy", "xyz"])
    func backlogsOfRollingRestartsEndUpWithinOneAndAHalfTimesTheAverage(zones: String) throws {
        for seed in 0..<60 as Range<UInt64> {
            var random = SeededGenerator(seed: seed)
            var placement = Self.makePlacement(zones: zones, copies: 1 + Int(seed % 3))
            let names = placement.locations.keys.sorted()
            for owner in names { placement.addLedger(owner: owner, isHome: true, backlog: 0, using: &random) }
            for size in [200, 60].prefix(1 + Int(seed % 2)) {
                for _ in names {
                    placement.addLedger(
                        owner: names[.random(in: 0..<3, using: &random)], isHome: false,
                        backlog: size + .random(in: 0...40, using: &random), using: &random)
                }
            }
            try Self.converge(&placement)
            for loads in [names.map(placement.owned), names.map(placement.stored)] {
                #expect(2 * (loads.max() ?? 0) * names.count <= 3 * loads.reduce(0, +), "seed \(seed): \(loads)")
            }
            #expect(names.allSatisfy { placement.homes(on: $0) == placement.copies }, "seed \(seed)")
        }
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
                    zone == "?" ? .pending : zone == "!" ? .unsupported : .announced(zone == "-" ? nil : String(zone))
                return node
            })
    }

    /// Columns: the zones, where `?` is not announced yet and `!` is an older release, and the voters before and after.
    @Test(arguments: [
        ("xxyz", "abc", "acd"), ("xxyyzz", "abc", "abcde"), ("xxxyz", "abcde", "ade"), ("xxxyyz", "abcde", "abdef"),
        ("xxxyy", "abc", "abcde"), ("xxy-", "abc", "acd"), ("----", "bcd", "bcd"), ("xxxyyyzzz", "abcdefg", "abcdegh"),
        ("xx?yz", "ade", "ade"), ("xx!yz", "ade", "abcde"),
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

extension Placement {
    fileprivate func homes(on name: NodeName) -> Int { ledgers.count { $0.isHome && $0.replicas.contains(name) } }
    fileprivate func owned(by name: NodeName) -> Int {
        ledgers.reduce(0) { $0 + ($1.replicas[0] == name ? $1.backlog : 0) }
    }
    fileprivate func stored(on name: NodeName) -> Int {
        ledgers.reduce(0) { $0 + ($1.replicas.contains(name) ? $1.backlog : 0) }
    }

    fileprivate mutating func addLedger(
        owner: NodeName, isHome: Bool, backlog: Int, using random: inout SeededGenerator
    ) {
        let others = locations.keys.sorted().filter { $0 != owner }.shuffled(using: &random).prefix(copies - 1)
        ledgers.append(
            Ledger(
                id: LedgerID(UInt32(ledgers.count + 1)), replicas: [owner] + others, isHome: isHome, backlog: backlog))
    }

    fileprivate mutating func apply(_ move: LedgerMove) {
        let index = Int(move.ledger.rawValue) - 1
        let all = ledgers[index].replicas + (move.added.map { [$0] } ?? [])
        ledgers[index].replicas = [move.owner] + all.filter { $0 != move.owner && $0 != move.removed }
    }
}
