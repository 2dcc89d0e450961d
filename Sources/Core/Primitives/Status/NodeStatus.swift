/// What a node tells a peer about itself, for reports of the whole cluster.
public struct NodeStatus: Hashable, Sendable {
    public struct Ledger: Hashable, Sendable {
        public var id: LedgerID
        public var unfinished: UInt64
        /// All tasks that it ever had; nil: a node of an earlier version.
        public var counts: TaskCounts?

        public init(id: LedgerID, unfinished: UInt64, counts: TaskCounts? = nil) {
            self.id = id
            self.counts = counts
            self.unfinished = unfinished
        }
    }

    public struct Queue: Hashable, Sendable {
        public var name: String
        /// By the raw value of the status.
        public var counts: [UInt64]
        /// How long its oldest ready task has been waiting; nil: none is ready.
        public var oldestAge: Duration?
        /// Nil: nothing was measured.
        public var statistics: QueueStatistics?

        public init(
            name: String, counts: [UInt64], oldestAge: Duration? = nil, statistics: QueueStatistics? = nil
        ) {
            self.name = name
            self.counts = counts
            self.oldestAge = oldestAge
            self.statistics = statistics
        }
    }

    public struct Slot: Hashable, Sendable {
        public var index: UInt32
        public var task: TaskID
        public var taskType: String
        public var queue: String
        public var ledger: LedgerID
        public var since: Timestamp

        public init(index: UInt32, task: TaskID, taskType: String, queue: String, ledger: LedgerID, since: Timestamp) {
            self.index = index
            self.task = task
            self.taskType = taskType
            self.queue = queue
            self.ledger = ledger
            self.since = since
        }
    }

    /// Its journal, and the disk that it is on.
    public struct Disk: Hashable, Sendable {
        public var journalBytes: UInt64
        public var isFull: Bool
        /// As the setting says it: `always`.
        public var sync: String
        /// Nil before the first sync of the process.
        public var sinceSync: Duration?
        public var worstSync: Duration
        /// Files that tasks have left in the work folder; nil: a node of an earlier version.
        public var workBytes: UInt64?

        public init(
            journalBytes: UInt64, isFull: Bool, sync: String, sinceSync: Duration?, worstSync: Duration,
            workBytes: UInt64? = nil
        ) {
            self.workBytes = workBytes
            self.journalBytes = journalBytes
            self.isFull = isFull
            self.sync = sync
            self.sinceSync = sinceSync
            self.worstSync = worstSync
        }
    }

    public struct Breaker: Hashable, Sendable {
        public var taskType: String
        /// Nil: it is half-open.
        public var cooldown: Duration?
        /// Of tasks that wait for it.
        public var queues: [String]

        public init(taskType: String, cooldown: Duration?, queues: [String] = []) {
            self.taskType = taskType
            self.cooldown = cooldown
            self.queues = queues
        }
    }

    /// How long the turns of its loop take: so long it answers nobody.
    public struct Turns: Hashable, Sendable {
        /// 99.9 % take no longer.
        public var p999: Duration
        public var longest: Duration
        /// Of these, what the loop's thread has worked: the rest it waited for a processor.
        public var p999Work: Duration
        public var longestWork: Duration

        public init(p999: Duration, longest: Duration, p999Work: Duration, longestWork: Duration) {
            self.p999 = p999
            self.longest = longest
            self.p999Work = p999Work
            self.longestWork = longestWork
        }
    }

    /// What it may do, as far as it knows.
    public struct Readiness: Hashable, Sendable {
        /// A majority of the voters has just let it start tasks.
        public var mayStart: Bool
        public var reachesMajority: Bool
        /// Why it takes no submissions; nil: it does.
        public var notReadyReason: String?

        public init(mayStart: Bool, reachesMajority: Bool, notReadyReason: String?) {
            self.mayStart = mayStart
            self.reachesMajority = reachesMajority
            self.notReadyReason = notReadyReason
        }
    }

    /// What has ended and is kept in its ledgers, but for dead letters; and what is held and bounded.
    public struct Retention: Hashable, Sendable {
        public var outcomes: UInt64
        public var outcomeBytes: UInt64
        /// Given up for the bounds before their time, since the process began.
        public var evicted: UInt64
        /// Of open tasks, and outcomes that the registry lacks.
        public var queuedBytes: UInt64

        public init(outcomes: UInt64 = 0, outcomeBytes: UInt64 = 0, evicted: UInt64 = 0, queuedBytes: UInt64 = 0) {
            self.outcomes = outcomes
            self.outcomeBytes = outcomeBytes
            self.evicted = evicted
            self.queuedBytes = queuedBytes
        }
    }

    /// The idempotency keys that its ledgers remember.
    public struct Keys: Hashable, Sendable {
        public var count: UInt64
        /// Of the ledger whose keys take most.
        public var bytes: UInt64
        /// What they may take in each.
        public var limit: UInt64

        public init(count: UInt64, bytes: UInt64, limit: UInt64) {
            self.count = count
            self.bytes = bytes
            self.limit = limit
        }

        /// In percent, if there is little room left; else nil.
        public var warningPercent: UInt64? {
            let percent = bytes / max(limit / 100, 1)
            return percent >= Limits.keyWarningPercent ? percent : nil
        }
    }

    /// The large results that it keeps as files.
    public struct Files: Hashable, Sendable {
        public var count: UInt64
        public var bytes: UInt64
        /// What they may take on its disk now.
        public var limit: UInt64

        public init(count: UInt64, bytes: UInt64, limit: UInt64) {
            self.count = count
            self.bytes = bytes
            self.limit = limit
        }
    }

    /// Its dead letters.
    public struct DeadLetters: Hashable, Sendable {
        public var count: UInt64
        public var bytes: UInt64
        /// When the oldest one failed.
        public var oldest: Timestamp?
        /// Given up for the bounds, since the process began.
        public var dropped: UInt64

        public init(count: UInt64 = 0, bytes: UInt64 = 0, oldest: Timestamp? = nil, dropped: UInt64 = 0) {
            self.count = count
            self.bytes = bytes
            self.oldest = oldest
            self.dropped = dropped
        }
    }

    public var node: NodeID
    public var viewNumber: UInt64
    public var viewDigest: UInt64
    public var load: LoadDigest
    public var slotCount: UInt32
    public var busy: [Slot]
    public var taskTypes: [String]
    public var completed: UInt64
    public var failed: UInt64
    public var duplicatesDiscarded: UInt64
    public var stolen: UInt64
    public var unwrittenResults: UInt64
    /// Nil: no registry.
    public var isRegistryConnected: Bool?
    public var ledgers: [Ledger]
    public var queues: [Queue]
    public var failovers: [Failover]
    public var disk: Disk
    public var readiness: Readiness
    public var deadLetters: DeadLetters
    public var retention: Retention
    /// Nil: a node of an earlier version.
    public var turns: Turns?
    /// Circuit breakers of this owner that are not closed.
    public var breakers: [Breaker] = []
    /// Of the types of its tasks that were in use lately.
    public var types: [TypeStats] = []
    /// What it knows to be wrong with itself: a sentence each, with what ends it.
    public var warnings: [String] = []
    /// Nil: a node of an earlier version.
    public var keys: Keys?
    /// The same.
    public var files: Files?
    /// Why its registry is not connected, in the registry's words if it has any.
    public var registryProblem: String?
    /// Who asks for tasks at it, or did in the last minutes.
    public var workers: [WorkerSnapshot] = []
    /// What workers have of its tasks, wherever they ask.
    public var workerLeases: [WorkerLeaseSummary] = []
    /// Types of tasks that it has heard of in the last seconds: others may not have.
    public var newTypes: [String] = []
    /// Which settings it can read beyond those of the first versions, as a number that grows.
    public var featureLevel: UInt64 = 0
    /// Why its tasks wait; nil: a node of an earlier version.
    public var waiting: [WaitingTasks]?

    public init(
        node: NodeID, viewNumber: UInt64, viewDigest: UInt64, load: LoadDigest, slotCount: UInt32, busy: [Slot],
        taskTypes: [String], completed: UInt64, failed: UInt64, duplicatesDiscarded: UInt64, stolen: UInt64,
        unwrittenResults: UInt64, isRegistryConnected: Bool?, ledgers: [Ledger], queues: [Queue],
        failovers: [Failover], disk: Disk, readiness: Readiness,
        deadLetters: DeadLetters = DeadLetters(), retention: Retention = Retention(), turns: Turns? = nil
    ) {
        self.node = node
        self.viewNumber = viewNumber
        self.viewDigest = viewDigest
        self.load = load
        self.slotCount = slotCount
        self.busy = busy
        self.taskTypes = taskTypes
        self.completed = completed
        self.failed = failed
        self.duplicatesDiscarded = duplicatesDiscarded
        self.stolen = stolen
        self.unwrittenResults = unwrittenResults
        self.isRegistryConnected = isRegistryConnected
        self.ledgers = ledgers
        self.queues = queues
        self.failovers = failovers
        self.disk = disk
        self.readiness = readiness
        self.deadLetters = deadLetters
        self.retention = retention
        self.turns = turns
    }
}

extension Limits {
    /// Percent of the room for idempotency keys from which on people are warned.
    static let keyWarningPercent: UInt64 = 80
}
