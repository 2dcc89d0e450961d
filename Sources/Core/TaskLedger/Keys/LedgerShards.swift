import ApusPrimitives

/// The key shards that the current view assigns to one ledger, and the progress of handing some of them over to other
/// ledgers.
struct LedgerShards: Sendable {
    private let shards: Set<KeyShard>
    /// The shards that the view moves to other ledgers.
    private let moves: [ShardMove]
    /// The handover of shards to other ledgers, or nil if none has started.
    private var handover: ShardHandover?
    private let incomingShards: Set<KeyShard>
    /// The shards below this number have been checked for keys that the ledger no longer needs.
    private var checkedShardCount = 0

    init(_ role: LedgerRole) {
        shards = role.shards
        incomingShards = role.incomingShards
        moves = role.moves
    }

    /// Applies a later view. The handover continues only if no view has interrupted its moves, because a destination removes
    /// the keys that it does not expect.
    mutating func install(_ role: LedgerRole, isNextView: Bool) {
        let continued = isNextView && role.moves == moves ? handover : nil
        self = LedgerShards(role)
        handover = continued
    }

    var isEmpty: Bool { shards.isEmpty }
    var hasMoves: Bool { !moves.isEmpty }

    func sorted() -> [KeyShard] { shards.indexSorted() }
    func contains(_ shard: KeyShard) -> Bool { shards.contains(shard) }
    func isFrozen(_ shard: KeyShard) -> Bool { handover?.isFrozen(shard) ?? false }

    /// Returns whether the shard belongs to this ledger and is not frozen for a handover to another ledger.
    func acceptsKeys(of shard: KeyShard) -> Bool { contains(shard) && !isFrozen(shard) }

    /// Removes up to `limit` keys of the shards that the ledger neither has nor is receiving.
    ///
    /// One long-lived task keeps a ledger alive, and each restart of a node adds a ledger. If they all kept the keys that
    /// they have handed over, every new replica would copy each key many times. No entry is logged: a secondary does
    /// the same once it is the primary.
    mutating func removeKeysOfOtherShards(from primary: inout LedgerPrimary<CommitAction>, upTo limit: Int) {
        var remaining = limit
        while checkedShardCount < Limits.keyShards {
            let shard = KeyShard(rawValue: UInt8(checkedShardCount))
            if !contains(shard), !incomingShards.contains(shard) {
                remaining -= primary.copy.removeKeys(of: shard, upTo: remaining)
                guard remaining > 0 else { return }
            }
            checkedShardCount += 1
        }
    }

    /// Starts handing shards over to other ledgers if the view requires that, or continues the handover in progress.
    mutating func advanceHandover(primary: inout LedgerPrimary<CommitAction>, into effects: inout [OwnerEffect]) {
        guard hasMoves else { return }
        switch handover?.stage {
        case nil:
            let movable = moves.filter { primary.state.hasNoOrderedTasks(in: $0.shard) }
            guard !movable.isEmpty else { return }
            handover = ShardHandover(view: primary.viewNumber, moves: movable)
            primary.whenCommitted(.shardsFrozen(view: primary.viewNumber))
        case .freezing, .shipping(isInFlight: true): break
        case .shipping(isInFlight: false):
            if let shipment = handover?.takeNextShipment(of: primary.state.keys, from: primary.id) {
                effects.append(.ship(shipment))
            }
        case .shipped:
            guard let handover else { return }
            effects.append(.shardsShipped(primary.id, primary.term, handover.moves, view: primary.viewNumber))
        }
    }

    /// Starts sending idempotency keys to the ledgers that take over their shards. `viewNumber` is the view in which
    /// this handover started. Does nothing if a later view has cancelled the handover.
    mutating func startSendingKeys(_ keys: KeyBindings, viewNumber: UInt64) {
        if handover?.view == viewNumber { handover?.startSendingKeys(keys) }
    }

    /// Records the result of sending a batch of keys, and returns whether the batch was stored so that the handover can
    /// continue. Ignores a batch of a cancelled handover.
    mutating func finishShipmentIfDelivered(wasStored: Bool, keys: KeyBindings, viewNumber: UInt64) -> Bool {
        handover?.view == viewNumber && handover?.finishShipmentIfDelivered(wasStored: wasStored, keys: keys) == true
    }
}
