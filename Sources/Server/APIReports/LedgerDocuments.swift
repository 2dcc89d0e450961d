public import ApusAPIModel
public import ApusPrimitives
import ApusService

/// One ledger in the answer of `GET /api/cluster`.
public struct LedgerDocument: EncodedDocument {
    public var id: UInt32
    public var term: UInt64
    public var primary: String
    public var backups: [String]
    /// The node that it was made for: its tasks were submitted there.
    public var founder: String
    /// False: its tasks answer 503.
    public var isAvailable: Bool
    public var isFullyReplicated: Bool
    /// Tasks without an outcome; nil if the primary did not answer.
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

/// A ledger that got a new primary since its old one was gone.
public struct FailoverDocument: EncodedDocument {
    public var ledger: UInt32
    public var term: UInt64
    public var from: String
    public var to: String
    public var at: Timestamp
    /// Tasks without an outcome that the new primary found in its copy.
    public var recovered: UInt64
    /// When the new primary last heard of the old one. This and what follows is nil if its node does not tell.
    public var lastHeard: Timestamp?
    /// When it knew that the old one is gone; nil: the view told it.
    public var decidedAt: Timestamp?
    /// Tasks that the old primary's node was running: they begin again.
    public var wasRunning: UInt64?
    /// When the first task began; nil: none has.
    public var firstStart: Timestamp?
    /// Open tasks that the new primary still has of the ledger.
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

/// A ledger of which no copy is left.
public struct LedgerLossDocument: EncodedDocument {
    public var ledger: UInt32
    public var primary: String
    /// Number of the view that gave it up.
    public var view: UInt64
    /// Open tasks as last heard of; nil if nobody knows.
    public var tasks: UInt64?

    init(_ loss: ClusterReport.Loss) {
        ledger = loss.ledger.rawValue
        primary = loss.primary.rawValue
        view = loss.view
        tasks = loss.tasks
    }
}
