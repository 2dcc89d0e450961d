public import ApusPrimitives
public import ApusTaskLedger

/// The dead letters with ordering keys that an owner has left for the caller of a bulk retry to put in order.
public struct OrderedDeadLetters: Hashable, Sendable {
    /// What a bulk retry does with such tasks. Apus 1.4 always includes them.
    public enum Handling: Sendable {
        case included
        /// They are listed in the reply instead of being retried.
        case deferred
        /// No other tasks are retried.
        case only
    }

    public struct Entry: Hashable, Sendable {
        public var id: TaskID
        /// The number of the key's shard. Tasks of different shards have different keys.
        public var shard: UInt8
    }

    /// The oldest of them, in ascending order once `finish` was called.
    public private(set) var oldest: [Entry] = []  // Bound: twice `Limits.orderedDeadLetters`.
    public private(set) var count = 0
    /// Whether any of them is not stored at its key's home.
    public private(set) var hasClaims = false

    public init() {}

    /// Adds the task if it has an ordering key, and returns whether it has.
    public mutating func addIfOrdered(_ record: TaskRecord) -> Bool {
        guard let key = record.spec.userOrderingKey else { return false }
        oldest.append(Entry(id: record.id, shard: KeyShard(of: key, in: .ordering).number))
        count += 1  // Holds: it counts tasks in memory.
        hasClaims = hasClaims || record.spec.keyClaim != nil
        if oldest.count >= 2 * Limits.orderedDeadLetters { finish() }
        return true
    }

    public mutating func finish() {
        oldest = Array(oldest.indexSorted { $0.id < $1.id }.prefix(Limits.orderedDeadLetters))
    }

    static var codec: Codec<OrderedDeadLetters> {
        let entry = Codec<Entry>.record { try Entry(id: $0.next(\.id, .taskID), shard: $0.next(\.shard, .uint8)) }
        return .record {
            var letters = OrderedDeadLetters()
            letters.oldest = try $0.next(\.oldest, entry.array(upTo: Limits.orderedDeadLetters, "dead letters"))
            letters.count = try $0.next(\.count, .count("dead letters"))
            letters.hasClaims = try $0.next(\.hasClaims, .bool)
            return letters
        }
    }
}

extension Limits {
    /// The most dead letters with ordering keys that an owner lists for one bulk retry.
    static let orderedDeadLetters = 20_000
}
