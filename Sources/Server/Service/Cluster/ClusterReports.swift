public import ApusPrimitives
public import ApusTaskLedger
public import ApusViews

/// The slots of one node.
public struct NodeSlots: Sendable, Hashable {
    public struct Slot: Sendable, Hashable {
        public var index: Int
        /// Nil: free.
        public var task: TaskID?
        public var taskType: String?
        public var queue: String?
        /// The owner of the task.
        public var owner: NodeName?
        public var since: Timestamp?

        public init(
            index: Int, task: TaskID? = nil, taskType: String? = nil, queue: String? = nil, owner: NodeName? = nil,
            since: Timestamp? = nil
        ) {
            self.index = index
            self.task = task
            self.taskType = taskType
            self.queue = queue
            self.owner = owner
            self.since = since
        }
    }

    public var node: NodeName
    /// False: the node did not answer, so nothing is known of its slots.
    public var isReachable: Bool
    public var slots: [Slot]
    public var taskTypes: [String]

    public init(node: NodeName, isReachable: Bool, slots: [Slot], taskTypes: [String]) {
        self.node = node
        self.isReachable = isReachable
        self.slots = slots
        self.taskTypes = taskTypes
    }
}

/// One queue, over the whole cluster.
public struct QueueSummary: Sendable, Hashable {
    public var name: String
    /// Tasks in each status that the ledgers hold.
    public var depth: [TaskStatus: Int]
    /// How long the oldest ready task has been waiting.
    public var oldestAge: Duration?
    public var settings: QueueSettings
    /// Of the last minute, of the nodes that answer.
    public var statistics: QueueStatistics
    /// Types of tasks that wait in it for a circuit breaker, ascending.
    public var breakerBlockedTypes: [String] = []
    /// Nil: a node is of an earlier version.
    public var waiting: [WaitReason: UInt64]?  // Bound: reasons.
    /// Nodes that did not answer.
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

/// The cluster as one node sees it, with what the others say of themselves.
public struct ClusterReport: Sendable, Hashable {
    public enum MemberState: String, Sendable {
        case alive
        case suspect
        /// Gone without a word.
        case dead
        /// Gone as announced.
        case left
        /// Known to gossip, and not yet in the view.
        case joining
        /// Listed by the view, and never heard of since this node's process began.
        case absent
    }

    public struct MemberReport: Sendable, Hashable {
        public var name: NodeName
        public var state: MemberState
        /// Since when it is in that state, as far as this node knows.
        public var since: Timestamp
        public var generation: Generation
        public var incarnation: Incarnation
        public var profile: MemberProfile
        public var load: LoadDigest
        public var isVoter: Bool
        /// Age of what is told about it.
        public var dataAge: Duration
        /// What it says of itself; nil: it did not answer.
        public var status: NodeStatus?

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
        public var backups: [NodeName]
        /// The node that it was made for.
        public var founder: NodeName
        /// Whether its primary is a living member: else its tasks answer 503.
        public var isAvailable: Bool
        /// As many copies as the setting asks for.
        public var isFullyReplicated: Bool
        /// Tasks without an outcome; nil if the primary did not answer.
        public var openTasks: UInt64?

        public init(
            id: LedgerID, term: Term, primary: NodeName, backups: [NodeName], founder: NodeName, isAvailable: Bool,
            isFullyReplicated: Bool, openTasks: UInt64?
        ) {
            self.id = id
            self.term = term
            self.primary = primary
            self.backups = backups
            self.founder = founder
            self.isAvailable = isAvailable
            self.isFullyReplicated = isFullyReplicated
            self.openTasks = openTasks
        }
    }

    /// A ledger of which no listed copy is left: what was not yet ended in it is gone.
    public struct Loss: Sendable, Hashable {
        public var ledger: LedgerID
        public var primary: NodeName
        /// The view that gave it up.
        public var view: UInt64
        /// Open tasks as last heard of; nil if nobody knows.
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
    /// False: two living members have different views at this moment.
    public var viewsAgree: Bool
    public var voters: [NodeName]
    public var copies: Int
    /// Ascending by name: members, those that are gone, and those about to join.
    public var members: [MemberReport]
    public var ledgers: [LedgerReport]
    public var failovers: [Failover]
    public var losses: [Loss]
    /// Of the nodes that answer.
    public var deadLetters: NodeStatus.DeadLetters
    public var retention: NodeStatus.Retention
    /// What a user should know or do; empty if all is well.
    public var warnings: [String]
    /// What a user should know of a cluster that is healthy all the same.
    public var notices: [String] = []
    /// Nil: a node is of an earlier version.
    public var tasks: ClusterTaskTotals?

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

/// What `/health` tells.
public struct NodeHealth: Sendable, Hashable {
    public enum Status: String, Sendable {
        case healthy
        /// It works, and something needs attention.
        case degraded
        case draining
        case starting
    }

    public var status: Status
    public var node: NodeName
    /// Living members of the view.
    public var members: Int
    public var workers: Int
    /// Over the whole cluster, as gossip tells it.
    public var pendingTasks: UInt64
    /// Recorded by this node since it began.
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
