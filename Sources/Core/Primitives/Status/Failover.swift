/// A record of a ledger getting a new primary because the old primary was gone. All times are from the new primary's
/// clock.
public struct Failover: Hashable, Sendable {
    /// The timeline of a failover, and the recovery progress of the ledger's tasks.
    public struct Progress: Hashable, Sendable {
        /// The time of the new primary's last contact with the old primary. Nil if they never had contact.
        public var lastContact: Timestamp?
        /// The time at which the new primary detected the old primary's failure. Nil if the new primary learned of the
        /// failure only from the view that promoted it.
        public var detectedAt: Timestamp?
        /// The number of tasks that were running on the old primary's node and must start again.
        public var interrupted: UInt64
        /// The time at which the ledger's first task started after the failover. Nil if no task has started yet.
        public var firstStart: Timestamp?
        /// The number of unfinished tasks that remain in the ledger.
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
    /// The number of unfinished tasks that the new primary found in its replica.
    public var recovered: UInt64
    /// The failover's progress. Nil if the new primary runs a release that does not report it.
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
