public import ApusPrimitives
public import ApusTaskLedger
public import ApusViews

/// A node's reply to a query about some ledgers: the state of its own replicas, and what it knows as a primary.
public struct ReplicaReport: Hashable, Sendable {
    /// What the responding node knows about a ledger of which it is the primary.
    public struct Primary: Hashable, Sendable {
        public var ledger: LedgerID
        public var term: Term
        /// Whether the primary replicates the ledger to the node that asked.
        public var isCallerFollower: Bool
        public var gaps: [LedgerGap]

        public init(ledger: LedgerID, term: Term, isCallerFollower: Bool, gaps: [LedgerGap]) {
            self.ledger = ledger
            self.term = term
            self.isCallerFollower = isCallerFollower
            self.gaps = gaps
        }
    }

    /// One position for each ledger of the query.
    public var positions: [ReplicaPosition]
    public var primaries: [Primary]?

    public init(positions: [ReplicaPosition], primaries: [Primary]?) {
        self.positions = positions
        self.primaries = primaries
    }
}

extension Codec {
    public static var replicaReport: Codec<ReplicaReport> {
        .record {
            var positions = try $0.next(\.positions, .replicaPosition.array(upTo: Limits.ledgers, "positions"))
            let unverified = try $0.field(
                1, { $0.positions.filter { !$0.isVerified }.map(\.ledger) }, .ledgerIDs, default: [])
            for index in positions.indices {
                positions[index].isVerified = !unverified.contains(positions[index].ledger)
            }
            return try ReplicaReport(
                positions: positions,
                primaries: $0.field(2, \.primaries, .reportedPrimary.array(upTo: Limits.ledgers, "primaries")))
        }
    }

    private static var replicaPosition: Codec<ReplicaPosition> {
        .record {
            try .init(
                ledger: $0.next(\.ledger, .ledgerID), replica: $0.next(\.replica, .storeHolder),
                term: Term($0.next(\.term.rawValue, .uint64)), sequence: $0.next(\.sequence, .uint64))
        }
    }

    private static var reportedPrimary: Codec<ReplicaReport.Primary> {
        .record {
            try .init(
                ledger: $0.next(\.ledger, .ledgerID),
                term: Term($0.next(\.term.rawValue, .varint(upTo: Limits.logPositionNumber, "term"))),
                isCallerFollower: $0.next(\.isCallerFollower, .bool), gaps: $0.next(\.gaps, .ledgerGaps))
        }
    }

    static var ledgerGaps: Codec<[LedgerGap]> {
        Codec<LedgerGap>.record {
            try .init(lastSequence: $0.next(\.lastSequence, .varint), milliseconds: $0.next(\.milliseconds, .varint))
        }.array(upTo: Limits.ledgerGaps, "gaps")
    }
}
