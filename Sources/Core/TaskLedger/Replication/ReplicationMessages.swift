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
    /// If the logs have diverged, the replica returns its uncommitted entries after this sequence number. The primary
    /// increases the value to fetch many such entries over several requests.
    public var offerAfter: UInt64
    /// The gaps in the primary's log. Only a probe carries them, because a probe precedes every full copy.
    public var gaps: [LedgerGap] = []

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
    /// Identifies the full copy to which this chunk belongs, so that chunks of different copies are never combined.
    /// Unique within the term.
    public var number: UInt64
    public var isFirst: Bool
    public var isLast: Bool
    /// The primary's log position when it sent the chunk. Every entry up to this position is either reflected in a
    /// chunk or was already sent in an append request.
    public var position: LogPosition
    public var records: [TaskRecord]
    /// The idempotency keys that this chunk carries.
    public var keys: [KeyBinding]
    public var committed: UInt64
    /// The highest ID of a task that was evicted from the ledger. Nil if no task was evicted, or this is not the last
    /// chunk.
    public var evictedUpTo: TaskID?
    /// The number of evicted tasks with each final status.
    public var evictedCounts: TaskCounts

    /// The approximate size of the records and keys, in bytes.
    public var cost: Int { records.reduce(0) { $0 + $1.cost } + keys.reduce(0) { $0 + $1.cost } }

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
    /// The replica rejects the request, because it no longer accepts the sender's term. The value is the highest term
    /// that the replica has seen.
    case sealed(Term)
    /// The replica's log does not match the request. `last` is the replica's log position. `tail` holds its possibly
    /// uncommitted entries after the request's `offerAfter`, and `isComplete` is true if no more such entries follow.
    case mismatch(last: LogPosition, tail: [LedgerEntry], isComplete: Bool)
}

/// A request to a primary to merge entries into its ledger. The sender is a replica that the view does not list, and
/// may hold the only copy of those entries.
public struct OfferRequest: Hashable, Sendable {
    public var ledger: LedgerID
    public var tail: [LedgerEntry]
    /// The ledger from which the entries come, if they are being rescued from a ledger that was lost or whose history
    /// has diverged (see `OrphanedCopy`). Nil if the entries belong to `ledger` itself.
    public var sourceLedger: LedgerID?

    public init(ledger: LedgerID, tail: [LedgerEntry], sourceLedger: LedgerID? = nil) {
        self.ledger = ledger
        self.tail = tail
        self.sourceLedger = sourceLedger
    }
}

/// A message that a primary needs to send to a replica or to the voters.
public enum ReplicationEffect: Sendable {
    /// Send an append request to a replica. The caller passes the reply to `handleReply`, or reports a failure to
    /// `handleRequestFailure`.
    case append(AppendRequest, to: StoreHolder, epoch: UInt32)
    case copy(CopyRequest, to: StoreHolder, epoch: UInt32)
    /// Request that the voters promote the learner (a replica that was catching up) to a secondary. The request is
    /// valid only in `view`, because the primary's commits wait for the learner only during that view (rule R2).
    case requestPromotion(LedgerID, Term, learner: StoreHolder, view: UInt64)
    /// Report to the voters that a learner (a replica that is catching up) failed after its promotion was requested.
    /// The voters must then create a new view even if nothing else changes, because commits wait for the learner until
    /// the next view.
    case promotionFailed(LedgerID, Term, learner: StoreHolder, view: UInt64)
    /// Request that the voters remove a secondary that is disconnected or lags behind.
    case unreachable(LedgerID, Term, secondary: StoreHolder, view: UInt64)
}
