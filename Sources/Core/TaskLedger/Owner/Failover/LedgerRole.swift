public import ApusPrimitives

/// A view's assignment of one ledger to this node as its primary.
public struct LedgerRole: Hashable, Sendable {
    public var ledger: LedgerID
    public var term: Term
    public var secondaries: [StoreHolder]
    /// Whether the ledger was created for this node, as opposed to taken over from another node.
    public var isHome: Bool
    /// Whether the ledger keeps its finished tasks even though this node took the ledger over from another node. The
    /// tasks are then kept for their `resultTTL`, within the retention limits.
    public var retainsOutcomes: Bool
    /// The time until which an earlier primary may still start the ledger's tasks. This node must start none of them
    /// before then (rule R3). Nil if no wait is needed.
    public var fencedUntil: Instant?
    /// The key shards that belong to the ledger. `moves` lists the shards that will move to another ledger.
    public var shards: Set<KeyShard>  // Bound: one entry per key shard.
    public var moves: [ShardMove]
    /// The shards that will move to this ledger.
    public var incomingShards: Set<KeyShard>  // Bound: one entry per key shard.
    /// Whether this node's replica may have lost committed entries that an unlisted replica still has (`LedgerGap`).
    public var mayLackEntries: Bool

    public init(
        ledger: LedgerID, term: Term, secondaries: [StoreHolder], isHome: Bool, retainsOutcomes: Bool = false,
        fencedUntil: Instant? = nil,
        shards: Set<KeyShard> = [], moves: [ShardMove] = [], incomingShards: Set<KeyShard> = [],
        mayLackEntries: Bool = false
    ) {
        self.mayLackEntries = mayLackEntries
        self.ledger = ledger
        self.term = term
        self.secondaries = secondaries
        self.isHome = isHome
        self.retainsOutcomes = retainsOutcomes
        self.fencedUntil = fencedUntil
        self.shards = shards
        self.moves = moves
        self.incomingShards = incomingShards
    }
}
