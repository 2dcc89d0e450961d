public import ApusPrimitives

/// A fingerprint of a request body, which distinguishes a repeated request from a different request with the same key.
public struct BodyDigest: Hashable, Sendable {
    public var high: UInt64
    public var low: UInt64

    public init(high: UInt64, low: UInt64) {
        self.high = high
        self.low = low
    }
}

/// An idempotency key, scoped by the ordering key that was submitted with it, if any.
public struct KeyName: Hashable, Comparable, Sendable {
    /// The idempotency key, 1...`Limits.keyBytes` bytes long.
    public var key: String
    public var orderingKey: String?

    public init(key: String, orderingKey: String? = nil) {
        self.key = key
        self.orderingKey = orderingKey
    }

    public var shard: KeyShard {
        return orderingKey.map { KeyShard(of: $0, in: .ordering) } ?? KeyShard(of: key, in: .idempotency)
    }

    private var parts: (ExactText, ExactText?) { (ExactText(key), orderingKey.map(ExactText.init)) }

    public static func == (a: KeyName, b: KeyName) -> Bool {
        guard ExactText.haveSameBytes(a.key, b.key) else { return false }
        guard let first = a.orderingKey, let second = b.orderingKey else { return a.orderingKey == b.orderingKey }
        return ExactText.haveSameBytes(first, second)
    }

    public static func < (a: KeyName, b: KeyName) -> Bool {
        let (first, second) = (a.parts, b.parts)
        return (first.0, first.1 ?? ExactText("")) < (second.0, second.1 ?? ExactText(""))
    }
}

/// The mapping from an idempotency key to the one task that was accepted under it.
public struct KeyBinding: Hashable, Sendable {
    public var name: KeyName
    public var body: BodyDigest
    public var task: TaskID
    /// When the binding expires and the key becomes free.
    public var expiresAt: Instant

    public init(name: KeyName, body: BodyDigest, task: TaskID, expiresAt: Instant) {
        self.name = name
        self.body = body
        self.task = task
        self.expiresAt = expiresAt
    }

    /// Returns whether this binding should replace `old`, an existing binding of the same idempotency key.
    fileprivate func replaces(_ old: KeyBinding) -> Bool {
        // Schedules store their last firing time in a key binding. Between two such bindings, the later firing time
        // wins, regardless of the expiry times that node clocks produced.
        if let time = lastFiringTime, let before = old.lastFiringTime, time != before { return time > before }
        return expiresAt > old.expiresAt
    }

    /// The approximate encoded size in bytes.
    public var cost: Int { 64 + name.key.utf8.count + (name.orderingKey?.utf8.count ?? 0) }
}

/// The idempotency keys of a ledger. A key can outlive its task, which may be evicted much earlier.
///
/// A binding is created by the same entry that accepts its task, or arrives from the ledger that previously held the
/// key's shard. A binding expires by the clock of the node that decides about the key. Later insertions reclaim the
/// memory of expired bindings, so replicas need not agree on when that happens.
public struct KeyBindings: Sendable {
    /// An index entry with a binding's expiry time and its cell in the key table.
    private struct Expiry: Ordered, Comparable {
        var time: Instant
        var cellIndex: UInt32

        var key: Expiry { self }

        static func < (a: Expiry, b: Expiry) -> Bool { (a.time, a.cellIndex) < (b.time, b.cellIndex) }
    }

    private var table = KeyTable()
    private var expiries = SortedChunks<Expiry>()  // Bound: one entry per key binding.
    /// The approximate memory use of the bindings in bytes. Excludes the bindings that the cluster stores for its own
    /// bookkeeping (see `OrphanedCopy`), because clients cannot influence them.
    public private(set) var cost = 0
    /// The shards whose new bindings are recorded in `changedNames`, because this replica is handing them over.
    private var watchedShards: Set<KeyShard> = []  // Bound: one entry per key shard.
    private var changedNames: [KeyName] = []  // Bound: about `Limits.changedKeys`, where a handover starts again.

    public var count: Int { table.count }

    /// When the next expired binding can be pruned, or nil if there are no bindings.
    var nextPruneTime: Instant? { expiries.first.map { $0.time + Limits.expiredKeyRetention } }

    public subscript(name: KeyName) -> KeyBinding? {
        table.cellIndex(of: PackedKeyName(name), in: name.shard).map { table[$0].binding }
    }

    /// Returns whether `removeBindings` would remove anything.
    func hasRemovableBindings(in shard: KeyShard) -> Bool {
        var isFound = false
        table.forEachCell(in: shard) { _, cell in isFound = isFound || !Self.isMarker(cell.name) }
        return isFound
    }

    func count(in shard: KeyShard) -> Int { table.count(in: shard) }

    /// Starts recording the keys that are bound in these shards, and forgets the keys recorded so far.
    mutating func watch(_ shards: Set<KeyShard>) { (watchedShards, changedNames) = (shards, []) }

    mutating func takeChangedNames() -> [KeyName] { exchange(&changedNames, with: []) }

    /// Returns the bindings of a shard that follow `name` in a stable order, as many as fit the budget.
    ///
    /// - Returns: The bindings, and whether they are the last ones of the shard.
    package func nextBindings(
        of shard: KeyShard, after name: KeyName?, budget: inout Bound.Budget
    ) -> (bindings: [KeyBinding], isLast: Bool) {
        var bindings: [KeyBinding] = []
        for cellIndex in cellIndices(in: shard, after: name.map(PackedKeyName.init), upTo: budget.remainingCount + 1) {
            let binding = table[cellIndex].binding
            guard budget.tryReserve(bytes: binding.cost) else { return (bindings, false) }
            bindings.append(binding)
        }
        return (bindings, true)
    }

    /// Returns the `table` indices of the shard's next key bindings after `name`, sorted by name. A nil `name` starts
    /// at the shard's first binding. The result has at least `limit` indices if that many bindings remain.
    private func cellIndices(in shard: KeyShard, after name: PackedKeyName?, upTo limit: Int) -> [UInt32] {
        var found: [(name: PackedKeyName, place: UInt32)] = []
        var last: PackedKeyName?
        table.forEachCell(in: shard) { cellIndex, cell in
            if let name, !(name < cell.name) { return }
            if let last, last < cell.name { return }
            found.append((cell.name, cellIndex))
            // Whenever `found` grows large, trim it to the first `limit` names. Sorting all keys of the shard on every
            // call would block the event loop.
            guard found.count >= 2 * limit + 64 else { return }
            found.sort { $0.name < $1.name }
            found.removeLast(found.count - limit)
            last = found.last?.name
        }
        return found.indexSorted { $0.name < $1.name }.map(\.place)
    }

    /// Adds a binding. If the key is already bound, the binding that expires later wins.
    ///
    /// - Parameter now: The time of the ledger entry, used to prune a few long-expired bindings. Nil skips pruning.
    mutating func bind(_ binding: KeyBinding, at now: Instant?) {
        if let mark = TaskSpec.lastFiringTimeBinding(for: binding) { bind(mark, at: nil) }
        let cell = KeyTable.Cell(binding)
        let cellIndex: UInt32
        if let known = table.cellIndex(of: cell.name, in: cell.shard) {
            guard binding.replaces(table[known].binding) else { return }
            cellIndex = known
            expiries.remove(Expiry(time: table[known].expiresAt, cellIndex: known))
            table[cellIndex].copyBinding(from: cell)
        } else {
            cellIndex = table.insert(cell)
            adjustMemoryEstimate(for: cell.name, bindingCountChange: 1)
        }
        expiries.insert(Expiry(time: binding.expiresAt, cellIndex: cellIndex))
        if watchedShards.contains(cell.shard) { changedNames.append(binding.name) }
        if let now { removeExpired(at: now, upTo: 4) }
    }

    private mutating func adjustMemoryEstimate(for name: PackedKeyName, bindingCountChange change: Int) {
        if !Self.isMarker(name) { cost += change * Self.estimatedBytes(of: name) }
    }

    private static func isMarker(_ name: PackedKeyName) -> Bool {
        switch name {
        case .uuid, .uppercaseUUID: false
        case .key, .ordered: OrphanedCopy.isMarkerKey(name.name)
        }
    }

    /// Returns the approximate memory use of one binding in bytes, including its hash table cell, its expiry index
    /// entry and the heap storage of its name.
    static func estimatedBytes(of name: PackedKeyName) -> Int { 88 + name.cost }

    /// Removes the bindings of a shard. Keeps the cluster's markers, some of which belong to the ledger and not to a shard.
    mutating func removeBindings(of shard: KeyShard) {
        var cellIndices: [UInt32] = []
        table.forEachCell(in: shard) { cellIndex, cell in
            if !Self.isMarker(cell.name) { cellIndices.append(cellIndex) }
        }
        // The order of the hash chains differs between processes, which the simulator could not reproduce.
        for cellIndex in cellIndices.indexSorted() {
            expiries.remove(Expiry(time: table[cellIndex].expiresAt, cellIndex: cellIndex))
            removeCell(at: cellIndex)
        }
    }

    private mutating func removeCell(at cellIndex: UInt32) {
        adjustMemoryEstimate(for: table[cellIndex].name, bindingCountChange: -1)
        table.removeCell(at: cellIndex)
    }

    /// Removes up to `limit` bindings that expired more than `Limits.expiredKeyRetention` ago.
    mutating func removeExpired(at now: Instant, upTo limit: Int) {
        var remaining = limit
        while remaining > 0, let first = expiries.first, first.time + Limits.expiredKeyRetention < now {
            _ = expiries.popFirst()
            remaining -= 1
            removeCell(at: first.cellIndex)
        }
    }
}

extension Limits {
    /// The maximum length of an idempotency key or ordering key, in bytes.
    public static let keyBytes = 255
    /// Returns the approximate memory limit, in bytes, for one ledger's idempotency keys. Above the limit, submissions
    /// with new keys are rejected.
    ///
    /// The limit is a quarter of `bytes`, the size limit for unfinished tasks, but at least 256 MiB. That minimum holds
    /// 3,000,000 keys generated by the client libraries.
    public static func maxIdempotencyKeyBytes(forQueuedBytes bytes: Int) -> Int { max(256 << 20, bytes / 4) }
    /// The default lifetime of an idempotency key in milliseconds: one day.
    public static let keyWindow: UInt64 = 86_400_000
    /// The minimum time for which an expired binding is kept, because the clocks of replicas differ slightly.
    static let expiredKeyRetention = Duration.seconds(60)
}
