import ApusPrimitives

/// The key shards for which one ledger is the home in the current view, and the handover of those that are moving.
struct LedgerShards: Sendable {
    private let shards: Set<KeyShard>
    /// The shards that the view moves to other ledgers.
    private let moves: [ShardMove]
    /// Nil until shards are frozen. Each view replaces this whole value, which cancels a handover in progress.
    private var handover: ShardHandover?

    init(_ role: LedgerRole) {
        shards = role.shards
        moves = role.moves
    }

    var isEmpty: Bool { shards.isEmpty }
    var hasMoves: Bool { !moves.isEmpty }

    func sorted() -> [KeyShard] { shards.sorted() }
    func contains(_ shard: KeyShard) -> Bool { shards.contains(shard) }
    func isFrozen(_ shard: KeyShard) -> Bool { handover?.isFrozen(shard) ?? false }

    /// Returns whether the ledger is the shard's home and has not frozen it.
    func acceptsKeys(of shard: KeyShard) -> Bool { contains(shard) && !isFrozen(shard) }

    /// Starts a handover if the view requires one, or performs its next step.
    mutating func advanceHandover(_ primary: inout LedgerPrimary<CommitAction>, into effects: inout [OwnerEffect]) {
        guard hasMoves else { return }
        switch handover?.stage {
        case nil:
            let movable = moves.filter { primary.state.hasNoOrderedTasks(in: $0.shard) }
            guard !movable.isEmpty else { return }
            handover = ShardHandover(view: primary.viewNumber, moves: movable)
            primary.whenCommitted(.shardsFrozen(view: primary.viewNumber))
        case .freezing, .shipping(isInFlight: true): break
        case .shipping(isInFlight: false):
            if let shipment = handover?.nextShipment(of: primary.state.keys, from: primary.id) {
                effects.append(.ship(shipment))
            }
        case .shipped:
            guard let handover else { return }
            effects.append(.shardsShipped(primary.id, primary.term, handover.moves, view: handover.view))
        }
    }

    /// Starts shipping, unless a later view has cancelled the handover that froze its shards in `view`.
    mutating func startShipping(_ keys: KeyBindings, view: UInt64) {
        if handover?.view == view { handover?.startShipping(keys) }
    }

    /// Ends the shipment in flight, and returns whether the handover has made progress. Ignores a shipment from another
    /// view.
    mutating func endShipment(isBound: Bool, keys: KeyBindings, view: UInt64) -> Bool {
        handover?.view == view && handover?.endShipment(isBound: isBound, keys: keys) == true
    }
}
