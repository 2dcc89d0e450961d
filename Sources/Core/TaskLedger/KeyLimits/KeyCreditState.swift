import ApusPrimitives
import DequeModule

/// The state of the limits per key that all ledgers of a node share.
struct KeyCreditState: Sendable {
    var home = KeyLimitHome()
    /// The home of each key shard. Empty if this node enforces the limits of its own tasks alone.
    var homesByShard: [NodeName] = []
    var demand = ExecutorDemand()
    var obstacles = StartObstacles()
    /// When `demand` and `obstacles` were last measured.
    var measuredAt = Instant.zero
    /// The time of the latest start or turn, at which the starts that this node reports to itself are counted.
    var now = Instant.zero
}

/// The keys whose usage one ledger still has to report to other nodes in the current view.
struct UnreportedKeys: Sendable {
    private var keys: Set<LimitedKey> = []  // Bound: one entry per key that was used since the last report.
    private var queues: [NodeName: Deque<LimitedKey>] = [:]  // Bound: the elements of `keys`.
    /// For each home, the number of queued keys that it needs before it knows the whole ledger. Nil until all of the
    /// ledger's keys have been queued.
    private var initialCounts: [NodeName: Int]?  // Bound: one entry per member.

    mutating func insert(_ key: LimitedKey, for home: NodeName) {
        if keys.insert(key).inserted { queues[home, default: []].append(key) }
    }

    mutating func takeNextKey(for home: NodeName) -> LimitedKey? {
        guard let key = queues[home]?.popFirst() else { return nil }
        keys.remove(key)
        initialCounts?[home]? -= 1
        return key
    }

    mutating func markAllKeysQueued() { if initialCounts == nil { initialCounts = queues.mapValues(\.count) } }

    func isComplete(for home: NodeName) -> Bool { initialCounts.map { $0[home, default: 0] <= 0 } ?? false }
}
