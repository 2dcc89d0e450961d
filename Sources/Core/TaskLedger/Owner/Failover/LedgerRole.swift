public import ApusPrimitives

/// A view's assignment of one ledger to this node as its primary.
public struct LedgerRole: Hashable, Sendable {
    public var ledger: LedgerID
    public var term: Term
    public var backups: [StoreHolder]
    /// Whether the ledger was created for this node.
    public var isHome: Bool
    /// Whether the ledger keeps its outcomes for their `resultTTL`, within the limits, although it was created for
    /// another node.
    public var retainsOutcomes: Bool
    /// The end of the fencing delay, before which an earlier primary may still start tasks (rule R3). Nil if there is
    /// no delay.
    public var fencedUntil: Instant?
    /// The key shards that belong to the ledger. `moves` lists the shards that will move to another ledger.
    public var shards: Set<KeyShard>  // Bound: `Limits.keyShards`.
    public var moves: [ShardMove]

    public init(
        ledger: LedgerID, term: Term, backups: [StoreHolder], isHome: Bool, retainsOutcomes: Bool = false,
        fencedUntil: Instant? = nil,
        shards: Set<KeyShard> = [], moves: [ShardMove] = []
    ) {
        self.ledger = ledger
        self.term = term
        self.backups = backups
        self.isHome = isHome
        self.retainsOutcomes = retainsOutcomes
        self.fencedUntil = fencedUntil
        self.shards = shards
        self.moves = moves
    }
}
