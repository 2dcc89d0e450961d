public import ApusPrimitives

/// A fingerprint of what a client sent, so that the same request can be told from another one under the same key.
public struct BodyDigest: Hashable, Sendable {
    public var high: UInt64
    public var low: UInt64

    public init(high: UInt64, low: UInt64) {
        self.high = high
        self.low = low
    }
}

/// An idempotency key, among those that come with the same ordering key, or with none.
public struct KeyName: Hashable, Comparable, Sendable {
    /// 1...`Limits.keyBytes` bytes.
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

/// What an idempotency key stands for: the one task that was accepted under it.
public struct KeyBinding: Hashable, Sendable {
    public var name: KeyName
    public var body: BodyDigest
    public var task: TaskID
    /// From then on the key is free.
    public var expiresAt: Instant

    public init(name: KeyName, body: BodyDigest, task: TaskID, expiresAt: Instant) {
        self.name = name
        self.body = body
        self.task = task
        self.expiresAt = expiresAt
    }

    /// Whether it counts rather than what was bound before.
    fileprivate func replaces(_ old: KeyBinding) -> Bool {
        // Of two marks that of the later time counts, whatever clocks say.
        if let time = lastFiringTime, let before = old.lastFiringTime, time != before { return time > before }
        return expiresAt > old.expiresAt
    }

    /// About how many bytes it takes in a message.
    public var cost: Int { 64 + name.key.utf8.count + (name.orderingKey?.utf8.count ?? 0) }
}

/// The idempotency keys that a ledger knows. A key outlives its task: that may be forgotten long before.
///
/// A binding comes with the entry that accepts its task, so there is never one without the other; or from the ledger that
/// the key's shard belonged to before. It is void once its time is up, by the clock of the node that decides; the memory is
/// given back with later bindings, so replicas need not agree on when.
public struct KeyBindings: Sendable {
    /// When a binding is void, and where it stands. It may have been bound anew since, for another time.
    private struct Expiry: Ordered {
        var key: Instant
        var cellIndex: UInt32
    }

    private var table = KeyTable()
    private var expiries = SortedChunks<Expiry>()  // Bound: keys.
    /// About how many bytes they take, but for those that stand for tasks of lost ledgers: clients can do nothing about these.
    public private(set) var cost = 0

    public var count: Int { table.count }

    /// When room is given back next; nil: there is nothing to be given back.
    var nextPruneTime: Instant? { expiries.first.map { $0.key + Limits.expiredKeyRetention } }

    public subscript(name: KeyName) -> KeyBinding? {
        table.cellIndex(of: PackedKeyName(name), in: name.shard).map { table[$0].binding }
    }

    func isEmpty(_ shard: KeyShard) -> Bool { cellIndices(in: shard, after: nil, upTo: 1).isEmpty }

    /// The bindings of a shard that follow `name` in a stable order, as many as there is room for.
    ///
    /// - Returns: also whether these are the last ones.
    func nextBindings(
        of shard: KeyShard, after name: KeyName?, budget: inout Bound.Budget
    ) -> (bindings: [KeyBinding], isLast: Bool) {
        var bindings: [KeyBinding] = []
        for cellIndex in cellIndices(in: shard, after: name.map(PackedKeyName.init), upTo: budget.remainingCount + 1) {
            let binding = table[cellIndex].binding
            guard budget.reserve(binding.cost) else { return (bindings, false) }
            bindings.append(binding)
        }
        return (bindings, true)
    }

    /// The first ones after `name`: at least so many, if there are.
    private func cellIndices(in shard: KeyShard, after name: PackedKeyName?, upTo limit: Int) -> [UInt32] {
        var found: [(name: PackedKeyName, place: UInt32)] = []
        var last: PackedKeyName?
        table.forEach(in: shard) { cellIndex, cell in
            if let name, !(name < cell.name) { return }
            if let last, last < cell.name { return }
            found.append((cell.name, cellIndex))
            // Sorting all of them for each part would take longer than a step may.
            guard found.count >= 2 * limit + 64 else { return }
            found.sort { $0.name < $1.name }
            found.removeLast(found.count - limit)
            last = found.last?.name
        }
        return found.sorted { $0.name < $1.name }.map(\.place)
    }

    /// Of two bindings of a key the later one counts.
    ///
    /// - Parameter now: of the entry; bindings that were void long before it are given up. Nil: none are.
    mutating func bind(_ binding: KeyBinding, at now: Instant?) {
        if let mark = TaskSpec.firingMarker(for: binding) { bind(mark, at: nil) }
        let cell = KeyTable.Cell(binding)
        let cellIndex: UInt32
        if let known = table.cellIndex(of: cell.name, in: cell.shard) {
            guard binding.replaces(table[known].binding) else { return }
            cellIndex = known
            table[cellIndex].rebind(cell)
        } else {
            cellIndex = table.insert(cell)
            adjustCost(for: cell.name, by: 1)
        }
        expiries.insert(Expiry(key: binding.expiresAt, cellIndex: cellIndex))
        if let now { prune(at: now, upTo: 4) }
    }

    private mutating func adjustCost(for name: PackedKeyName, by change: Int) {
        if case .key(let key) = name, OrphanedCopy.isMarker(KeyName(key: key)) { return }
        if case .ordered(let name) = name, OrphanedCopy.isMarker(name) { return }
        cost += change * Self.cost(of: name)
    }

    /// About how many bytes a binding takes: its cell, the head of a chain, the time of its end, and a long name.
    static func cost(of name: PackedKeyName) -> Int { 88 + name.cost }

    /// Gives up so many bindings that were void long before.
    mutating func prune(at now: Instant, upTo limit: Int) {
        var remaining = limit
        while remaining > 0, let first = expiries.first, first.key + Limits.expiredKeyRetention < now {
            _ = expiries.popFirst()
            remaining -= 1
            guard table.bindingExpires(first.cellIndex, at: first.key) else { continue }
            adjustCost(for: table[first.cellIndex].name, by: -1)
            table.remove(first.cellIndex)
        }
    }
}

extension Limits {
    /// An idempotency or ordering key.
    public static let keyBytes = 255
    /// About how many bytes the idempotency keys of one ledger may take; beyond, submissions with a new key are refused. It is a
    /// quarter of what open tasks may take, and at least 256 MiB: 3,000,000 keys that client libraries made.
    public static func boundKeyBytes(besideQueued bytes: Int) -> Int { max(256 << 20, bytes / 4) }
    /// How long a key is bound unless its task says otherwise: a day, in milliseconds.
    public static let keyWindow: UInt64 = 86_400_000
    /// How much longer a void binding is kept at least: replicas tell the time a little differently.
    static let expiredKeyRetention = Duration.seconds(60)
}
