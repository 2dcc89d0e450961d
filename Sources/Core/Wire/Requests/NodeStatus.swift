public import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// The status that a node reports to a peer that is assembling a cluster-wide report.
///
/// A new statistic is an optional property with a numbered field in the codec below, because nodes of earlier releases
/// do not send it. `OwnedQueue.currentNodeStatus()` measures the value, and `MemberDocument` shows it in the HTTP API.
///
/// A record of independent statistics that mirrors one wire message. Related values are grouped in nested types.
public struct NodeStatus: Hashable, Sendable {
    public struct Ledger: Hashable, Sendable {
        public var id: LedgerID
        public var unfinished: UInt64
        /// The counts of all tasks that the ledger has ever held. Nil if the node runs an earlier release.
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
        /// The size of the files that tasks have left in the work directory. Nil if the node runs an earlier release.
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
    /// The event loop's turn durations. Nil if the node runs an earlier release.
    public var turns: Turns?
    /// The node's open and half-open circuit breakers.
    public var breakers: [Breaker] = []
    /// Statistics of the tasks that this node owns, for each recently active task type.
    public var types: [TypeStats] = []
    /// The node's health warnings. Each is one sentence that includes the remedy.
    public var warnings: [String] = []
    /// The idempotency key usage. Nil if the node runs an earlier release.
    public var keys: Keys?
    /// The result file usage. Nil if the node runs an earlier release.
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
    /// The highest feature level that the node supports. 0 if the node reports none.
    public var featureLevel: UInt64 = 0
    /// The node's waiting tasks, counted by reason. Nil if the node runs an earlier release.
    public var waiting: [WaitingTasks]?
    /// The number of tasks that completed in the node's slots, whereas `completed` counts those that the node owns. Nil
    /// if the node runs an earlier release.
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

extension ByteWriter {
    public mutating func writeNodeStatus(_ value: NodeStatus) {
        writeNodeID(value.node)
        writeUInt64(value.viewNumber)
        writeUInt64(value.viewDigest)
        writeLoadDigest(value.load)
        writeVarint(UInt64(value.slotCount))
        writeArray(value.busy) { writer, slot in
            writer.writeVarint(UInt64(slot.index))
            writer.writeTaskID(slot.task)
            writer.writeString(slot.taskType)
            writer.writeString(slot.queue)
            writer.writeLedgerID(slot.ledger)
            writer.writeTimestamp(slot.since)
        }
        writeArray(value.taskTypes) { $0.writeString($1) }
        for counter in [
            value.completed, value.failed, value.duplicatesDiscarded, value.stolen, value.unwrittenResults,
        ] { writeVarint(counter) }
        writeOptional(value.isRegistryConnected) { $0.writeBool($1) }
        writeArray(value.ledgers) { writer, ledger in
            writer.writeLedgerID(ledger.id)
            writer.writeVarint(ledger.unfinished)
        }
        writeArray(value.queues) { writer, queue in
            writer.writeString(queue.name)
            writer.writeArray(queue.counts) { $0.writeVarint($1) }
            writer.writeOptional(queue.oldestAge) { $0.writeDuration($1) }
            writer.writeOptional(queue.statistics) { writer, statistics in
                writer.writeVarint(statistics.arrivals)
                writer.writeVarint(statistics.completions)
                writer.writeArray(statistics.waits.counts) { $0.writeVarint(UInt64($1)) }
                writer.writeArray(statistics.runs.counts) { $0.writeVarint(UInt64($1)) }
                writer.writeDuration(statistics.span)
            }
        }
        writeArray(value.failovers) { $0.writeFailover($1) }
        writeVarint(value.disk.journalBytes)
        writeBool(value.disk.isFull)
        writeTruncatedString(value.disk.sync, maxBytes: Limits.nameBytes)
        writeOptional(value.disk.sinceSync) { $0.writeDuration($1) }
        writeDuration(value.disk.worstSync)
        writeBool(value.readiness.mayStart)
        writeBool(value.readiness.reachesMajority)
        writeOptional(value.readiness.notReadyReason) { $0.writeTruncatedString($1, maxBytes: Limits.reasonBytes) }
        for counter in [value.deadLetters.count, value.deadLetters.bytes, value.deadLetters.dropped] {
            writeVarint(counter)
        }
        writeOptional(value.deadLetters.oldest) { $0.writeTimestamp($1) }
        let retention = value.retention
        for counter in [retention.outcomes, retention.outcomeBytes, retention.evicted, retention.queuedBytes] {
            writeVarint(counter)
        }
        writeField(1, value.turns) { writer, turns in
            writer.writeDuration(turns.p999)
            writer.writeDuration(turns.longest)
            writer.writeDuration(turns.p999Work)
            writer.writeDuration(turns.longestWork)
        }
        writeField(2, value.breakers, unlessEqualTo: []) { writer, breakers in
            writer.writeArray(breakers) { writer, breaker in
                writer.writeString(breaker.taskType)
                writer.writeOptional(breaker.cooldown) { $0.writeDuration($1) }
                writer.writeArray(breaker.queues) { $0.writeString($1) }
            }
        }
        // Write the failovers' progress as a separate field of the status. The original encoding of a failover has no
        // numbered fields, so it cannot be extended.
        writeField(3, value.failovers.compactMap(\.progress), unlessEqualTo: []) {
            $0.writeArray($1) { $0.writeFailoverProgress($1) }
        }
        writeField(4, value.types, unlessEqualTo: []) { writer, types in
            writer.writeArray(types) { $0.writeTypeStats($1) }
        }
        writeField(5, value.keys) { writer, keys in
            for counter in [keys.count, keys.bytes, keys.limit] { writer.writeVarint(counter) }
        }
        writeField(6, value.warnings.prefix(Limits.nodeWarnings), unlessEqualTo: []) { writer, warnings in
            writer.writeArray(warnings) { $0.writeTruncatedString($1, maxBytes: Limits.reasonBytes) }
        }
        writeField(7, value.files) { writer, files in
            for counter in [files.count, files.bytes, files.limit] { writer.writeVarint(counter) }
        }
        writeField(9, value.registryProblem) { $0.writeTruncatedString($1, maxBytes: Limits.reasonBytes) }
        writeField(10, value.disk.workBytes) { $0.writeVarint($1) }
        writeField(11, value.workers, unlessEqualTo: []) { $0.writeArray($1) { $0.writeWorkerSnapshot($1) } }
        writeField(12, value.workerLeases, unlessEqualTo: []) { $0.writeArray($1) { $0.writeWorkerLeaseSummary($1) } }
        writeField(13, value.newTypes, unlessEqualTo: []) { $0.writeArray($1) { $0.writeString($1) } }
        writeField(14, value.featureLevel, unlessEqualTo: 0) { $0.writeVarint($1) }
        writeField(15, value.waiting) { $0.writeArray($1) { $0.writeWaitingTasks($1) } }
        writeField(16, value.ledgers.compactMap(\.counts), unlessEqualTo: []) {
            $0.writeArray($1) { $0.writeTaskCounts($1) }
        }
        writeField(17, value.ran) { $0.writeVarint($1) }
        writeField(18, value.isRepairingResults, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(19, value.isDebugBuild, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(20, value.retention.achieved) { $0.writeDuration($1) }
        let activities = value.queues.compactMap { $0.statistics?.workers }
        writeField(30, activities.allSatisfy { $0 == WorkerActivity() } ? nil : activities) { writer, activities in
            for activity in activities {
                writer.writeArray(activity.runs.counts) { $0.writeVarint(UInt64($1)) }
                writer.writeVarint(activity.longRunning)
                writer.writeOptional(activity.oldestAge) { $0.writeDuration($1) }
            }
        }
    }
}

extension ByteReader {
    /// Reads a node status, which must be the last value of its message.
    public mutating func readNodeStatus() throws(WireError) -> NodeStatus {
        var status = try readFixedNodeStatusFields()
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            switch number {
            case 1:
                status.turns = NodeStatus.Turns(
                    p999: try reader.readDuration(), longest: try reader.readDuration(),
                    p999Work: try reader.readDuration(),
                    longestWork: try reader.readDuration())
            case 2:
                status.breakers = try reader.readArray(upTo: Limits.configuredTypes, "breakers") {
                    reader throws(WireError) in
                    NodeStatus.Breaker(
                        taskType: try reader.readTaskType(),
                        cooldown: try reader.readOptionalDuration(),
                        queues: try reader.readArray(upTo: Limits.heldQueues, "held queues") {
                            reader throws(WireError) in
                            try reader.readSettingName("held queue")
                        })
                }
            case 3:
                let progresses = try reader.readArray(upTo: status.failovers.count, "courses") {
                    reader throws(WireError) in
                    try reader.readFailoverProgress()
                }
                guard progresses.count == status.failovers.count else { throw .invalid("courses") }
                for (index, progress) in progresses.enumerated() { status.failovers[index].progress = progress }
            case 4:
                status.types = try reader.readArray(upTo: Limits.meteredTypes, "types") { reader throws(WireError) in
                    try reader.readTypeStats()
                }
            case 6:
                status.warnings = try reader.readStrings(
                    upTo: Limits.nodeWarnings, "complaints", eachUpTo: Limits.reasonBytes, "complaint")
            case 9: status.registryProblem = try reader.readString(upTo: Limits.reasonBytes, "Redis error")
            case 5:
                status.keys = NodeStatus.Keys(
                    count: try reader.readVarint(), bytes: try reader.readVarint(), limit: try reader.readVarint())
            case 7:
                status.files = NodeStatus.Files(
                    count: try reader.readVarint(), bytes: try reader.readVarint(), limit: try reader.readVarint())
            case 10: status.disk.workBytes = try reader.readVarint()
            case 11:
                status.workers = try reader.readArray(upTo: Limits.reportedWorkers, "workers") {
                    reader throws(WireError) in
                    try reader.readWorkerSnapshot()
                }
            case 12:
                status.workerLeases = try reader.readArray(upTo: Limits.reportedWorkers, "shares") {
                    reader throws(WireError) in
                    try reader.readWorkerLeaseSummary()
                }
            case 14: status.featureLevel = try reader.readVarint()
            case 15:
                status.waiting = try reader.readArray(upTo: Limits.waitingRows, "waiting tasks") {
                    reader throws(WireError) in try reader.readWaitingTasks()
                }
            case 16:
                guard try reader.readCount(upTo: Limits.ledgers, "counts") == status.ledgers.count else {
                    throw .invalid("counts")
                }
                for index in status.ledgers.indices { status.ledgers[index].counts = try reader.readTaskCounts() }
            case 17: status.ran = try reader.readVarint()
            case 18: status.isRepairingResults = try reader.readBool()
            case 19: status.isDebugBuild = try reader.readBool()
            case 20: status.retention.achieved = try reader.readDuration()
            case 13:
                status.newTypes = try reader.readStrings(
                    upTo: Limits.servedTypes, "new types", eachUpTo: Limits.nameBytes, "task type")
            case 30:
                for index in status.queues.indices where status.queues[index].statistics != nil {
                    status.queues[index].statistics?.workers = try reader.readWorkerActivity()
                }
            default: return false
            }
            return true
        }
        return status
    }

    private mutating func readFixedNodeStatusFields() throws(WireError) -> NodeStatus {
        NodeStatus(
            node: try readMemberID(), viewNumber: try readUInt64(), viewDigest: try readUInt64(),
            load: try readLoadDigest(),
            slotCount: try readVarint32("slots"),
            busy: try readArray(upTo: Limits.busySlots, "busy slots") { reader throws(WireError) in
                try reader.readBusySlot()
            },
            taskTypes: try readStrings(upTo: Limits.servedTypes, "task types", eachUpTo: Limits.nameBytes, "task type"),
            completed: try readVarint(), failed: try readVarint(), duplicatesDiscarded: try readVarint(),
            stolen: try readVarint(),
            unwrittenResults: try readVarint(),
            isRegistryConnected: try readOptional { reader throws(WireError) in try reader.readBool() },
            ledgers: try readLedgerStatuses(),
            queues: try readArray(upTo: Limits.reportedQueues, "queues") { reader throws(WireError) in
                try reader.readQueueStatus()
            },
            failovers: try readArray(upTo: Limits.rememberedFailovers, "takeovers") { reader throws(WireError) in
                try reader.readFailover()
            }, disk: try readDiskStatus(), readiness: try readReadiness(), deadLetters: try readDeadLetterStatus(),
            retention: NodeStatus.Retention(
                outcomes: try readVarint(), outcomeBytes: try readVarint(), evicted: try readVarint(),
                queuedBytes: try readVarint()))
    }

    private mutating func readDiskStatus() throws(WireError) -> NodeStatus.Disk {
        NodeStatus.Disk(
            journalBytes: try readVarint(), isFull: try readBool(),
            sync: try readString(upTo: Limits.nameBytes, "sync"),
            sinceSync: try readOptionalDuration(),
            worstSync: try readDuration())
    }

    private mutating func readDeadLetterStatus() throws(WireError) -> NodeStatus.DeadLetters {
        var deadLetters = NodeStatus.DeadLetters(
            count: try readVarint(), bytes: try readVarint(), dropped: try readVarint())
        deadLetters.oldest = try readOptionalTimestamp()
        return deadLetters
    }

    private mutating func readReadiness() throws(WireError) -> NodeStatus.Readiness {
        NodeStatus.Readiness(
            mayStart: try readBool(), reachesMajority: try readBool(),
            notReadyReason: try readOptionalString(upTo: Limits.reasonBytes, "reason"))
    }

    private mutating func readLedgerStatuses() throws(WireError) -> [NodeStatus.Ledger] {
        try readArray(upTo: Limits.ledgers, "ledgers") { reader throws(WireError) in
            NodeStatus.Ledger(id: try reader.readLedgerID(), unfinished: try reader.readVarint())
        }
    }

    private mutating func readBusySlot() throws(WireError) -> NodeStatus.Slot {
        NodeStatus.Slot(
            index: try readVarint32("slot"), task: try readTaskID(),
            taskType: try readString(upTo: Limits.nameBytes, "task type"),
            queue: try readString(upTo: Limits.nameBytes, "queue"), ledger: try readLedgerID(),
            since: try readTimestamp())
    }

    private mutating func readQueueStatus() throws(WireError) -> NodeStatus.Queue {
        let name = try readString(upTo: Limits.nameBytes, "queue")
        let counts = try readArray(upTo: TaskStatus.allCases.count, "depth") { reader throws(WireError) in
            try reader.readVarint()
        }
        guard counts.count == TaskStatus.allCases.count else { throw .invalid("depth") }
        return NodeStatus.Queue(
            name: name, counts: counts,
            oldestAge: try readOptionalDuration(),
            statistics: try readOptional { (reader) throws(WireError) in try reader.readQueueStatistics() })
    }

    private mutating func readQueueStatistics() throws(WireError) -> QueueStatistics {
        var statistics = QueueStatistics()
        statistics.arrivals = try readBoundedVarint(upTo: Limits.counterValue, "arrivals")
        statistics.completions = try readBoundedVarint(upTo: Limits.counterValue, "completions")
        statistics.waits = try readDurationSketch()
        statistics.runs = try readDurationSketch()
        statistics.span = try readDuration()
        return statistics
    }

    private mutating func readWorkerActivity() throws(WireError) -> WorkerActivity {
        var activity = WorkerActivity()
        activity.runs = try readDurationSketch()
        activity.longRunning = try readBoundedVarint(upTo: Limits.counterValue, "long-running attempts")
        activity.oldestAge = try readOptionalDuration()
        return activity
    }

    mutating func readDurationSketch() throws(WireError) -> DurationSketch {
        let counts = try readArray(upTo: DurationSketch.bucketCount, "durations") { (reader) throws(WireError) in
            try reader.readVarint32("durations")
        }
        guard let sketch = DurationSketch(counts: counts) else { throw .invalid("durations") }
        return sketch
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
