import ApusPrimitives
import Testing

@testable import ApusViews

/// Applies moves to random placements until none is left.
@Suite struct PlacementConvergenceTests {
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
            var placement = PlacementTests.makePlacement(
                zones: zones, machines: draw(from: "123456"), copies: 1 + Int(seed % 3))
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
            var placement = PlacementTests.makePlacement(zones: zones, copies: 1 + Int(seed % 3))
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
