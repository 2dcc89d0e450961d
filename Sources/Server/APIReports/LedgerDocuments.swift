public import ApusAPIModel
public import ApusPrimitives
import ApusService

/// One ledger (a replicated partition of the tasks) in the response of `GET /api/cluster`.
public struct LedgerDocument: ResponseDocument {
    @Field("id") public var id: UInt32
    @Field("term") public var term: UInt64
    @Field("primary") public var primary: String
    @Field("backups") public var secondaries: [String]
    /// The node that the ledger was created for. The ledger stores the tasks that were submitted to that node.
    @Field("founder") public var founder: String
    /// Whether the ledger is available. If false, requests for its tasks fail with 503.
    @Field("available") public var isAvailable: Bool
    @Field("fully_replicated") public var isFullyReplicated: Bool
    /// The number of unfinished tasks. Nil if the primary did not respond.
    @Field("open_tasks") public var openTasks: UInt64?

    public init() {}

    init(_ ledger: ClusterReport.LedgerReport) {
        id = ledger.id.rawValue
        term = ledger.term.rawValue
        primary = ledger.primary.rawValue
        secondaries = ledger.secondaries.map(\.rawValue)
        founder = ledger.founder.rawValue
        isAvailable = ledger.isAvailable
        isFullyReplicated = ledger.isFullyReplicated
        openTasks = ledger.openTasks
    }
}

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

/// A ledger (a partition of the tasks) that was lost because all its replicas were lost.
public struct LedgerLossDocument: ResponseDocument {
    @Field("ledger") public var ledger: UInt32
    @Field("primary") public var primary: String
    /// The number of the cluster view in which the ledger was declared lost.
    @Field("view") public var view: UInt64
    /// The last known number of unfinished tasks in the ledger. Nil if unknown.
    @Field("tasks") public var tasks: UInt64?

    public init() {}

    init(_ loss: ClusterReport.Loss) {
        ledger = loss.ledger.rawValue
        primary = loss.primary.rawValue
        view = loss.view
        tasks = loss.tasks
    }
}
