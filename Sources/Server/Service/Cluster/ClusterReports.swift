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
    /// The number of waiting tasks for each wait reason.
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
    public var ledgers: [LedgerDocument]
    public var failovers: [Failover]
    public var losses: [LedgerLossDocument]
    /// Dead letter totals over the nodes that responded.
    public var deadLetters: NodeStatus.DeadLetters
    public var retention: NodeStatus.Retention
    /// Problems that need an operator's attention. Empty if the cluster is healthy.
    public var warnings: [String]
    /// Information for the operator that does not affect the cluster's health.
    public var notices: [String] = []
    /// The cluster's lifetime task counts. Nil if the node has no view.
    public var tasks: ClusterTaskTotals?
    /// Nil if no member has a zone.
    public var zones: ZoneSurvival?

    public init(
        name: String, id: ClusterID?, respondingNode: NodeName, viewNumber: UInt64, viewDigest: UInt64,
        viewsAgree: Bool,
        voters: [NodeName], copies: Int, members: [MemberReport], ledgers: [LedgerDocument], failovers: [Failover],
        losses: [LedgerLossDocument], deadLetters: NodeStatus.DeadLetters = .init(),
        retention: NodeStatus.Retention = .init(),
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
