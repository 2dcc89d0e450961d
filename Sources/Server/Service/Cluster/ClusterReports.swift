public import ApusPrimitives
public import ApusTaskLedger
public import ApusViews
public import ApusWire

/// The state of one queue, aggregated over the whole cluster.
public struct QueueSummary: Sendable, Hashable {
    public var name: String
    /// The number of tasks in the ledgers, by status.
    public var depth: [TaskStatus: Int]
    /// How long the oldest ready task has been waiting. Nil if no task is ready.
    public var oldestAge: Duration?
    public var settings: QueueSettings
    /// Statistics for the last minute, summed over the nodes that responded.
    public var statistics: QueueStatistics
    /// The task types in this queue that an open circuit breaker is blocking, in ascending order.
    public var breakerBlockedTypes: [String] = []
    /// The number of waiting tasks for each wait reason. Nil if any node runs an older version.
    public var waiting: [WaitReason: UInt64]?  // Bound: at most one entry per wait reason.
    /// The nodes that did not respond, and whose tasks are therefore not counted.
    public var missing: [NodeName]

    public init(
        name: String, depth: [TaskStatus: Int], oldestAge: Duration?, settings: QueueSettings? = nil,
        statistics: QueueStatistics = QueueStatistics(), missing: [NodeName]
    ) {
        self.name = name
        self.settings = settings ?? QueueSettings(name: name)
        self.statistics = statistics
        self.depth = depth
        self.oldestAge = oldestAge
        self.missing = missing
    }
}

/// The state of the cluster as one node sees it, combined with the status that each other node reports.
public struct ClusterReport: Sendable, Hashable {
    public enum MemberState: String, Sendable {
        case alive
        case suspect
        /// The node stopped responding without announcing its departure.
        case dead
        /// The node announced its departure and left.
        case left
        /// The node is known through gossip, but is not in the view yet.
        case joining
        /// The node is in the view, but the reporting node has had no contact with it since the reporting node started.
        case absent
    }

    public struct MemberReport: Sendable, Hashable {
        public var name: NodeName
        public var state: MemberState
        /// When the member entered `state`, as observed by the reporting node.
        public var since: Timestamp
        public var generation: Generation
        public var incarnation: Incarnation
        public var profile: MemberProfile
        public var load: LoadDigest
        public var isVoter: Bool
        /// The time since the reporting node last received information about this member.
        public var dataAge: Duration
        /// The member's own status report. Nil if the member did not respond.
        public var status: NodeStatus?
        public var zone: String?
        /// Whether the member is out of service because of its disk or its links.
        public var isImpaired = false

        public init(
            name: NodeName, state: MemberState, since: Timestamp, generation: Generation, incarnation: Incarnation,
            profile: MemberProfile, load: LoadDigest, isVoter: Bool = false, dataAge: Duration = .zero,
            status: NodeStatus? = nil
        ) {
            self.name = name
            self.state = state
            self.since = since
            self.generation = generation
            self.incarnation = incarnation
            self.profile = profile
            self.load = load
            self.isVoter = isVoter
            self.dataAge = dataAge
            self.status = status
        }
    }

    public struct LedgerReport: Sendable, Hashable {
        public var id: LedgerID
        public var term: Term
        public var primary: NodeName
        public var secondaries: [NodeName]
        /// The node for which the ledger was created.
        public var founder: NodeName
        /// Whether the ledger's primary is a live member. If not, requests for its tasks get HTTP 503.
        public var isAvailable: Bool
        /// Whether the ledger has the configured number of replicas.
        public var isFullyReplicated: Bool
        /// The number of unfinished tasks. Nil if the primary did not respond.
        public var openTasks: UInt64?

        public init(
            id: LedgerID, term: Term, primary: NodeName, secondaries: [NodeName], founder: NodeName, isAvailable: Bool,
            isFullyReplicated: Bool, openTasks: UInt64?
        ) {
            self.id = id
            self.term = term
            self.primary = primary
            self.secondaries = secondaries
            self.founder = founder
            self.isAvailable = isAvailable
            self.isFullyReplicated = isFullyReplicated
            self.openTasks = openTasks
        }
    }

    /// A ledger that lost all of its listed replicas, and with them its unfinished tasks.
    public struct Loss: Sendable, Hashable {
        public var ledger: LedgerID
        public var primary: NodeName
        /// The number of the view that abandoned the ledger.
        public var view: UInt64
        /// The last known number of unfinished tasks. Nil if unknown.
        public var tasks: UInt64?

        public init(ledger: LedgerID, primary: NodeName, view: UInt64, tasks: UInt64?) {
            self.ledger = ledger
            self.primary = primary
            self.view = view
            self.tasks = tasks
        }
    }

    public var name: String
    public var id: ClusterID?
    public var respondingNode: NodeName
    public var viewNumber: UInt64
    public var viewDigest: UInt64
    /// False if two live members currently have different views.
    public var viewsAgree: Bool
    public var voters: [NodeName]
    public var copies: Int
    /// Current, departed and joining members, sorted by name.
    public var members: [MemberReport]
    public var ledgers: [LedgerReport]
    public var failovers: [Failover]
    public var losses: [Loss]
    /// Dead letter totals over the nodes that responded.
    public var deadLetters: NodeStatus.DeadLetters
    public var retention: NodeStatus.Retention
    /// Problems that need an operator's attention. Empty if the cluster is healthy.
    public var warnings: [String]
    /// Information for the operator that does not affect the cluster's health.
    public var notices: [String] = []
    /// The cluster's lifetime task counts. Nil if any node runs an older version.
    public var tasks: ClusterTaskTotals?
    /// Nil if no member has a zone.
    public var zones: ZoneSurvival?

    public init(
        name: String, id: ClusterID?, respondingNode: NodeName, viewNumber: UInt64, viewDigest: UInt64,
        viewsAgree: Bool,
        voters: [NodeName], copies: Int, members: [MemberReport], ledgers: [LedgerReport], failovers: [Failover],
        losses: [Loss], deadLetters: NodeStatus.DeadLetters = .init(), retention: NodeStatus.Retention = .init(),
        warnings: [String]
    ) {
        self.name = name
        self.id = id
        self.respondingNode = respondingNode
        self.viewNumber = viewNumber
        self.viewDigest = viewDigest
        self.viewsAgree = viewsAgree
        self.voters = voters
        self.copies = copies
        self.members = members
        self.ledgers = ledgers
        self.failovers = failovers
        self.losses = losses
        self.deadLetters = deadLetters
        self.retention = retention
        self.warnings = warnings
    }
}

/// The response to `/health`.
public struct NodeHealth: Sendable, Hashable {
    public enum Status: String, Sendable {
        case healthy
        /// The node is working, but something needs attention.
        case degraded
        case draining
        case starting
    }

    public var status: Status
    public var node: NodeName
    /// The number of live members.
    public var members: Int
    public var workers: Int
    /// The number of ready tasks in the whole cluster, according to gossip.
    public var pendingTasks: UInt64
    /// The number of completions that this node has recorded since it started.
    public var completedTasks: UInt64
    public var timestamp: Timestamp

    public init(
        status: Status, node: NodeName, members: Int, workers: Int, pendingTasks: UInt64, completedTasks: UInt64,
        timestamp: Timestamp
    ) {
        self.status = status
        self.node = node
        self.members = members
        self.workers = workers
        self.pendingTasks = pendingTasks
        self.completedTasks = completedTasks
        self.timestamp = timestamp
    }
}

/// Task counts over the whole lifetime of the cluster.
public struct ClusterTaskTotals: Sendable, Hashable {
    public var counts: TaskCounts
    /// The number of waiting tasks for each wait reason.
    public var reasons: [WaitReason: UInt64]  // Bound: at most one entry per wait reason.
    /// False if the counts are incomplete because an owner did not respond.
    public var isComplete = true

    public init(counts: TaskCounts, reasons: [WaitReason: UInt64]) {
        self.counts = counts
        self.reasons = reasons
    }
}
