import ApusPrimitives

/// Finds the most useful single move, by the rules of `Placement`.
struct MoveSearch {
    /// What a move achieves, most urgent first.
    private enum Purpose: Comparable {
        case removeSurplus, separateZones, separateMachines, ownWithoutCopying, spreadHomes, own, store
    }

    private struct Load {
        var homes = 0
        var owned = 0
        var stored = 0
    }

    /// Moves with a lower rank come first. The numbers break ties between moves with the same purpose.
    private typealias Rank = (Purpose, Int, Int)

    private let placement: Placement
    private var loads: [NodeName: Load] = [:]  // Bound: at most one entry per member.
    private var total = Load()
    /// For each node, the number of nodes in its zone and the replicas of home ledgers that they hold.
    private var zones: [NodeName: (size: Int, homes: Int)] = [:]  // Bound: at most one entry per member.
    /// The nodes that are considered for a new replica, sorted by name.
    private var destinations: [NodeName] = []

    init(_ placement: Placement) {
        self.placement = placement
        for ledger in placement.ledgers {
            loads[ledger.replicas[0], default: Load()].owned += ledger.backlog
            total.owned += ledger.backlog
            for name in ledger.replicas {
                loads[name, default: Load()].homes += ledger.isHome ? 1 : 0
                loads[name, default: Load()].stored += ledger.backlog
                total.stored += ledger.backlog
            }
        }
        let groups = Dictionary(grouping: placement.locations.keys.indexSorted()) { name in
            placement.locations[name].map { $0.zone ?? $0.machine }
        }.values
        for names in groups {
            let homes = names.reduce(0) { $0 + load(of: $1).homes }
            for name in names { zones[name] = (names.count, homes) }
        }
        let measures: [(Load) -> Int] = [\.homes, \.owned, \.stored]
        destinations = Set(measures.flatMap { leastLoadedNodes(of: Array(groups), by: $0) }).indexSorted()
    }

    /// Takes the least loaded nodes from each zone in turn. Trying all nodes of a large cluster would block the event
    /// loop.
    private func leastLoadedNodes(of zones: [[NodeName]], by measure: (Load) -> Int) -> [NodeName] {
        var ranked: [(turn: Int, load: Int, name: NodeName)] = []
        for names in zones {
            let nodes: [(load: Int, name: NodeName)] = names.map { (measure(load(of: $0)), $0) }
            for (turn, node) in nodes.indexSorted(by: { $0 < $1 }).enumerated() {
                ranked.append((turn, node.load, node.name))
            }
        }
        ranked.sort { $0 < $1 }
        return ranked.prefix(Limits.moveDestinations).map(\.name)
    }

    private func load(of name: NodeName) -> Load { loads[name] ?? Load() }

    func bestMove() -> LedgerMove? {
        var best: (move: LedgerMove, rank: Rank)?
        for ledger in placement.ledgers {
            for move in possibleMoves(of: ledger) {
                guard let rank = rank(of: move, ledger), best.map({ rank < $0.rank }) ?? true else { continue }
                best = (move, rank)
            }
        }
        return best?.move
    }

    private func possibleMoves(of ledger: Placement.Ledger) -> [LedgerMove] {
        // The primary of a ledger that lacks a replica is repairing it.
        guard ledger.replicas.count >= min(placement.copies, placement.locations.count),
            ledger.replicas.allSatisfy({ placement.locations[$0] != nil })
        else { return [] }
        let (id, owner, secondaries) = (ledger.id, ledger.replicas[0], ledger.replicas.dropFirst())
        guard ledger.replicas.count <= placement.copies else {
            return secondaries.map { LedgerMove(ledger: id, owner: owner, removed: $0) }
        }
        let mayChangeOwner = !ledger.isHome && ledger.backlog > 0
        var moves = secondaries.filter { mayChangeOwner && !ledger.excluded.contains($0) }.map {
            LedgerMove(ledger: id, owner: $0)
        }
        guard ledger.replicas.count < Limits.replicas else { return moves }
        for added in destinations where !ledger.replicas.contains(added) && !ledger.excluded.contains(added) {
            for removed in ledger.replicas {
                if removed != owner {
                    moves.append(LedgerMove(ledger: id, owner: owner, added: added, removed: removed))
                }
                if mayChangeOwner { moves.append(LedgerMove(ledger: id, owner: added, added: added, removed: removed)) }
            }
        }
        return moves
    }

    /// Returns nil if the move is no improvement, or too small an improvement.
    private func rank(of move: LedgerMove, _ ledger: Placement.Ledger) -> Rank? {
        let owned = change(moving: ledger.backlog, from: ledger.replicas[0], to: move.owner, in: \.owned)
        guard let removed = move.removed else { return owned.isWorthwhile ? (.ownWithoutCopying, owned.cost, 0) : nil }
        let kept = ledger.replicas.filter { $0 != removed }
        let before = placement.overlap(of: removed, with: kept)
        guard let added = move.added else { return (.removeSurplus, -before.zone, -before.machine) }
        let after = placement.overlap(of: added, with: kept)
        guard after <= before else { return nil }
        let stored = change(moving: ledger.backlog, from: removed, to: added, in: \.stored)
        let keepsOwner = move.owner == ledger.replicas[0]
        let homes = ledger.isHome ? load(of: added).homes + 1 - load(of: removed).homes : 0
        if after < before, keepsOwner {
            return (after.zone < before.zone ? .separateZones : .separateMachines, homes, stored.cost)
        }
        if ledger.isHome {
            let zoneChange = changeOfZoneBalance(movingHomeReplicaFrom: removed, to: added)
            guard (homes, zoneChange) <= (0, 0) else { return nil }
            if (homes, zoneChange) < (0, 0) { return (.spreadHomes, homes, ledger.backlog) }
        }
        if owned.isWorthwhile { return (.own, owned.cost, stored.cost) }
        return owned.cost <= 0 && stored.isWorthwhile ? (.store, stored.cost, keepsOwner ? 0 : 1) : nil
    }

    /// Returns a negative number if the move spreads the replicas more evenly over the zones. Without this rule, a node
    /// could stay empty because the only replicas that others can spare belong to owners in its own zone.
    private func changeOfZoneBalance(movingHomeReplicaFrom source: NodeName, to destination: NodeName) -> Int {
        let names = [source, destination].map { name in placement.locations[name].map { $0.zone ?? $0.machine } }
        guard names[0] != names[1], let from = zones[source], let to = zones[destination] else { return 0 }
        return (2 * to.homes + 1) * from.size - (2 * from.homes - 1) * to.size
    }

    /// Returns half the change in the sum of the squared loads, and whether that alone justifies a move: the source is
    /// 20% above the average, and the higher of the two loads falls by at least 1% of the average.
    private func change(moving backlog: Int, from source: NodeName, to destination: NodeName, in measure: (Load) -> Int)
        -> (cost: Int, isWorthwhile: Bool)
    {
        guard source != destination else { return (0, false) }
        let (from, to) = (measure(load(of: source)), measure(load(of: destination)))
        let (sum, count) = (measure(total), placement.locations.count)
        let relief = min(backlog, from - to - backlog)
        return (
            backlog * (to + backlog - from),
            from - to >= Limits.toleratedBacklogGap && 5 * from * count > 6 * sum && 100 * relief * count >= sum
        )
    }
}

extension Limits {
    /// The number of nodes that the search for a move considers for each kind of load.
    static let moveDestinations = 16
    /// The difference between the backlogs of two nodes, in tasks, below which no ledger moves between them.
    static let toleratedBacklogGap = 10
}
