public import ApusPrimitives
public import ApusService

/// A failover, in which a ledger got a new primary because its old primary was lost.
public struct FailoverDocument: ResponseDocument {
    @Field("ledger") public var ledger: UInt32
    @Field("term") public var term: UInt64
    @Field("from") public var from: String
    @Field("to") public var to: String
    @Field("at") public var at: Timestamp
    /// The number of unfinished tasks that the new primary found in its replica.
    @Field("recovered") public var recovered: UInt64
    /// When the new primary last received a message from the old primary. Nil if the node does not report failover
    /// progress. In that case, `decidedAt`, `wasRunning`, `firstStart` and `left` are also nil.
    @Field("last_heard", "When the new owner of the tasks last heard from the old owner.")
    public var lastHeard: Timestamp?
    @Field("decided_at", "When the new owner detected the failure. Null if it learned of it from a membership change.")
    public var decidedAt: Timestamp?
    @Field("was_running", "Attempts that the failover interrupted. Their tasks run again.")
    public var wasRunning: UInt64?
    @Field("first_start", "When the first task started after the failover. Null if none has.")
    public var firstStart: Timestamp?
    @Field("left", "Tasks taken over in the failover that are still unfinished.") public var left: UInt64?

    public init() {}

    public init(_ failover: Failover) {
        ledger = failover.ledger.rawValue
        term = failover.term.rawValue
        from = failover.from.rawValue
        to = failover.to.rawValue
        at = failover.at
        recovered = failover.recovered
        lastHeard = failover.progress?.lastContact
        decidedAt = failover.progress?.detectedAt
        wasRunning = failover.progress?.interrupted
        firstStart = failover.progress?.firstStart
        left = failover.progress?.remaining
    }
}
