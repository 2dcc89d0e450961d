public import ApusPrimitives

/// A view's assignment of one ledger to this node as its primary.
public struct LedgerRole: Hashable, Sendable {
    public var ledger: LedgerID
    public var term: Term
    public var secondaries: [StoreHolder]
    /// Whether the ledger is this node's home, which receives its tasks without keys.
    public var isHome: Bool
    /// The time until which an earlier primary may still start the ledger's tasks. This node must start none of them
    /// before then (rule R3). Nil if no wait is needed.
    public var fencedUntil: Instant?
    /// The key shards that belong to the ledger. `moves` lists the shards that will move to another ledger.
    public var shards: Set<KeyShard>  // Bound: one entry per key shard.
    public var moves: [ShardMove]
    /// How long after the start of the term `moves` may begin.
    public var shardMoveDelay: Duration
    /// Whether the cluster is at `Limits.baseFeatureLevel`, so that Apus 1.4 must be able to read the ledger.
    public var hasBaseFeatureLevel: Bool
    /// The shards that will move to this ledger.
    public var incomingShards: Set<KeyShard>  // Bound: one entry per key shard.
    /// Whether this node's replica may have lost committed entries that an unlisted replica still has (`LedgerGap`).
    public var mayLackEntries: Bool

    public init(
        ledger: LedgerID, term: Term, secondaries: [StoreHolder], isHome: Bool, fencedUntil: Instant? = nil,
        shards: Set<KeyShard> = [], moves: [ShardMove] = [], shardMoveDelay: Duration = .zero,
        hasBaseFeatureLevel: Bool = false, incomingShards: Set<KeyShard> = [],
        mayLackEntries: Bool = false
    ) {
        self.mayLackEntries = mayLackEntries
        self.ledger = ledger
        self.term = term
        self.secondaries = secondaries
        self.isHome = isHome
        self.shardMoveDelay = shardMoveDelay
        self.hasBaseFeatureLevel = hasBaseFeatureLevel
        self.fencedUntil = fencedUntil
        self.shards = shards
        self.moves = moves
        self.incomingShards = incomingShards
    }
}
