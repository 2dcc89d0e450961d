public import ApusPrimitives
public import ApusService
public import ApusViews

/// The response body of `GET /api/cluster/recovery` and `POST /api/cluster/recover`. It lists the voting members and
/// the ledgers (replicated partitions of the tasks) that the cluster is missing.
public struct RecoveryDocument: ResponseDocument {
    public struct Ledger: ResponseDocument {
        @Field("id") public var id: UInt32
        /// The node that the ledger was created for. The ledger stores the tasks that were submitted to that node.
        @Field("founder") public var founder: String
        @Field("primary") public var primary: String
        @Field("replicas", "All nodes that hold an up-to-date replica of this task partition.")
        public var replicas: [String]
        @Field("living", "The nodes in `replicas` that are reachable and still have their data.")
        public var living: [String]

        public init() {}
    }

    public struct MissingVoter: ResponseDocument {
        @Field("name") public var name: String
        @Field("other_disk", "True if the node is reachable but has a different data directory than before.")
        public var hasOtherDisk: Bool

        public init() {}

        init(name: String, hasOtherDisk: Bool) {
            self.name = name
            self.hasOtherDisk = hasOtherDisk
        }
    }

    @Field("needed", "False if a quorum is reachable. Recovery is then rejected unless `give_up` is set.")
    public var isNeeded: Bool
    @Field("answered_by") public var respondingNode: String
    /// The number of the view that this report is based on.
    @Field("view") public var view: UInt64
    @Field("voters") public var voters: Int
    /// The number of voters that form a quorum.
    @Field("majority") public var majority: Int
    @Field("missing_voters") public var missingVoters: [MissingVoter]
    @Field(
        "lost_ledgers", "Ledgers (task partitions) with no up-to-date replica available. Recovery abandons their tasks."
    )
    public var lostLedgers: [Ledger]
    @Field("kept_ledgers") public var keptLedgers: [Ledger]
    @Field(
        "waiting_ledgers",
        "The entries of `kept_ledgers` that wait for an absent replica, because their reachable replicas may be incomplete."
    )
    public var waitingLedgers: [Ledger]?
    @Field(
        "forced_view",
        "The version of the cluster configuration that the recovery created. Null if no recovery took place.")
    public var forcedView: UInt64?

    public init() {}

    public init(_ report: RecoveryPreview, respondingNode: NodeName, forcedView: UInt64? = nil) {
        isNeeded = report.isNeeded
        self.respondingNode = respondingNode.rawValue
        view = report.viewNumber
        voters = report.voters
        majority = report.majority
        missingVoters = report.missingVoters.map {
            MissingVoter(name: $0.name.rawValue, hasOtherDisk: $0.hasOtherDisk)
        }
        lostLedgers = report.lostLedgers.map(Ledger.init)
        keptLedgers = report.keptLedgers.map(Ledger.init)
        waitingLedgers = report.waitingLedgers.map(Ledger.init)
        self.forcedView = forcedView
    }
}

extension RecoveryDocument.Ledger {
    init(_ ledger: RecoveryPreview.Ledger) {
        id = ledger.id.rawValue
        founder = ledger.founder.rawValue
        primary = ledger.primary.rawValue
        replicas = ledger.replicas.map(\.rawValue)
        living = ledger.living.map(\.rawValue)
    }
}
