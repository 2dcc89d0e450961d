public import ApusAPIModel
public import ApusPrimitives
import ApusService

/// One ledger in the response of `GET /api/cluster`.
public struct LedgerDocument: EncodedDocument {
    public var id: UInt32
    public var term: UInt64
    public var primary: String
    public var backups: [String]
    /// The node for which the ledger was created, and at which its tasks were submitted.
    public var founder: String
    /// Whether the ledger is available. If false, requests for its tasks fail with 503.
    public var isAvailable: Bool
    public var isFullyReplicated: Bool
    /// The number of unfinished tasks. Nil if the primary did not respond.
    public var openTasks: UInt64?

    enum CodingKeys: String, CodingKey {
        case id, term, primary, backups, founder
        case isAvailable = "available"
        case isFullyReplicated = "fully_replicated"
        case openTasks = "open_tasks"
    }

    init(_ ledger: ClusterReport.LedgerReport) {
        id = ledger.id.rawValue
        term = ledger.term.rawValue
        primary = ledger.primary.rawValue
        backups = ledger.backups.map(\.rawValue)
        founder = ledger.founder.rawValue
        isAvailable = ledger.isAvailable
        isFullyReplicated = ledger.isFullyReplicated
        openTasks = ledger.openTasks
    }
}

/// A failover, in which a ledger got a new primary because its old primary was lost.
public struct FailoverDocument: EncodedDocument {
    public var ledger: UInt32
    public var term: UInt64
    public var from: String
    public var to: String
    public var at: Timestamp
    /// The number of unfinished tasks that the new primary found in its replica.
    public var recovered: UInt64
    /// The time at which the new primary last heard from the old primary. This and the following fields are nil if the
    /// node does not report them.
    public var lastHeard: Timestamp?
    /// The time at which the new primary detected the failure. Nil if it learned of the failure from a new view.
    public var decidedAt: Timestamp?
    /// The number of tasks that were running on the old primary's node. These tasks run again.
    public var wasRunning: UInt64?
    /// The time at which the first task started after the failover. Nil if no task has started yet.
    public var firstStart: Timestamp?
    /// The number of the ledger's tasks that are still unfinished on the new primary.
    public var left: UInt64?

    enum CodingKeys: String, CodingKey {
        case ledger, term, from, to, at, recovered
        case lastHeard = "last_heard"
        case decidedAt = "decided_at"
        case wasRunning = "was_running"
        case firstStart = "first_start"
        case left
    }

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

/// A ledger that was lost with all its replicas.
public struct LedgerLossDocument: EncodedDocument {
    public var ledger: UInt32
    public var primary: String
    /// The number of the view that abandoned the ledger.
    public var view: UInt64
    /// The last known number of unfinished tasks in the ledger. Nil if unknown.
    public var tasks: UInt64?

    init(_ loss: ClusterReport.Loss) {
        ledger = loss.ledger.rawValue
        primary = loss.primary.rawValue
        view = loss.view
        tasks = loss.tasks
    }
}
