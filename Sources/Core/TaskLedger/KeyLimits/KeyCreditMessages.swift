public import ApusPrimitives

/// A fairness key of a queue that has limits per key.
public struct LimitedKey: Hashable, Comparable, Sendable, Ordered {
    public let queue: String
    public let name: ExactText

    public init(queue: String, name: String) {
        self.queue = queue
        self.name = ExactText(name)
    }

    /// The shard whose primary enforces the key's limits.
    public var shard: KeyShard { KeyShard(of: homeKey, in: .ordering) }

    /// The queue and an FNV-1a hash of the name, because the two together could exceed `Limits.keyBytes`.
    var homeKey: String {
        let hash = name.text.utf8.reduce(0xCBF2_9CE4_8422_2325 as UInt64) { ($0 ^ UInt64($1)) &* 0x0000_0100_0000_01B3 }
        return Self.homeKeyPrefix + queue + "/" + String(hash, radix: 36)
    }

    private static let homeKeyPrefix = TaskSpec.reservedKeyPrefix + "limit/"

    /// Returns the queue of a `homeKey`, or nil for any other key.
    public static func queue(ofHomeKey key: String) -> String? {
        guard key.hasPrefix(homeKeyPrefix), let end = key.lastIndex(of: "/") else { return nil }
        let queue = String(key[..<end].dropFirst(homeKeyPrefix.count))
        return NodeName.isValid(queue) ? queue : nil
    }

    var key: LimitedKey { self }
    public static func < (a: LimitedKey, b: LimitedKey) -> Bool { (a.queue, a.name) < (b.queue, b.name) }
}

/// One ledger's share of a limited key. It replaces the ledger's previous usage of that key.
public struct KeyUsage: Hashable, Sendable {
    /// The ledger's pending tasks of one type.
    public struct Backlog: Hashable, Sendable {
        public var type: String
        /// The number of tasks, up to `Limits.creditsPerKey`.
        public var count: Int
        /// The sort keys of the best tasks, ascending: 1...`Limits.ranksPerBacklog` values.
        public var ranks: [Instant]

        public init(type: String, count: Int, ranks: [Instant]) {
            self.type = type
            self.count = count
            self.ranks = ranks
        }
    }

    public var key: LimitedKey
    public var ledger: LedgerID
    public var running: Int
    /// The number of credits that the ledger holds and has not used.
    public var credits: Int
    /// The number of tasks that have started since the previous usage.
    public var starts: Int
    public var backlogs: [Backlog]

    public init(key: LimitedKey, ledger: LedgerID, running: Int, credits: Int, starts: Int, backlogs: [Backlog]) {
        self.key = key
        self.ledger = ledger
        self.running = running
        self.credits = credits
        self.starts = starts
        self.backlogs = backlogs
    }
}

/// The tasks that an owner could not start now, even with a credit.
public struct StartObstacles: Hashable, Sendable {
    /// The ledgers that are fenced, or whose owner is paused.
    public var ledgers: [LedgerID]
    /// The types that are at their concurrency limit or have an open circuit breaker.
    public var types: [String]

    public init(ledgers: [LedgerID] = [], types: [String] = []) {
        self.ledgers = ledgers
        self.types = types
    }
}

/// What an owner tells one home of limited keys.
public struct KeyReport: Hashable, Sendable {
    /// The report is valid only in the view with this number.
    public var view: UInt64 = 0
    /// The report's position among the owner's reports to this home in the view, starting at 1.
    public var number: UInt64 = 0
    public var usages: [KeyUsage] = []
    /// The ledgers that have now reported each of the home's keys that they use.
    public var completeLedgers: [LedgerID] = []
    public var obstacles = StartObstacles()

    public init() {}
}

/// A home's decision about one ledger's credits for a key.
public struct KeyGrant: Hashable, Sendable {
    public var key: LimitedKey
    public var ledger: LedgerID
    public var added: Int
    /// The number of credits that the ledger may keep. It returns the others with its next usage.
    public var maximum: Int

    public init(key: LimitedKey, ledger: LedgerID, added: Int, maximum: Int) {
        self.key = key
        self.ledger = ledger
        self.added = added
        self.maximum = maximum
    }
}

extension Limits {
    /// The maximum number of one key's credits that a ledger holds, and so of its tasks of one type in the ready queue.
    public static let creditsPerKey = 128
    /// The number of a backlog's tasks whose sort keys a home compares. Later tasks rank like the last of them.
    public static let ranksPerBacklog = 8
    /// The maximum number of task types in one `KeyUsage`.
    public static let backlogsPerUsage = 64
    /// The maximum number of usages in one report, and of keys in its reply.
    public static let keysPerReport = 200
}
