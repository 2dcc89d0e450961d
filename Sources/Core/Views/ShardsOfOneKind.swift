public import ApusPrimitives

/// The assignment and the moves of one kind of key shards, without the kind.
///
/// Apus 1.4 has one shard per number. Encodings therefore describe the ordering shards in its form, and add the
/// idempotency shards only if they differ.
public struct ShardsOfOneKind: Hashable, Sendable {
    /// The ledgers, indexed by shard number.
    public var ledgers: [LedgerID]
    /// The moves, all of which name the idempotency shard of their number.
    public var moves: [ShardMove]

    public init(ledgers: [LedgerID] = [], moves: [ShardMove]) {
        self.ledgers = ledgers
        self.moves = moves
    }

    public init(isOrdering: Bool, of ledgers: [LedgerID] = [], moves: [ShardMove]) {
        self.ledgers = stride(from: isOrdering ? 1 : 0, to: ledgers.count, by: 2).map { ledgers[$0] }
        self.moves = moves.filter { $0.shard.isOrdering == isOrdering }.map {
            ShardMove(shard: KeyShard(number: $0.shard.number, isOrdering: false), to: $0.to)
        }
    }

    /// Returns the ledgers and moves of all shards, given that this value describes the idempotency shards.
    public func merged(withOrdering ordering: ShardsOfOneKind) -> (ledgers: [LedgerID], moves: [ShardMove]) {
        let twins = ordering.moves.map { ShardMove(shard: $0.shard.twin, to: $0.to) }
        return (
            ledgers.count == ordering.ledgers.count ? zip(ledgers, ordering.ledgers).flatMap { [$0, $1] } : [],
            (moves + twins).indexSorted { $0.shard < $1.shard }
        )
    }
}

extension View {
    public func shardsOfOneKind(isOrdering: Bool) -> ShardsOfOneKind {
        ShardsOfOneKind(isOrdering: isOrdering, of: shards, moves: moves)
    }
}
