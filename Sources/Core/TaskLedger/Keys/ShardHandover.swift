public import ApusPrimitives

/// Idempotency keys on their way to the ledger that is to have their shards.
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

/// How key shards get another home while both homes live: because a node has joined, or since the ledger was taken over and
/// is to drain. (A crash moves nothing: the shards stay with their ledger, under any primary.)
///
/// 1. A view says that a shard is to move (`LedgerRole.moves`). It still belongs to its ledger.
/// 2. The ledger's primary **freezes** it: from then on nothing with such a key is accepted here. A shard in which a task with
///    an ordering key is open, or has not completed and may be run again, is not frozen: its order would be lost.
/// 3. When everything that was accepted before is committed, the keys are **shipped**: the primary of the other ledger binds
///    them, and answers once that is committed.
/// 4. The voters are told, in the name of this very view, and repeatedly. The next view moves the shards; with it the other
///    home **opens**.
///
/// A view in between voids it all: what was frozen is free again, and it begins anew. Keys that were shipped in vain
/// are true all the same, and harmless: nobody asks that ledger for them. So at no time two primaries accept the same key: the
/// old one accepts nothing after the freeze, since its word to the voters counts only for the view in which it froze; the
/// new one nothing before the view. Had the old ledger got another primary meanwhile, its term would be another one, and the
/// word void.
struct ShardHandover: Sendable {
    enum Stage: Sendable {
        /// What was accepted before is not committed yet.
        case freezing
        /// Keys are to be sent, or on their way.
        case shipping(isInFlight: Bool)
        /// All keys are bound in their new ledgers.
        case shipped
    }

    let view: UInt64
    let moves: [ShardMove]
    var stage = Stage.freezing
    /// Shards that are still to be shipped, one ledger after the other; of the first one what follows `key`.
    var remainingMoves: ArraySlice<ShardMove> = []
    var lastShippedKey: KeyName?
    /// Where to go on when what is on its way has arrived.
    var nextCursor: (rest: ArraySlice<ShardMove>, key: KeyName?) = ([], nil)

    func isFrozen(_ shard: KeyShard) -> Bool { moves.contains { $0.shard == shard } }
}

extension TaskOwner {
    /// What a view says about the ledger's key shards.
    mutating func installShards(from role: LedgerRole, in index: Int) {
        ledgers[index].shards = role.shards
        ledgers[index].moves = role.moves
        ledgers[index].handover = nil
    }

    /// Begins a handover, or goes on with it.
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

    /// Everything that was accepted before the freeze is committed.
    mutating func handleShardsFrozen(in index: Int, _ view: UInt64) {
        guard var handover = ledgers[index].handover, handover.view == view, case .freezing = handover.stage else {
            return
        }
        handover.remainingMoves = handover.moves.sorted { ($0.to, $0.shard) < ($1.to, $1.shard) }[...]
        skipEmptyShards(&handover, in: index)
        handover.stage = handover.remainingMoves.isEmpty ? .shipped : .shipping(isInFlight: false)
        ledgers[index].handover = handover
    }

    /// Shards without keys have nothing to be shipped.
    private func skipEmptyShards(_ handover: inout ShardHandover, in index: Int) {
        while let move = handover.remainingMoves.first, handover.lastShippedKey == nil,
            ledgers[index].primary.state.keys.isEmpty(move.shard)
        {
            handover.remainingMoves.removeFirst()
        }
    }

    /// As many keys as fit a message, for one ledger.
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

    /// The other ledger has bound the keys, or it is not known whether it has: then they are sent again.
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
        // What failed is tried again with the next upkeep.
        if isBound, !handover.remainingMoves.isEmpty { shipKeys(in: index, into: &effects) }
        if isBound, handover.remainingMoves.isEmpty {
            let primary = ledgers[index].primary
            effects.append(.shardsShipped(primary.id, primary.term, handover.moves, view: handover.view))
        }
    }

    /// Binds keys whose shards the ledger is to have.
    ///
    /// - Parameter request: `accepted(request)` follows once they are committed.
    /// - Returns: false if this node is not the primary of that ledger.
    public mutating func receive(_ shipment: KeyShipment, request: UInt64) -> Bool {
        guard let index = index(of: shipment.to), !ledgers[index].primary.isCongested else { return false }
        record(.keysBound(shipment.bindings), in: index)
        ledgers[index].primary.whenCommitted(.accepted(request: request))
        return true
    }
}

extension Bound {
    /// Keys of one message to another home, where they are one entry.
    static let shipment = Bound(bytes: 128 << 10)
}
