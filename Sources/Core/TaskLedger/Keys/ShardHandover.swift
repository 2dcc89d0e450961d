public import ApusPrimitives

/// A batch of idempotency keys that is sent to the ledger that will own their shards.
public struct KeyShipment: Hashable, Sendable {
    public var from: LedgerID
    /// The view in which the shards were frozen.
    public var view: UInt64
    public var to: LedgerID
    public var bindings: [KeyBinding]

    public init(from: LedgerID, view: UInt64, to: LedgerID, bindings: [KeyBinding]) {
        self.from = from
        self.view = view
        self.to = to
        self.bindings = bindings
    }
}

/// The state of moving key shards from one live primary to another.
///
/// Shards move when a node has joined, or when a ledger has failed over and has to drain. A crash alone moves no
/// shards: they stay with their ledger under its new primary.
///
/// 1. A view lists a shard as moving (`LedgerRole.moves`). The shard still belongs to its old ledger.
/// 2. The old primary **freezes** the shard, and accepts no more tasks with its keys. A shard is not frozen while it
///    has a task with an ordering key that is unfinished or could be retried, because the task's order would be lost.
/// 3. When all earlier entries are committed, the old primary **ships** the keys. The new primary binds them, and
///    responds once they are committed.
/// 4. The old primary repeatedly notifies the voters, naming the current view. The next view moves the shards, and the
///    new home **starts accepting** their keys.
///
/// Any other view cancels the handover: the shards are unfrozen, and the handover starts again. Keys that were already
/// shipped are still correct, and harmless because no request for them goes to that ledger.
///
/// Two primaries therefore never accept the same key. The old primary accepts none after the freeze, and its
/// notification is valid only in the view in which it froze the shard. The new primary accepts none before the next
/// view. If the old ledger fails over meanwhile, its term changes, which invalidates the notification.
struct ShardHandover: Sendable {
    enum Stage: Sendable {
        /// Entries from before the freeze are not committed yet.
        case freezing
        /// Keys remain to be sent, or a shipment is in flight.
        case shipping(isInFlight: Bool)
        /// All keys are bound in their new ledgers.
        case shipped
    }

    let view: UInt64
    let moves: [ShardMove]
    var stage = Stage.freezing
    /// The shards that remain to be shipped, grouped by destination ledger. The first shard continues after
    /// `lastShippedKey`.
    var remainingMoves: ArraySlice<ShardMove> = []
    var lastShippedKey: KeyName?
    /// The position from which to continue once the shipment in flight is confirmed.
    var nextCursor: (rest: ArraySlice<ShardMove>, key: KeyName?) = ([], nil)

    func isFrozen(_ shard: KeyShard) -> Bool { moves.contains { $0.shard == shard } }
}

extension TaskOwner {
    /// Applies a new view's shard assignment to the ledger, and cancels any handover in progress.
    mutating func installShards(from role: LedgerRole, in index: Int) {
        ledgers[index].shards = role.shards
        ledgers[index].moves = role.moves
        ledgers[index].handover = nil
    }

    /// Starts a handover if the view requires one, or performs its next step.
    mutating func advanceHandover(in index: Int, at now: Instant, into effects: inout [OwnerEffect]) {
        guard !ledgers[index].moves.isEmpty else { return }
        let primary = ledgers[index].primary
        guard let handover = ledgers[index].handover else {
            let moves = ledgers[index].moves.filter { primary.state.hasNoOrderedTasks(in: $0.shard) }
            guard !moves.isEmpty else { return }
            ledgers[index].handover = ShardHandover(view: primary.viewNumber, moves: moves)
            ledgers[index].primary.whenCommitted(.shardsFrozen(view: primary.viewNumber))
            return
        }
        switch handover.stage {
        case .freezing, .shipping(isInFlight: true): break
        case .shipping(isInFlight: false): shipKeys(in: index, into: &effects)
        case .shipped:
            effects.append(.shardsShipped(primary.id, primary.term, handover.moves, view: handover.view))
        }
    }

    /// Starts the shipping stage once all entries from before the freeze are committed.
    mutating func handleShardsFrozen(in index: Int, _ view: UInt64) {
        guard var handover = ledgers[index].handover, handover.view == view, case .freezing = handover.stage else {
            return
        }
        handover.remainingMoves = handover.moves.sorted { ($0.to, $0.shard) < ($1.to, $1.shard) }[...]
        skipEmptyShards(&handover, in: index)
        handover.stage = handover.remainingMoves.isEmpty ? .shipped : .shipping(isInFlight: false)
        ledgers[index].handover = handover
    }

    /// Skips leading shards that have no keys to ship.
    private func skipEmptyShards(_ handover: inout ShardHandover, in index: Int) {
        while let move = handover.remainingMoves.first, handover.lastShippedKey == nil,
            ledgers[index].primary.state.keys.isEmpty(move.shard)
        {
            handover.remainingMoves.removeFirst()
        }
    }

    /// Sends as many keys as fit in one message to the next destination ledger.
    private mutating func shipKeys(in index: Int, into effects: inout [OwnerEffect]) {
        guard var handover = ledgers[index].handover, let to = handover.remainingMoves.first?.to else { return }
        var bindings: [KeyBinding] = []
        var budget = Bound.shipment.budget
        handover.nextCursor = (handover.remainingMoves, handover.lastShippedKey)
        while let move = handover.nextCursor.rest.first, move.to == to, !budget.isFull {
            let part = ledgers[index].primary.state.keys.nextBindings(
                of: move.shard, after: handover.nextCursor.key, budget: &budget)
            bindings += part.bindings
            guard part.isLast else {
                handover.nextCursor.key = part.bindings.last?.name ?? handover.nextCursor.key
                break
            }
            handover.nextCursor.key = nil
            handover.nextCursor.rest.removeFirst()
        }
        handover.stage = .shipping(isInFlight: true)
        ledgers[index].handover = handover
        effects.append(
            .ship(
                KeyShipment(from: ledgers[index].primary.id, view: handover.view, to: to, bindings: bindings)))
    }

    /// Handles the result of a shipment. If `isBound` is false, the result is unknown and the keys are sent again.
    public mutating func handleShipmentResult(_ shipment: KeyShipment, isBound: Bool, into effects: inout [OwnerEffect])
    {
        guard let index = index(of: shipment.from), var handover = ledgers[index].handover,
            handover.view == shipment.view, case .shipping(isInFlight: true) = handover.stage
        else { return }
        handover.stage = .shipping(isInFlight: false)
        if isBound {
            (handover.remainingMoves, handover.lastShippedKey) = handover.nextCursor
            skipEmptyShards(&handover, in: index)
        }
        if handover.remainingMoves.isEmpty { handover.stage = .shipped }
        ledgers[index].handover = handover
        // The next maintenance tick retries a failed shipment.
        if isBound, !handover.remainingMoves.isEmpty { shipKeys(in: index, into: &effects) }
        if isBound, handover.remainingMoves.isEmpty {
            let primary = ledgers[index].primary
            effects.append(.shardsShipped(primary.id, primary.term, handover.moves, view: handover.view))
        }
    }

    /// Binds the keys of shards that are moving to one of this node's ledgers.
    ///
    /// - Parameter request: The effect `accepted(request)` follows once the keys are committed.
    /// - Returns: False if this node is not the ledger's primary, or if the ledger is congested.
    public mutating func receive(_ shipment: KeyShipment, request: UInt64) -> Bool {
        guard let index = index(of: shipment.to), !ledgers[index].primary.isCongested else { return false }
        record(.keysBound(shipment.bindings), in: index)
        ledgers[index].primary.whenCommitted(.accepted(request: request))
        return true
    }
}

extension Bound {
    /// The limit on the keys of one shipment, which become one ledger entry at the destination.
    static let shipment = Bound(bytes: 128 << 10)
}
