public import ApusPrimitives
import ApusTaskLedger
import ApusViews

extension ByteWriter {
    public mutating func nodeStatus(_ value: NodeStatus) {
        nodeID(value.node)
        uint64(value.viewNumber)
        uint64(value.viewDigest)
        loadDigest(value.load)
        varint(UInt64(value.slotCount))
        array(value.busy) { writer, slot in
            writer.varint(UInt64(slot.index))
            writer.taskID(slot.task)
            writer.string(slot.taskType)
            writer.string(slot.queue)
            writer.ledgerID(slot.ledger)
            writer.timestamp(slot.since)
        }
        array(value.taskTypes) { $0.string($1) }
        for counter in [
            value.completed, value.failed, value.duplicatesDiscarded, value.stolen, value.unwrittenResults,
        ] { varint(counter) }
        optional(value.isRegistryConnected) { $0.bool($1) }
        array(value.ledgers) { writer, ledger in
            writer.ledgerID(ledger.id)
            writer.varint(ledger.open)
        }
        array(value.queues) { writer, queue in
            writer.string(queue.name)
            writer.array(queue.counts) { $0.varint($1) }
            writer.optional(queue.oldestAge) { $0.duration($1) }
            writer.optional(queue.statistics) { writer, statistics in
                writer.varint(statistics.arrivals)
                writer.varint(statistics.completions)
                writer.array(statistics.waits.counts) { $0.varint(UInt64($1)) }
                writer.array(statistics.runs.counts) { $0.varint(UInt64($1)) }
                writer.duration(statistics.span)
            }
        }
        array(value.takeovers) { $0.takeover($1) }
        varint(value.disk.journalBytes)
        bool(value.disk.isFull)
        text(value.disk.sync, upTo: Limits.nameBytes)
        optional(value.disk.sinceSync) { $0.duration($1) }
        duration(value.disk.worstSync)
        bool(value.standing.mayStart)
        bool(value.standing.reachesMajority)
        optional(value.standing.unreadiness) { $0.text($1, upTo: Limits.reasonBytes) }
        for counter in [value.letters.count, value.letters.bytes, value.letters.dropped] { varint(counter) }
        optional(value.letters.oldest) { $0.timestamp($1) }
        let retention = value.retention
        for counter in [retention.outcomes, retention.outcomeBytes, retention.cut, retention.queuedBytes] {
            varint(counter)
        }
        field(1, value.turns) { writer, turns in
            writer.duration(turns.usual)
            writer.duration(turns.longest)
            writer.duration(turns.usualWork)
            writer.duration(turns.longestWork)
        }
        field(2, value.breakers, unless: []) { writer, breakers in
            writer.array(breakers) { writer, breaker in
                writer.string(breaker.taskType)
                writer.optional(breaker.rest) { $0.duration($1) }
                writer.array(breaker.queues) { $0.string($1) }
            }
        }
        // Beside them, since what a takeover began with has no room for fields.
        field(3, value.takeovers.compactMap(\.course), unless: []) { $0.array($1) { $0.course($1) } }
        field(4, value.types, unless: []) { writer, types in writer.array(types) { $0.typeFigures($1) } }
        field(5, value.keys) { writer, keys in
            for figure in [keys.count, keys.bytes, keys.limit] { writer.varint(figure) }
        }
        field(6, value.complaints.prefix(Limits.complaints), unless: []) { writer, complaints in
            writer.array(complaints) { $0.text($1, upTo: Limits.reasonBytes) }
        }
        field(7, value.files) { writer, files in
            for figure in [files.count, files.bytes, files.limit] { writer.varint(figure) }
        }
        field(9, value.registryProblem) { $0.text($1, upTo: Limits.reasonBytes) }
        field(10, value.disk.workBytes) { $0.varint($1) }
        field(11, value.workers, unless: []) { $0.array($1) { $0.workerNote($1) } }
        field(12, value.shares, unless: []) { $0.array($1) { $0.workerShare($1) } }
        field(13, value.newTypes, unless: []) { $0.array($1) { $0.string($1) } }
        field(14, value.vocabulary, unless: 0) { $0.varint($1) }
        field(15, value.waiting) { $0.array($1) { $0.waitingTasks($1) } }
        field(16, value.ledgers.compactMap(\.counts), unless: []) { $0.array($1) { $0.taskCounts($1) } }
    }
}

extension ByteReader {
    /// The last value of its message.
    public mutating func nodeStatus() throws(WireError) -> NodeStatus {
        var status = try firstNodeStatus()
        try fields(isLast: true) { reader, number throws(WireError) in
            switch number {
            case 1:
                status.turns = NodeStatus.Turns(
                    usual: try reader.duration(), longest: try reader.duration(), usualWork: try reader.duration(),
                    longestWork: try reader.duration())
            case 2:
                status.breakers = try reader.array(upTo: Limits.configuredTypes, "breakers") {
                    reader throws(WireError) in
                    NodeStatus.Breaker(
                        taskType: try reader.taskType(),
                        rest: try reader.optional { reader throws(WireError) in try reader.duration() },
                        queues: try reader.array(upTo: Limits.heldQueues, "held queues") { reader throws(WireError) in
                            try reader.settingName("held queue")
                        })
                }
            case 3:
                let courses = try reader.array(upTo: status.takeovers.count, "courses") { reader throws(WireError) in
                    try reader.course()
                }
                guard courses.count == status.takeovers.count else { throw .invalid("courses") }
                for (place, course) in courses.enumerated() { status.takeovers[place].course = course }
            case 4:
                status.types = try reader.array(upTo: Limits.meteredTypes, "types") { reader throws(WireError) in
                    try reader.typeFigures()
                }
            case 6:
                status.complaints = try reader.array(upTo: Limits.complaints, "complaints") {
                    reader throws(WireError) in
                    try reader.string(upTo: Limits.reasonBytes, "complaint")
                }
            case 9: status.registryProblem = try reader.string(upTo: Limits.reasonBytes, "Redis error")
            case 5:
                status.keys = NodeStatus.Keys(
                    count: try reader.varint(), bytes: try reader.varint(), limit: try reader.varint())
            case 7:
                status.files = NodeStatus.Files(
                    count: try reader.varint(), bytes: try reader.varint(), limit: try reader.varint())
            case 10: status.disk.workBytes = try reader.varint()
            case 11:
                status.workers = try reader.array(upTo: Limits.toldWorkers, "workers") { reader throws(WireError) in
                    try reader.workerNote()
                }
            case 12:
                status.shares = try reader.array(upTo: Limits.toldWorkers, "shares") { reader throws(WireError) in
                    try reader.workerShare()
                }
            case 14: status.vocabulary = try reader.varint()
            case 15:
                status.waiting = try reader.array(upTo: Limits.waitingRows, "waiting tasks") {
                    reader throws(WireError) in try reader.waitingTasks()
                }
            case 16:
                guard try reader.count(upTo: Limits.ledgers, "counts") == status.ledgers.count else {
                    throw .invalid("counts")
                }
                for place in status.ledgers.indices { status.ledgers[place].counts = try reader.taskCounts() }
            case 13:
                status.newTypes = try reader.array(upTo: Limits.servedTypes, "new types") { reader throws(WireError) in
                    try reader.string(upTo: Limits.nameBytes, "task type")
                }
            default: return false
            }
            return true
        }
        return status
    }

    private mutating func firstNodeStatus() throws(WireError) -> NodeStatus {
        NodeStatus(
            node: try memberID(), viewNumber: try uint64(), viewDigest: try uint64(), load: try loadDigest(),
            slotCount: try varint32("slots"),
            busy: try array(upTo: Limits.busySlots, "busy slots") { reader throws(WireError) in try reader.busySlot() },
            taskTypes: try array(upTo: Limits.servedTypes, "task types") { reader throws(WireError) in
                try reader.string(upTo: Limits.nameBytes, "task type")
            }, completed: try varint(), failed: try varint(), duplicatesDiscarded: try varint(), stolen: try varint(),
            unwrittenResults: try varint(),
            isRegistryConnected: try optional { reader throws(WireError) in try reader.bool() },
            ledgers: try ledgerCounts(),
            queues: try array(upTo: Limits.reportedQueues, "queues") { reader throws(WireError) in
                try reader.queueDepth()
            },
            takeovers: try array(upTo: Limits.takeovers, "takeovers") { reader throws(WireError) in
                try reader.takeover()
            }, disk: try disk(), standing: try standing(), letters: try letters(),
            retention: NodeStatus.Retention(
                outcomes: try varint(), outcomeBytes: try varint(), cut: try varint(), queuedBytes: try varint()))
    }

    private mutating func disk() throws(WireError) -> NodeStatus.Disk {
        NodeStatus.Disk(
            journalBytes: try varint(), isFull: try bool(), sync: try string(upTo: Limits.nameBytes, "sync"),
            sinceSync: try optional { reader throws(WireError) in try reader.duration() }, worstSync: try duration())
    }

    private mutating func letters() throws(WireError) -> NodeStatus.Letters {
        var letters = NodeStatus.Letters(count: try varint(), bytes: try varint(), dropped: try varint())
        letters.oldest = try optionalTimestamp()
        return letters
    }

    private mutating func standing() throws(WireError) -> NodeStatus.Standing {
        NodeStatus.Standing(
            mayStart: try bool(), reachesMajority: try bool(),
            unreadiness: try optional { reader throws(WireError) in
                try reader.string(upTo: Limits.reasonBytes, "reason")
            })
    }

    private mutating func ledgerCounts() throws(WireError) -> [NodeStatus.Ledger] {
        try array(upTo: Limits.ledgers, "ledgers") { reader throws(WireError) in
            NodeStatus.Ledger(id: try reader.ledgerID(), open: try reader.varint())
        }
    }

    private mutating func busySlot() throws(WireError) -> NodeStatus.Slot {
        NodeStatus.Slot(
            index: try varint32("slot"), task: try taskID(), taskType: try string(upTo: Limits.nameBytes, "task type"),
            queue: try string(upTo: Limits.nameBytes, "queue"), ledger: try ledgerID(), since: try timestamp())
    }

    private mutating func queueDepth() throws(WireError) -> NodeStatus.Queue {
        let name = try string(upTo: Limits.nameBytes, "queue")
        let counts = try array(upTo: TaskStatus.allCases.count, "depth") { reader throws(WireError) in
            try reader.varint()
        }
        guard counts.count == TaskStatus.allCases.count else { throw .invalid("depth") }
        return NodeStatus.Queue(
            name: name, counts: counts, oldestAge: try optional { (reader) throws(WireError) in try reader.duration() },
            statistics: try optional { (reader) throws(WireError) in try reader.queueStatistics() })
    }

    private mutating func queueStatistics() throws(WireError) -> QueueStatistics {
        var statistics = QueueStatistics()
        statistics.arrivals = try number(upTo: Limits.counted, "arrivals")
        statistics.completions = try number(upTo: Limits.counted, "completions")
        statistics.waits = try durationSketch()
        statistics.runs = try durationSketch()
        statistics.span = try duration()
        return statistics
    }

    mutating func durationSketch() throws(WireError) -> DurationSketch {
        let counts = try array(upTo: DurationSketch.bucketCount, "durations") { (reader) throws(WireError) in
            try reader.varint32("durations")
        }
        guard let sketch = DurationSketch(counts: counts) else { throw .invalid("durations") }
        return sketch
    }
}

extension Limits {
    /// Types of tasks that one node can run.
    public static let servedTypes = 10_000
    /// Slots in which something runs: a handler that does not end runs beside the next task.
    static let busySlots = 65_536
    /// Takeovers that a node remembers.
    public static let takeovers = 64
    /// Queues of one status answer.
    public static let reportedQueues = 10_000
    /// Queues that one circuit breaker is told to hold up.
    public static let heldQueues = 100
    /// Why a node takes no submissions: a sentence.
    static let reasonBytes = 1024
    /// Sentences about what is wrong with a node.
    static let complaints = 64
}
