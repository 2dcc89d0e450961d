public import ApusPrimitives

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

    public init(
        id: LedgerID, term: Term, primary: NodeName, secondaries: [NodeName], founder: NodeName, isAvailable: Bool,
        isFullyReplicated: Bool, openTasks: UInt64?
    ) {
        self.id = id.rawValue
        self.term = term.rawValue
        self.primary = primary.rawValue
        self.secondaries = secondaries.map(\.rawValue)
        self.founder = founder.rawValue
        self.isAvailable = isAvailable
        self.isFullyReplicated = isFullyReplicated
        self.openTasks = openTasks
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

    public init(ledger: LedgerID, primary: NodeName, view: UInt64, tasks: UInt64?) {
        self.ledger = ledger.rawValue
        self.primary = primary.rawValue
        self.view = view
        self.tasks = tasks
    }
}
