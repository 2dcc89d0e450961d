public import ApusPrimitives

/// A batch of idempotency keys that is sent to the ledger that will own their shards.
public struct KeyShipment: Hashable, Sendable {
    public var from: LedgerID
    /// The number of the view in which the sending ledger stopped accepting keys for these shards.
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
///    The same holds for a task with a limit per key, which two ledgers could not count together.
/// 3. When all earlier entries are committed, the old primary **ships** the keys. The new primary binds them, and
///    responds once they are committed.
/// 4. The old primary repeatedly notifies the voters, naming the current view. The next view moves the shards, and the
///    new home **starts accepting** their keys.
///
/// The handover continues through views that plan the same moves, since one restart causes a view for each ledger. Any
/// other view, or a skipped one, cancels the handover: the shards are unfrozen, and the handover starts again. Keys that were already
/// shipped are harmless, because no request for them goes to that ledger. A ledger removes the keys of every shard that it
/// neither has nor is receiving.
///
/// Two primaries therefore never accept the same key. The old primary accepts none after the freeze, and its
/// notification is valid only in the view that it names, in which the shard stays frozen. The new primary accepts none before the next
/// view. If the old ledger fails over meanwhile, its term changes, which invalidates the notification.
struct ShardHandover: Sendable {
    enum Stage: Sendable {
        /// The shards accept no new keys, and the handover waits until all earlier ledger entries are committed.
        case freezing
        /// Keys remain to be sent to the new ledgers. `isInFlight` is true while a batch awaits its response.
        case shipping(isInFlight: Bool)
        /// All keys are bound in their new ledgers.
        case shipped
    }

    let view: UInt64
    let moves: [ShardMove]
    private(set) var stage = Stage.freezing
    /// The shards whose keys have not all been sent yet, grouped by destination ledger. In the first shard, sending
    /// resumes after `lastShippedKey`.
    private var remainingMoves: ArraySlice<ShardMove> = []
    private var lastShippedKey: KeyName?
    /// The values that `remainingMoves` and `lastShippedKey` get once the destination confirms the batch of keys that
    /// is in flight.
    private var nextCursor: (moves: ArraySlice<ShardMove>, key: KeyName?) = ([], nil)

    init(view: UInt64, moves: [ShardMove]) {
        self.view = view
        self.moves = moves
    }

    func isFrozen(_ shard: KeyShard) -> Bool { moves.contains { $0.shard == shard } }

    /// Starts sending keys to the new ledgers. Call this once all entries written before the shards were frozen are
    /// committed.
    mutating func startSendingKeys(_ keys: KeyBindings) {
        guard case .freezing = stage else { return }
        remainingMoves = moves.indexSorted { ($0.to, $0.shard) < ($1.to, $1.shard) }[...]
        skipEmptyShards(in: keys)
        stage = remainingMoves.isEmpty ? .shipped : .shipping(isInFlight: false)
    }

    /// Returns as many keys as fit in one message to the next destination ledger, and marks them as in flight. Returns
    /// nil if no shards remain.
    mutating func takeNextShipment(of keys: KeyBindings, from ledger: LedgerID) -> KeyShipment? {
        guard let to = remainingMoves.first?.to else { return nil }
        var bindings: [KeyBinding] = []
        var budget = Bound.shipment.budget
        nextCursor = (remainingMoves, lastShippedKey)
        while let move = nextCursor.moves.first, move.to == to, !budget.isFull {
            let part = keys.nextBindings(of: move.shard, after: nextCursor.key, budget: &budget)
            bindings += part.bindings
            guard part.isLast else {
                nextCursor.key = part.bindings.last?.name ?? nextCursor.key
                break
            }
            nextCursor.key = nil
            nextCursor.moves.removeFirst()
        }
        stage = .shipping(isInFlight: true)
        return KeyShipment(from: ledger, view: view, to: to, bindings: bindings)
    }

    /// Records the result of sending a batch of keys. Returns true if the destination stored the batch, so that the
    /// handover can continue.
    mutating func finishShipmentIfDelivered(wasStored: Bool, keys: KeyBindings) -> Bool {
        guard case .shipping(isInFlight: true) = stage else { return false }
        if wasStored {
            (remainingMoves, lastShippedKey) = nextCursor
            skipEmptyShards(in: keys)
        }
        stage = remainingMoves.isEmpty ? .shipped : .shipping(isInFlight: false)
        return wasStored
    }

    /// Removes shards from the front of `remainingMoves` while they have no keys to send.
    private mutating func skipEmptyShards(in keys: KeyBindings) {
        while let move = remainingMoves.first, lastShippedKey == nil, keys.isShardEmpty(move.shard) {
            remainingMoves.removeFirst()
        }
    }
}

extension Bound {
    /// The size limit of one batch of keys in a shard handover. The destination stores each batch as one ledger entry.
    static let shipment = Bound(bytes: 128 << 10)
}
