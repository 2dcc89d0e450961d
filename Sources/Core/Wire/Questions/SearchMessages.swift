public import ApusPrimitives
public import ApusTaskLedger

/// Tasks that fit a `ListRequest`, newest first.
public struct ListReply: LedgerAnswer, Hashable {
    public var tasks: [TaskRecord]
    /// The last task that was looked at, if the request's budget ended there: older ones may fit as well.
    public var stoppedAt: TaskID?
    public var covered: Set<LedgerID>?
    /// Why each of them waits; none: a node of an earlier version.
    public var reasons: [WaitReason?]

    public init(
        tasks: [TaskRecord], stoppedAt: TaskID? = nil, covered: Set<LedgerID>? = nil, reasons: [WaitReason?] = []
    ) {
        self.reasons = reasons
        self.tasks = tasks
        self.stoppedAt = stoppedAt
        self.covered = covered
    }

    /// Ends where a message is full: older ones may fit as well.
    public var fitting: ListReply {
        let part = tasks.part(within: .list, cost: \.cost)
        guard part.count < tasks.count else { return self }
        return ListReply(
            tasks: Array(part), stoppedAt: part.last?.id, covered: covered, reasons: Array(reasons.prefix(part.count)))
    }
}

extension Bound {
    /// Tasks of one answer, as summaries.
    static let list = Bound(bytes: Limits.frameBytes / 2)
}

/// Dead letters that fit a `ListRequest`, by what they have in common.
public struct GroupsReply: LedgerAnswer, Hashable {
    public var groups: DeadLetterGroups
    public var covered: Set<LedgerID>?

    public init(groups: DeadLetterGroups, covered: Set<LedgerID>? = nil) {
        self.groups = groups
        self.covered = covered
    }
}

/// What a node does when somebody asks any node for it.
public enum NodeOrder: Hashable, Sendable {
    /// To take no new work, and to finish or hand over what it has.
    case drain
    /// And then to end.
    case leave
    /// To log from this level up, by its name; after that time the level that held before holds again.
    case log(String, for: Duration?)
    /// To forget a process that is dead: it will not come back.
    case dismiss(NodeID)
}

extension ByteWriter {
    /// What came after the first version: the last fields of the message. A node that does not know a filter must not answer as if
    /// all fitted it.
    mutating func listFields(_ value: ListRequest) {
        if !value.labels.isEmpty { field(1, isEssential: true) { $0.labels(value.labels) } }
        if let since = value.since { field(2, isEssential: true) { $0.timestamp(since) } }
        field(3, value.budget) { $0.uint32($1) }
        if let text = value.text {
            field(4, isEssential: true) { writer in
                writer.string(text)
                writer.bool(value.readsPayloads)
            }
        }
        if !value.ids.isEmpty { field(5, isEssential: true) { $0.array(value.ids) { $0.taskID($1) } } }
        if let reason = value.waiting {
            field(6, isEssential: true) { writer in
                writer.uint8(reason.rawValue)
                writer.array(value.unserved.sorted()) { writer, kind in
                    writer.string(kind.queue)
                    writer.string(kind.type)
                }
            }
        }
        if let workflow = value.workflow { field(7, isEssential: true) { $0.taskID(workflow) } }
        if let group = value.group { field(8, isEssential: true) { $0.uint32(group.rawValue) } }
        if let isOfMessages = value.isOfMessages { field(9, isEssential: true) { $0.bool(isOfMessages) } }
        field(10, value.retry) { $0.uint64($1) }
        if let time = value.endedSince { field(11, isEssential: true) { $0.timestamp(time) } }
        if let time = value.endedBefore { field(12, isEssential: true) { $0.timestamp(time) } }
    }

    public mutating func listReply(_ value: ListReply) {
        array(value.tasks) { $0.taskRecord($1) }
        field(1, value.stoppedAt) { $0.taskID($1) }
        covered(2, value.covered)
        field(3, value.reasons, unless: []) { $0.array($1) { $0.optional($1) { $0.uint8($1.rawValue) } } }
    }

    public mutating func groupsReply(_ value: GroupsReply) {
        letterGroups(value.groups)
        covered(1, value.covered)
    }

    public mutating func letterGroups(_ value: DeadLetterGroups) {
        varint(UInt64(max(0, value.searched)))
        array(value.groups) { writer, group in
            writer.optional(group.likeness.error) { $0.string($1) }
            writer.optional(group.likeness.message) { $0.string($1) }
            writer.varint(UInt64(max(0, group.count)))
            writer.array(group.queues.sorted()) { $0.string($1) }
            writer.array(group.taskTypes.sorted()) { $0.string($1) }
            writer.timestamp(group.newest)
            writer.timestamp(group.oldest)
            writer.taskID(group.sample)
            writer.endFields()
        }
    }

    public mutating func nodeOrder(_ value: NodeOrder) {
        switch value {
        case .drain: uint8(1)
        case .leave: uint8(2)
        case .log(let level, let time):
            uint8(3)
            string(level)
            optional(time) { $0.duration($1) }
        case .dismiss(let process):
            uint8(4)
            nodeID(process)
        }
    }
}

extension ByteReader {
    mutating func listFields(_ request: inout ListRequest) throws(WireError) {
        try fields(isLast: true) { reader, number throws(WireError) in
            switch number {
            case 1: request.labels = try reader.labels()
            case 2: request.since = try reader.timestamp()
            case 3: request.budget = try reader.uint32()
            case 4:
                request.text = try reader.string(upTo: Limits.searchedTextBytes, "text")
                request.readsPayloads = try reader.bool()
            case 5:
                request.ids = try reader.array(upTo: Limits.listedIDs, "ids") { reader throws(WireError) in
                    try reader.taskID()
                }
            case 6:
                request.waiting = try reader.waitReason()
                for _ in 0..<(try reader.count(upTo: Limits.unservedKinds, "unserved")) {
                    request.unserved.insert(
                        TaskKind(
                            queue: try reader.string(upTo: Limits.nameBytes, "queue"),
                            type: try reader.string(upTo: Limits.nameBytes, "task type")))
                }
            case 7: request.workflow = try reader.taskID()
            case 8: request.group = ErrorGroupID(rawValue: try reader.uint32())
            case 9: request.isOfMessages = try reader.bool()
            case 10: request.retry = try reader.uint64()
            case 11: request.endedSince = try reader.timestamp()
            case 12: request.endedBefore = try reader.timestamp()
            default: return false
            }
            return true
        }
    }

    public mutating func listReply() throws(WireError) -> ListReply {
        var reply = ListReply(
            tasks: try array(upTo: Limits.pageTasks + 1, "tasks") { reader throws(WireError) in try reader.taskRecord()
            })
        try fields(isLast: true) { reader, number throws(WireError) in
            switch number {
            case 1: reply.stoppedAt = try reader.taskID()
            case 2: reply.covered = try reader.covered()
            case 3:
                reply.reasons = try reader.array(upTo: reply.tasks.count, "reasons") { reader throws(WireError) in
                    try reader.optional { reader throws(WireError) in try reader.waitReason() }
                }
            default: return false
            }
            return true
        }
        return reply
    }

    public mutating func groupsReply() throws(WireError) -> GroupsReply {
        GroupsReply(groups: try letterGroups(), covered: try onlyCovered())
    }

    public mutating func letterGroups() throws(WireError) -> DeadLetterGroups {
        let searched = Int(try number(upTo: UInt64(Int32.max), "dead letters"))
        let groups = try array(upTo: 2 * Limits.letterGroups + 1, "groups") { reader throws(WireError) in
            let likeness = DeadLetterGroup.Likeness(
                error: try reader.optional { reader throws(WireError) in
                    try reader.string(upTo: Limits.nameBytes, "error")
                },
                message: try reader.optional { reader throws(WireError) in
                    try reader.string(upTo: Limits.errorFilterBytes, "pattern")
                })
            let group = DeadLetterGroup(
                likeness, count: Int(try reader.number(upTo: UInt64(Int32.max), "dead letters")),
                queues: try reader.groupNames(), taskTypes: try reader.groupNames(), newest: try reader.timestamp(),
                oldest: try reader.timestamp(), sample: try reader.taskID())
            try reader.skipFields()
            return group
        }
        return DeadLetterGroups(groups, searched: searched)
    }

    mutating func groupNames() throws(WireError) -> Set<String> {
        Set(
            try array(upTo: Limits.namesOfGroup, "names") { reader throws(WireError) in
                try reader.string(upTo: Limits.nameBytes, "name")
            })
    }

    public mutating func nodeOrder() throws(WireError) -> NodeOrder {
        switch try uint8() {
        case 1: .drain
        case 2: .leave
        case 3:
            .log(
                try string(upTo: Limits.nameBytes, "level"),
                for: try optional { reader throws(WireError) in try reader.duration() })
        case 4: .dismiss(try memberID())
        default: throw .invalid("order")
        }
    }
}
