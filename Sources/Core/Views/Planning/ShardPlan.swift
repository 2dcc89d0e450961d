import ApusPrimitives

/// Which ledger each key shard belongs to in the next view, and which shards are to move after it.
///
/// - A shard moves when the primary of its ledger has said, of the view that is followed, that all is handed over
///   (`ShippedShards`). So a shard never leaves a ledger that still accepts its keys.
/// - Shards of a ledger that is not listed any more go to the others: it was lost, and what it knew of keys with it.
/// - A ledger is a **home** if its founder serves it and does not drain. Homes get equal shares; what others have, or
///   have too many of, is planned to move. Without a home, everything stays.
///
/// What is planned follows from the view alone, so a plan stays as it is until something happens to it.
struct ShardPlan {
    private(set) var shards: [LedgerID]
    private(set) var moves: [ShardMove] = []

    /// - Parameter next: with its members and ledgers, and whatever shards.
    init(after view: View, _ next: View, _ shipped: [ShippedShards]) {
        shards = view.shards
        guard !next.ledgers.isEmpty else {
            shards = Array(repeating: LedgerID(0), count: Limits.keyShards)
            return
        }
        let listed = Set(next.ledgers.map(\.id))
        for report in shipped where report.view == view.number && view.ledger(report.ledger)?.term == report.term {
            for move in report.moves where view.moves.contains(move) && listed.contains(move.to) {
                let shard = Int(move.shard.rawValue)
                if shards[shard] == report.ledger { shards[shard] = move.to }
            }
        }
        let homes = next.ledgers.filter { ledger in
            guard let member = next.member(ledger.primary.name), member.replica == ledger.primary else { return false }
            return ledger.primary == ledger.founder && !member.isDraining
        }.map(\.id)
        let available = next.ledgers.filter(next.isAvailable).map(\.id)
        let targets = !homes.isEmpty ? homes : !available.isEmpty ? available : next.ledgers.map(\.id)

        // In three rounds: what may stay, what has nowhere to stay, what has to move.
        // There are few takers: to search them is faster than to hash, and this is planned at every look.
        let share = (Limits.keyShards + targets.count - 1) / targets.count
        var counts = Array(repeating: 0, count: targets.count)
        var unassigned: [Int] = []
        for (shard, ledger) in shards.enumerated() {
            if let index = targets.firstIndex(of: ledger), counts[index] < share {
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
            } else if !homes.isEmpty {
                moves.append(ShardMove(shard: KeyShard(rawValue: UInt8(shard)), to: target))
            } else {
                continue
            }
            counts[index] += 1
        }
    }
}
