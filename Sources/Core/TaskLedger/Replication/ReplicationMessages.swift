public import ApusPrimitives

/// A primary's request to append the entries after `previous`. An empty request probes the replica's position.
public struct AppendRequest: Hashable, Sendable {
    public var ledger: LedgerID
    public var term: Term
    /// The position of the entry before the first one in `entries`.
    public var previous: LogPosition
    public var entries: [LedgerEntry]
    /// The sequence number up to which the primary knows entries to be committed.
    public var committed: UInt64
    /// If the logs have diverged, the replica offers its tail after this sequence number. A long tail takes several
    /// requests.
    public var offerAfter: UInt64

    public init(
        ledger: LedgerID, term: Term, previous: LogPosition, entries: [LedgerEntry], committed: UInt64,
        offerAfter: UInt64
    ) {
        self.ledger = ledger
        self.term = term
        self.previous = previous
        self.entries = entries
        self.committed = committed
        self.offerAfter = offerAfter
    }
}

/// One chunk of a full copy, which a primary sends to a replica whose log is not a prefix of its own.
///
/// Chunks and appended entries arrive in the order in which they were sent. The last chunk atomically replaces the
/// replica's state.
public struct CopyRequest: Hashable, Sendable {
    public var ledger: LedgerID
    public var term: Term
    /// Identifies the copy within the term, so that chunks of different copies are never combined.
    public var number: UInt64
    public var isFirst: Bool
    public var isLast: Bool
    /// The primary's log position when it sent the chunk. Every earlier entry is reflected in a chunk or was already
    /// sent.
    public var position: LogPosition
    public var records: [TaskRecord]
    /// A part of the ledger's idempotency keys.
    public var keys: [KeyBinding]
    public var committed: UInt64
    /// Tasks up to this ID may have been evicted from the ledger.
    public var evictedUpTo: TaskID?
    /// The final statuses of the evicted tasks.
    public var evictedCounts: TaskCounts

    public init(
        ledger: LedgerID, term: Term, number: UInt64, isFirst: Bool, isLast: Bool, position: LogPosition,
        records: [TaskRecord],
        keys: [KeyBinding] = [], committed: UInt64, evictedUpTo: TaskID? = nil,
        evictedCounts: TaskCounts = TaskCounts()
    ) {
        self.ledger = ledger
        self.term = term
        self.number = number
        self.isFirst = isFirst
        self.isLast = isLast
        self.position = position
        self.records = records
        self.keys = keys
        self.committed = committed
        self.evictedUpTo = evictedUpTo
        self.evictedCounts = evictedCounts
    }
}

/// A replica's reply to an `AppendRequest` or a `CopyRequest`.
public enum ReplicaReply: Hashable, Sendable {
    /// The replica holds all entries up to this position.
    case held(LogPosition)
    /// The replica is receiving a full copy, and acknowledges no entries yet.
    case copying
    /// The replica has observed this term and rejects the sender's requests.
    case sealed(Term)
    /// The replica's log does not match at `previous`. `tail` has its possibly uncommitted entries after `offerAfter`,
    /// and `isComplete` is true if no more follow.
    case mismatch(last: LogPosition, tail: [LedgerEntry], isComplete: Bool)
}

/// Entries that only an unlisted replica may have, offered to a primary for adoption.
public struct OfferRequest: Hashable, Sendable {
    public var ledger: LedgerID
    public var tail: [LedgerEntry]
    /// The ledger in which the entries were committed, if that ledger was lost or has a different history. See
    /// `OrphanedCopy`.
    public var sourceLedger: LedgerID?

    public init(ledger: LedgerID, tail: [LedgerEntry], sourceLedger: LedgerID? = nil) {
        self.ledger = ledger
        self.tail = tail
        self.sourceLedger = sourceLedger
    }
}
