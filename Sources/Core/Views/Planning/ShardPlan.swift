import ApusPrimitives

/// Plans the ledger of each key shard in the next view, and the shard moves that follow that view.
///
/// - A shard moves only after its ledger's primary has reported a complete handover for the current view
///   (`ShippedShards`). A shard therefore never leaves a ledger that still accepts its keys.
/// - The shards of a ledger that is no longer listed are reassigned immediately, because their keys were lost with the
///   ledger.
/// - A member that is in service has a **home**: the newest ledger of which it is both founder and primary. Homes get
///   equal shares. Moves are planned for surplus shards, and for the shards of all other ledgers. If there is no home,
///   no shard moves.
/// - Older ledgers that have returned to their founder get no shards, or a restart would move shards between dozens of them.
///
/// The two kinds of shards are spread separately but alike, so twins that are in one ledger get the same moves.
///
/// The planned moves depend only on the view, so they stay the same until the view changes.
struct ShardPlan {
    private(set) var shards: [LedgerID]
    private(set) var moves: [ShardMove] = []

    /// Plans the shards of the view that follows `view`.
    ///
    /// - Parameter next: The next view with its final members and ledgers. Its shards are ignored.
    init(after view: View, _ next: View, _ shipped: [ShippedShards]) {
        shards = view.shards
        guard !next.ledgers.isEmpty else {
            shards = Array(repeating: LedgerID(0), count: Limits.keyShards)
            return
        }
        let listed = Set(next.ledgers.map(\.id))
        for report in shipped where report.view == view.number && view.ledger(report.ledger)?.term == report.term {
            for move in report.moves where view.moves.contains(move) && listed.contains(move.to) {
                let shard = move.shard.rawValue
                if shards[shard] == report.ledger { shards[shard] = move.to }
            }
        }
        let homeLedgers = next.homeLedgers
        let homes = next.members.filter(\.isInService).compactMap { homeLedgers[$0.replica] }.indexSorted()
        let available = next.ledgers.filter(next.isAvailable).map(\.id)
        let targets = !homes.isEmpty ? homes : !available.isEmpty ? available : next.ledgers.map(\.id)

        for isOrdering in [false, true] {
            spread(KeyShard.all(isOrdering: isOrdering), over: targets, listed: listed, mayMove: !homes.isEmpty)
        }
        moves.sort { $0.shard < $1.shard }
    }

    private mutating func spread(_ kind: [KeyShard], over targets: [LedgerID], listed: Set<LedgerID>, mayMove: Bool) {
        // Each target ledger keeps its current shards up to an equal share, and the remaining shards are reassigned or
        // moved. The loop searches `targets` linearly: the planner runs often, and with few targets this is faster than
        // hashing.
        let share = (kind.count + targets.count - 1) / targets.count
        var counts = Array(repeating: 0, count: targets.count)
        var unassigned: [Int] = []
        for shard in kind.map(\.rawValue) {
            if let index = targets.firstIndex(of: shards[shard]), counts[index] < share {
                counts[index] += 1
            } else {
                unassigned.append(shard)
            }
        }
        for shard in unassigned {
            guard let index = targets.indices.min(by: { (counts[$0], targets[$0]) < (counts[$1], targets[$1]) }) else {
                continue
            }
            let target = targets[index]
            if !listed.contains(shards[shard]) {
                shards[shard] = target
            } else if mayMove {
                moves.append(ShardMove(shard: KeyShard(rawValue: shard), to: target))
            } else {
                continue
            }
            counts[index] += 1
        }
    }
}
