/// A ledger that got a new primary since its old one was gone. Its times are by the clock of the new one.
public struct Failover: Hashable, Sendable {
    /// How it came to that, and what has become of the tasks.
    public struct Progress: Hashable, Sendable {
        /// When the new primary last heard of the old one; nil: it never did.
        public var lastContact: Timestamp?
        /// When it knew that the old one is gone; nil: the view told it.
        public var detectedAt: Timestamp?
        /// Tasks that the old primary's node was running: they begin again.
        public var interrupted: UInt64
        /// When the first task began; nil: none has.
        public var firstStart: Timestamp?
        /// Open tasks that the new primary still has of the ledger.
        public var remaining: UInt64

        public init(
            lastContact: Timestamp? = nil, detectedAt: Timestamp? = nil, interrupted: UInt64 = 0,
            firstStart: Timestamp? = nil,
            remaining: UInt64 = 0
        ) {
            self.lastContact = lastContact
            self.detectedAt = detectedAt
            self.interrupted = interrupted
            self.firstStart = firstStart
            self.remaining = remaining
        }
    }

    public var ledger: LedgerID
    public var term: Term
    public var from: NodeName
    public var to: NodeName
    public var at: Timestamp
    /// Tasks without an outcome that the new primary found in its copy.
    public var recovered: UInt64
    /// Nil: the new primary is of a version that does not tell.
    public var progress: Progress?

    public init(
        ledger: LedgerID, term: Term, from: NodeName, to: NodeName, at: Timestamp, recovered: UInt64,
        progress: Progress? = nil
    ) {
        self.ledger = ledger
        self.term = term
        self.from = from
        self.to = to
        self.at = at
        self.recovered = recovered
        self.progress = progress
    }
}
