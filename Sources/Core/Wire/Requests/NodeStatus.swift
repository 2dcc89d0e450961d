public import ApusPrimitives

/// The status that a node reports to a peer that is assembling a cluster-wide report.
///
/// A new statistic is an optional property with a numbered field in `Codec.nodeStatus`, because nodes of the previous
/// release do not send it. `OwnedQueue.currentNodeStatus()` measures the value, and `MemberDocument` shows it in the HTTP API.
///
/// A record of independent statistics that mirrors one wire message. Related values are grouped in nested types.
public struct NodeStatus: Hashable, Sendable {
    public struct Ledger: Hashable, Sendable {
        public var id: LedgerID
        public var unfinished: UInt64
        /// The counts of all tasks that the ledger has ever held.
        public var counts: TaskCounts?

        public init(id: LedgerID, unfinished: UInt64) {
            self.id = id
            self.unfinished = unfinished
        }
    }

    public struct Queue: Hashable, Sendable {
        public var name: String
        /// The number of tasks in each status, indexed by the status's raw value.
        public var counts: [UInt64]
        /// How long the queue's oldest ready task has been waiting. Nil if no task is ready.
        public var oldestAge: Duration?
        /// The queue's activity in the last minute. Nil if nothing was measured.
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

    /// The state of the node's journal and of the disk that holds the journal.
    public struct Disk: Hashable, Sendable {
        public var journalBytes: UInt64
        public var isFull: Bool
        /// The value of the `--sync` setting, such as `always`.
        public var sync: String
        /// The time since the last sync. Nil before the process's first sync.
        public var sinceSync: Duration?
        public var worstSync: Duration
        /// The size of the files that tasks have left in the work directory.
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
        /// The time until the open circuit breaker allows a trial attempt. Nil if the breaker is half-open.
        public var cooldown: Duration?
        /// The queues that have tasks blocked by this circuit breaker.
        public var queues: [String]

        public init(taskType: String, cooldown: Duration?, queues: [String] = []) {
            self.taskType = taskType
            self.cooldown = cooldown
            self.queues = queues
        }
    }

    /// The durations of the node's event loop turns. The node cannot respond to anything else during a turn.
    public struct Turns: Hashable, Sendable {
        /// The 99.9th percentile of the turn duration.
        public var p999: Duration
        public var longest: Duration
        /// The 99.9th percentile of the CPU time per turn, which excludes time that the thread waited for a processor.
        public var p999Work: Duration
        public var longestWork: Duration

        public init(p999: Duration, longest: Duration, p999Work: Duration, longestWork: Duration) {
            self.p999 = p999
            self.longest = longest
            self.p999Work = p999Work
            self.longestWork = longestWork
        }
    }

    /// Whether the node can currently start and accept tasks, as far as the node knows.
    public struct Readiness: Hashable, Sendable {
        /// Whether the node holds a valid permit to start tasks.
        public var mayStart: Bool
        public var reachesMajority: Bool
        /// The reason why the node rejects submissions. Nil if the node accepts them.
        public var notReadyReason: String?

        public init(mayStart: Bool, reachesMajority: Bool, notReadyReason: String?) {
            self.mayStart = mayStart
            self.reachesMajority = reachesMajority
            self.notReadyReason = notReadyReason
        }
    }

    /// The outcomes retained in the node's ledgers (excluding dead letters), and the size of the queued data.
    public struct Retention: Hashable, Sendable {
        public var outcomes: UInt64
        public var outcomeBytes: UInt64
        /// The number of outcomes evicted early because of retention limits, since process start.
        public var evicted: UInt64
        /// The total bytes of unfinished tasks, and of outcomes that are not yet written to the Redis registry.
        public var queuedBytes: UInt64
        /// The age up to which results are available. Nil if none is missing before its `result_ttl`.
        public var achieved: Duration?

        public init(outcomes: UInt64 = 0, outcomeBytes: UInt64 = 0, evicted: UInt64 = 0, queuedBytes: UInt64 = 0) {
            self.outcomes = outcomes
            self.outcomeBytes = outcomeBytes
            self.evicted = evicted
            self.queuedBytes = queuedBytes
        }
    }

    /// The idempotency keys stored in the node's ledgers.
    public struct Keys: Hashable, Sendable {
        public var count: UInt64
        /// The size in bytes of the idempotency keys in the node's fullest ledger.
        public var bytes: UInt64
        /// The maximum size of the keys in one ledger, in bytes.
        public var limit: UInt64

        public init(count: UInt64, bytes: UInt64, limit: UInt64) {
            self.count = count
            self.bytes = bytes
            self.limit = limit
        }

        /// The percentage of the limit that is in use. Nil if the usage is below the warning threshold.
        public var warningPercent: UInt64? {
            let percent = bytes / max(limit / 100, 1)
            return percent >= Limits.keyWarningPercent ? percent : nil
        }
    }

    /// The large results that the node stores as files.
    public struct Files: Hashable, Sendable {
        public var count: UInt64
        public var bytes: UInt64
        /// The number of bytes that result files may currently use on the node's disk.
        public var limit: UInt64

        public init(count: UInt64, bytes: UInt64, limit: UInt64) {
            self.count = count
            self.bytes = bytes
            self.limit = limit
        }
    }

    /// The dead letters that the node retains.
    public struct DeadLetters: Hashable, Sendable {
        public var count: UInt64
        public var bytes: UInt64
        /// The time at which the oldest dead letter failed. Nil if there are no dead letters.
        public var oldest: Timestamp?
        /// The number of dead letters evicted because of retention limits, since process start.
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
    /// Whether the node is connected to Redis. Nil if no registry is configured.
    public var isRegistryConnected: Bool?
    public var ledgers: [Ledger]
    public var queues: [Queue]
    public var failovers: [Failover]
    public var disk: Disk
    public var readiness: Readiness
    public var deadLetters: DeadLetters
    public var retention: Retention
    /// The event loop's turn durations.
    public var turns: Turns?
    /// The node's open and half-open circuit breakers.
    public var breakers: [Breaker] = []
    /// Statistics of the tasks that this node owns, for each recently active task type.
    public var types: [TypeStats] = []
    /// The node's health warnings. Each is one sentence that includes the remedy.
    public var warnings: [String] = []
    /// The idempotency key usage.
    public var keys: Keys?
    /// The result file usage.
    public var files: Files?
    /// The reason why the registry is not connected, using the error message from Redis if there is one. Nil if there
    /// is no problem to report.
    public var registryProblem: String?
    /// The workers that poll this node for tasks, or did so in the last few minutes.
    public var workers: [WorkerSnapshot] = []
    /// The leases that workers hold on this node's tasks, including workers that poll other nodes.
    public var workerLeases: [WorkerLeaseSummary] = []
    /// Task types that this node first saw in the last few seconds, and that other nodes may not know yet.
    public var newTypes: [String] = []
    /// The highest feature level that the node supports.
    public var featureLevel: UInt64 = 0
    /// The node's waiting tasks, counted by reason.
    public var waiting: [WaitingTasks]?
    /// The number of tasks that completed in the node's slots, whereas `completed` counts those that the node owns.
    public var ran: UInt64?
    /// Whether large results of the node's tasks have too few or badly placed replicas.
    public var isRepairingResults = false
    /// Whether the node's executable was compiled without optimization.
    public var isDebugBuild = false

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
    /// The maximum number of task types that one node can run.
    public static let servedTypes = 10_000
    /// The maximum number of busy execution slots that one node status lists. The limit exceeds a node's slot count,
    /// because a stuck handler keeps running alongside its slot's next task, and both are listed.
    static let busySlots = 65_536
    /// The number of recent failovers that a node remembers.
    public static let rememberedFailovers = 64
    /// The maximum number of queues in one status response.
    public static let reportedQueues = 10_000
    /// The maximum number of blocked queues that are reported for one circuit breaker.
    public static let heldQueues = 100
    /// The maximum length of a human-readable reason, such as why a node rejects submissions.
    static let reasonBytes = 1024
    /// The maximum number of health warnings in one node's status.
    static let nodeWarnings = 64
    /// The percentage of the idempotency key capacity at which operators get a warning.
    static let keyWarningPercent: UInt64 = 80
}
