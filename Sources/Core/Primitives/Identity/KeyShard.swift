/// A partition of the key space. The cluster view assigns each of the `Limits.keyShards` shards to a ledger.
/// Only that ledger's primary makes decisions about the shard's keys, and is called their **home**.
///
/// A key hashes to one of 256 numbers, and each number has two shards, called *twins*: one for plain idempotency keys,
/// and one for all other keys. An unfinished task with an ordering key pins its shard to its ledger, but not the twin.
///
/// The hash function is part of the protocol, because nodes of all releases must map a key to the same shard.
public struct KeyShard: RawRepresentable, Hashable, Comparable, Sendable {
    /// The kind of a key. Keys with the same text but different namespaces are unrelated.
    public enum Namespace: UInt8, Sendable {
        case idempotency = 1
        case ordering = 2
        /// The key is a queue name. The node that is responsible for the key's shard enforces that queue's rate and
        /// concurrency limits.
        case queue = 3
    }

    /// The position among all shards, in which the two shards of a number are adjacent.
    public let rawValue: Int
    /// The prefix of the ordering keys of FIFO queues, which continue with the queue, a NUL byte and the message group.
    /// The group is not hashed, so all keys of a queue share one shard. Clients cannot submit keys that start with NUL.
    public static let fifoPrefix = "\u{0}fifo/"

    public init(rawValue: Int) { self.rawValue = rawValue }

    public init(number: UInt8, isOrdering: Bool) { rawValue = 2 * Int(number) + (isOrdering ? 1 : 0) }

    /// The hash of the shard's keys.
    public var number: UInt8 { UInt8(rawValue / 2) }
    /// Whether the shard holds ordering keys and queue names, as opposed to plain idempotency keys.
    public var isOrdering: Bool { rawValue % 2 == 1 }
    public var twin: KeyShard { KeyShard(rawValue: rawValue ^ 1) }

    /// Returns the 256 shards of one kind, in order.
    public static func all(isOrdering: Bool) -> [KeyShard] {
        (0...UInt8.max).map { KeyShard(number: $0, isOrdering: isOrdering) }
    }

    /// Finds the shard of a key by hashing the namespace and the key with FNV-1a, folded to 8 bits.
    public init(of key: String, in namespace: Namespace) {
        var key = key
        var hash = key.withUTF8 { utf8 in
            let isFIFOKey = utf8.first == 0 && utf8.starts(with: Self.fifoPrefix.utf8)
            let hashed = isFIFOKey ? utf8.dropFirst().prefix(while: { $0 != 0 }) : utf8[...]
            return hashed.reduce(Self.mix(0xCBF2_9CE4_8422_2325, with: namespace.rawValue), Self.mix)
        }
        hash ^= hash >> 32
        hash ^= hash >> 16
        self.init(number: UInt8(truncatingIfNeeded: hash ^ (hash >> 8)), isOrdering: namespace != .idempotency)
    }

    private static func mix(_ hash: UInt64, with byte: UInt8) -> UInt64 {
        (hash ^ UInt64(byte)) &* 0x0000_0100_0000_01B3
    }

    public static func < (a: KeyShard, b: KeyShard) -> Bool { a.rawValue < b.rawValue }
}

/// A planned move of a key shard to another ledger. The move takes effect after the current ledger has handed over the
/// shard's keys.
public struct ShardMove: Hashable, Sendable {
    public var shard: KeyShard
    public var to: LedgerID

    public init(shard: KeyShard, to: LedgerID) {
        self.shard = shard
        self.to = to
    }
}
