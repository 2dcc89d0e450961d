public import ApusPrimitives

/// The key shards that the current view assigns to one ledger, and the progress of handing some of them over to other
/// ledgers.
struct LedgerShards: Sendable {
    typealias Primary = LedgerPrimary<CommitAction>

    private(set) var role: LedgerRole
    private let termStart: Instant
    /// The handover of shards to other ledgers, or nil if none is in progress.
    private var handover: ShardHandover?
    /// The shards below this position have been checked for keys that the ledger no longer needs.
    private var checkedShardCount = 0
    /// Whether no shard can move now, although some could without their twins.
    private(set) var isPinnedByTwins = false

    init(_ role: LedgerRole, termStart: Instant) {
        self.role = role
        self.termStart = termStart
    }

    /// Applies a later view. The handover continues only if no view has interrupted its moves, because a destination removes
    /// the keys that it does not expect.
    mutating func install(_ next: LedgerRole, isNextView: Bool) {
        if !isNextView || next.moves != role.moves { handover = nil }
        (role, checkedShardCount, isPinnedByTwins) = (next, 0, false)
    }

    var isEmpty: Bool { role.shards.isEmpty }

    /// Whether no keys are being sent or removed.
    var isIdle: Bool { handover == nil && checkedShardCount == Limits.keyShards }

    func sorted() -> [KeyShard] { role.shards.indexSorted() }

    func contains(_ shard: KeyShard) -> Bool { role.shards.contains(shard) }

    func isReceiving(_ shard: KeyShard) -> Bool { role.incomingShards.contains(shard) }

    func isFrozen(_ shard: KeyShard) -> Bool { handover?.isFrozen(shard) ?? false }

    /// Returns whether the shard belongs to this ledger and is not frozen for a handover to another ledger.
    func acceptsKeys(of shard: KeyShard) -> Bool { contains(shard) && !isFrozen(shard) }

    /// Removes the keys of shards that the ledger neither has nor is receiving, on every replica. Stops after the shard
    /// with which it has removed `limit` keys.
    mutating func removeKeysOfOtherShards(from primary: inout Primary, upTo limit: Int) {
        var remaining = limit
        while checkedShardCount < Limits.keyShards, remaining > 0 {
            let shard = KeyShard(rawValue: checkedShardCount)
            checkedShardCount += 1
            guard primary.state.keys.count(in: shard) > 0, !contains(shard), !isReceiving(shard),
                primary.state.keys.hasRemovableBindings(in: shard)
            else { continue }
            remaining -= primary.state.keys.count(in: shard)
            primary.append(.keysRemoved(shard))
        }
    }

    // MARK: Handover

    /// Starts handing shards over to other ledgers if the view requires that, or continues the handover in progress.
    mutating func advanceHandover(primary: inout Primary, at now: Instant, into effects: inout [OwnerEffect]) {
        if handover == nil {
            let moves = now - termStart >= role.shardMoveDelay ? unpinned(role.moves, in: primary) : []
            isPinnedByTwins =
                moves.isEmpty && now - termStart >= role.shardMoveDelay && role.moves.contains { !$0.shard.isOrdering }
            primary.copy.watchKeys(of: Set(moves.map(\.shard)))
            if !moves.isEmpty { handover = ShardHandover(view: primary.viewNumber, moves: moves) }
        }
        continueHandover(primary: &primary, into: &effects)
    }

    private mutating func continueHandover(primary: inout Primary, into effects: inout [OwnerEffect]) {
        guard var current = handover.take() else { return }
        switch current.stage {
        case .reading:
            current.readNextShipment(from: &primary.copy)
            if current.mayFreeze { current.freeze(unpinned(current.moves, in: primary)) }
            guard !current.isAbandoned else { return primary.copy.watchKeys(of: []) }
            primary.whenCommitted(.shipKeys(view: current.view))
        case .committing, .sending: break
        case .shipped: effects.append(.shardsShipped(primary.id, primary.term, current.moves, view: primary.viewNumber))
        }
        handover = current
    }

    /// Sends the keys that the handover has read, now that they are committed. `viewNumber` is the view in which that
    /// handover started. Does nothing if a later view has cancelled it.
    mutating func sendCommittedKeys(viewNumber: UInt64, primary: inout Primary, into effects: inout [OwnerEffect]) {
        guard handover?.view == viewNumber else { return }
        if let shipment = handover?.takeCommittedShipment() {
            effects.append(.ship(shipment))
        } else {
            continueHandover(primary: &primary, into: &effects)
        }
    }

    /// Records the result of sending a batch of keys. A batch that was not stored waits for the next maintenance run.
    mutating func finishShipment(
        wasStored: Bool, viewNumber: UInt64, primary: inout Primary, into effects: inout [OwnerEffect]
    ) {
        guard handover?.view == viewNumber else { return }
        handover?.finishShipment(wasStored: wasStored)
        if wasStored { continueHandover(primary: &primary, into: &effects) }
    }

    private func unpinned(_ moves: [ShardMove], in primary: borrowing Primary) -> [ShardMove] {
        var unpinned: [ShardMove] = []
        for move in moves where primary.state.hasNoOrderedTasks(in: move.shard) {
            // Apus 1.4 cannot tell a shard from its twin, so they move only together.
            if !role.hasBaseFeatureLevel || primary.state.hasNoOrderedTasks(in: move.shard.twin) {
                unpinned.append(move)
            }
        }
        return unpinned
    }
}

extension Limits {
    /// How long a ledger keeps its key shards after its node has left. Most nodes that leave are restarted or replaced.
    public static let shardMoveDelay = Duration.seconds(600)
}
