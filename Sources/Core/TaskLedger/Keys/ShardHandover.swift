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
/// Shards move when a node has joined, or has left for good. A restart or a crash moves no shards: they stay with their
/// ledger under its new primary.
///
/// 1. A view lists a shard as moving (`LedgerRole.moves`). The shard still belongs to its old ledger.
/// 2. The old primary **ships** the shard's keys in batches, each once it is committed, and keeps accepting new keys.
///    The new primary binds them, and responds once they are committed.
/// 3. When at most one batch of new keys is left, the old primary **freezes** the shard, and accepts no more tasks with
///    its keys. It then ships the rest, so the pause does not depend on the number of keys.
/// 4. The old primary repeatedly notifies the voters, naming the current view. The next view moves the shards, and the
///    new home **starts accepting** their keys.
///
/// A shard is *pinned*, and does not move, while it has a task with an ordering key that is unfinished or could be
/// retried, because the task's order would be lost. The same holds for a task with a limit per key, which two ledgers
/// could not count together.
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
        case reading
        /// The ledger entries up to the moment of the last reading must commit first.
        case committing
        case sending
        /// The shards are frozen, and all their keys are bound in their new ledgers.
        case shipped
    }

    let view: UInt64
    private(set) var moves: [ShardMove]
    private(set) var stage = Stage.reading
    private var isFrozen = false
    /// The shards whose keys have not all been read, grouped by destination. The first continues after `lastReadKey`.
    private var unreadMoves: ArraySlice<ShardMove>
    private var lastReadKey: KeyName?
    /// The keys that were bound since the handover began, and that have not been read since.
    private var changedKeys: [KeyName] = []  // Bound: about `Limits.changedKeys`; see `isAbandoned`.
    /// The batch that was read, but that its destination has not confirmed.
    private var shipment: KeyShipment?

    init(view: UInt64, moves: [ShardMove]) {
        self.view = view
        self.moves = moves
        unreadMoves = moves.indexSorted { ($0.to, $0.shard) < ($1.to, $1.shard) }[...]
    }

    func isFrozen(_ shard: KeyShard) -> Bool { isFrozen && moves.contains { $0.shard == shard } }

    var mayFreeze: Bool { !isFrozen && unreadMoves.isEmpty && changedKeys.count <= Limits.keysShippedWhileFrozen }

    /// Whether the handover must start again, because all its shards were pinned meanwhile or a destination cannot keep up.
    var isAbandoned: Bool { moves.isEmpty || changedKeys.count > Limits.changedKeys }

    /// Freezes the shards of these moves, and leaves the others to a later handover.
    mutating func freeze(_ unpinned: [ShardMove]) { (moves, isFrozen) = (unpinned, true) }

    /// Reads the next batch of keys, unless the previous one must be sent again.
    mutating func readNextShipment(from copy: inout LedgerCopy) {
        changedKeys += copy.takeChangedKeys()
        stage = .committing
        while shipment == nil, !unreadMoves.isEmpty || !changedKeys.isEmpty {
            let (to, bindings) =
                unreadMoves.isEmpty ? readChangedKeys(in: copy.state.keys) : readShards(in: copy.state.keys)
            if let to, !bindings.isEmpty {
                shipment = KeyShipment(from: copy.id, view: view, to: to, bindings: bindings)
            }
        }
    }

    private mutating func readShards(in keys: KeyBindings) -> (to: LedgerID?, bindings: [KeyBinding]) {
        let to = unreadMoves.first?.to
        var bindings: [KeyBinding] = []
        var budget = Bound.shipment.budget
        while let move = unreadMoves.first, move.to == to, !budget.isFull {
            let part = keys.nextBindings(of: move.shard, after: lastReadKey, budget: &budget)
            bindings += part.bindings
            guard part.isLast else {
                lastReadKey = part.bindings.last?.name ?? lastReadKey
                break
            }
            lastReadKey = nil
            unreadMoves.removeFirst()
        }
        return (to, bindings)
    }

    /// Reads those of the newest changed keys that have the same destination as the last one.
    private mutating func readChangedKeys(in keys: KeyBindings) -> (to: LedgerID?, bindings: [KeyBinding]) {
        let destinations = Dictionary(uniqueKeysWithValues: moves.map { ($0.shard, $0.to) })
        let names = Array(changedKeys.suffix(Limits.keysShippedWhileFrozen))
        changedKeys.removeLast(names.count)
        let to = names.last.flatMap { destinations[$0.shard] }
        var bindings: [KeyBinding] = []
        var budget = Bound.shipment.budget
        for name in names {
            guard let destination = destinations[name.shard], let binding = keys[name] else { continue }
            if destination == to, budget.tryReserve(bytes: binding.cost) {
                bindings.append(binding)
            } else {
                changedKeys.append(name)
            }
        }
        return (to, bindings)
    }

    /// Returns the batch to send, now that its keys are committed. Returns nil if the last reading found no keys.
    mutating func takeCommittedShipment() -> KeyShipment? {
        guard stage == .committing else { return nil }
        stage = shipment != nil ? .sending : isFrozen ? .shipped : .reading
        return shipment
    }

    mutating func finishShipment(wasStored: Bool) {
        guard stage == .sending else { return }
        if wasStored { shipment = nil }
        stage = .reading
    }
}

extension Bound {
    /// The size limit of one batch of keys in a shard handover. The destination stores each batch as one ledger entry.
    static let shipment = Bound(bytes: 128 << 10)
}

extension Limits {
    /// The number of unsent keys at which moving shards are frozen.
    static let keysShippedWhileFrozen = 1000
    /// The number of unsent new keys at which a handover starts again.
    static let changedKeys = 200_000
    /// The longest time by which the transfer of a key can delay its expiry.
    static let keyTransitTime = Duration.seconds(5)
}
