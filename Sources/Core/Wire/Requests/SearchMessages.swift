public import ApusPrimitives
public import ApusTaskLedger

/// One owner's tasks that match a `ListRequest`, newest first.
public struct ListReply: LedgerCoveringReply, Hashable {
    public var tasks: [TaskRecord]
    /// The last task examined if the search stopped early, in which case older tasks may also match. Nil if the search
    /// was complete.
    public var stoppedAt: TaskID?
    public var covered: Set<LedgerID>?
    /// The wait reason of each task in `tasks`. Empty if the node runs an earlier release.
    public var reasons: [WaitReason?]

    public init(
        tasks: [TaskRecord], stoppedAt: TaskID? = nil, covered: Set<LedgerID>? = nil, reasons: [WaitReason?] = []
    ) {
        self.reasons = reasons
        self.tasks = tasks
        self.stoppedAt = stoppedAt
        self.covered = covered
    }

    /// This reply, truncated to fit in one message. If tasks were removed, `stoppedAt` is the last remaining task.
    public var truncatedToFit: ListReply {
        let part = tasks.longestPrefix(within: .list, byteSize: \.cost)
        guard part.count < tasks.count else { return self }
        return ListReply(
            tasks: Array(part), stoppedAt: part.last?.id, covered: covered, reasons: Array(reasons.prefix(part.count)))
    }
}

extension Bound {
    /// The size limit for the task summaries in one list response.
    static let list = Bound(bytes: Limits.frameBytes / 2)
}

/// One owner's dead letters that match a `ListRequest`, grouped by similar errors.
public struct DeadLetterGroupsReply: LedgerCoveringReply, Hashable {
    public var groups: DeadLetterGroups
    public var covered: Set<LedgerID>?

    public init(groups: DeadLetterGroups, covered: Set<LedgerID>? = nil) {
        self.groups = groups
        self.covered = covered
    }
}

/// An administrative command for one node, which any node can forward.
public enum NodeAdminRequest: Hashable, Sendable {
    /// Makes the node stop accepting work, and finish or hand over its tasks.
    case drain
    /// Makes the node drain and then exit.
    case leave
    /// Sets the node's minimum log level, given by its name. If a duration is given, the previous level is restored
    /// after that time.
    case log(String, for: Duration?)
    /// Marks a dead node process as permanently gone, so that the cluster removes it.
    case dismiss(NodeID)
}

extension ByteWriter {
    /// Writes the list filters that later releases added, as the last fields of the message. Each filter is marked as a
    /// field that must not be skipped. A node that does not know a filter therefore rejects the request instead of
    /// returning unfiltered results.
    mutating func writeListRequestFields(_ value: ListRequest) {
        if !value.labels.isEmpty { writeField(1, isEssential: true) { $0.writeLabels(value.labels) } }
        if let since = value.since { writeField(2, isEssential: true) { $0.writeTimestamp(since) } }
        writeField(3, value.budget) { $0.writeUInt32($1) }
        if let text = value.text {
            writeField(4, isEssential: true) { writer in
                writer.writeString(text)
                writer.writeBool(value.readsPayloads)
            }
        }
        if !value.ids.isEmpty { writeField(5, isEssential: true) { $0.writeArray(value.ids) { $0.writeTaskID($1) } } }
        if let reason = value.waiting {
            writeField(6, isEssential: true) { writer in
                writer.writeUInt8(reason.rawValue)
                writer.writeArray(value.unserved.indexSorted()) { writer, kind in
                    writer.writeString(kind.queue)
                    writer.writeString(kind.type)
                }
            }
        }
        if let workflow = value.workflow { writeField(7, isEssential: true) { $0.writeTaskID(workflow) } }
        if let group = value.group { writeField(8, isEssential: true) { $0.writeUInt32(group.rawValue) } }
        if let listsMessages = value.listsMessages { writeField(9, isEssential: true) { $0.writeBool(listsMessages) } }
        writeField(10, value.retry) { $0.writeUInt64($1) }
        if let time = value.endedSince { writeField(11, isEssential: true) { $0.writeTimestamp(time) } }
        if let time = value.endedBefore { writeField(12, isEssential: true) { $0.writeTimestamp(time) } }
        if let key = value.fairnessKey { writeField(13, isEssential: true) { $0.writeString(key) } }
        if let key = value.orderingKey { writeField(14, isEssential: true) { $0.writeString(key) } }
        if value.isDryRun { writeField(15, isEssential: true) { $0.writeBool(true) } }
        writeField(16, value.orderedTasks, unlessEqualTo: .included) { $0.writeBool($1 == .only) }
    }

    public mutating func writeListReply(_ value: ListReply) {
        writeArray(value.tasks) { $0.writeTaskRecord($1) }
        writeField(1, value.stoppedAt) { $0.writeTaskID($1) }
        writeCoveredLedgers(fieldNumber: 2, value.covered)
        writeField(3, value.reasons, unlessEqualTo: []) {
            $0.writeArray($1) { $0.writeOptional($1) { $0.writeUInt8($1.rawValue) } }
        }
    }

    public mutating func writeDeadLetterGroupsReply(_ value: DeadLetterGroupsReply) {
        writeDeadLetterGroups(value.groups)
        writeCoveredLedgers(fieldNumber: 1, value.covered)
    }

    public mutating func writeDeadLetterGroups(_ value: DeadLetterGroups) {
        writeVarint(UInt64(max(0, value.searched)))
        writeArray(value.groups) { writer, group in
            writer.writeOptional(group.signature.error) { $0.writeString($1) }
            writer.writeOptional(group.signature.message) { $0.writeString($1) }
            writer.writeVarint(UInt64(max(0, group.count)))
            writer.writeArray(group.queues.indexSorted()) { $0.writeString($1) }
            writer.writeArray(group.taskTypes.indexSorted()) { $0.writeString($1) }
            writer.writeTimestamp(group.newest)
            writer.writeTimestamp(group.oldest)
            writer.writeTaskID(group.sample)
            writer.writeEndOfFields()
        }
    }

    public mutating func writeNodeAdminRequest(_ value: NodeAdminRequest) {
        switch value {
        case .drain: writeUInt8(1)
        case .leave: writeUInt8(2)
        case .log(let level, let time):
            writeUInt8(3)
            writeString(level)
            writeOptional(time) { $0.writeDuration($1) }
        case .dismiss(let process):
            writeUInt8(4)
            writeNodeID(process)
        }
    }
}

extension ByteReader {
    mutating func readListRequestFields(into request: inout ListRequest) throws(WireError) {
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            switch number {
            case 1: request.labels = try reader.readLabels()
            case 2: request.since = try reader.readTimestamp()
            case 3: request.budget = try reader.readUInt32()
            case 4:
                request.text = try reader.readString(upTo: Limits.searchedTextBytes, "text")
                request.readsPayloads = try reader.readBool()
            case 5:
                request.ids = try reader.readTaskIDs(upTo: Limits.listedIDs, "ids")
            case 6:
                request.waiting = try reader.readWaitReason()
                for _ in 0..<(try reader.readCount(upTo: Limits.unservedKinds, "unserved")) {
                    request.unserved.insert(
                        TaskKind(
                            queue: try reader.readString(upTo: Limits.nameBytes, "queue"),
                            type: try reader.readString(upTo: Limits.nameBytes, "task type")))
                }
            case 7: request.workflow = try reader.readTaskID()
            case 8: request.group = ErrorGroupID(rawValue: try reader.readUInt32())
            case 9: request.listsMessages = try reader.readBool()
            case 10: request.retry = try reader.readUInt64()
            case 11: request.endedSince = try reader.readTimestamp()
            case 12: request.endedBefore = try reader.readTimestamp()
            case 13: request.fairnessKey = try reader.readString(upTo: Limits.keyBytes, "fairness key")
            case 14: request.orderingKey = try reader.readString(upTo: Limits.keyBytes, "ordering key")
            case 15: request.isDryRun = try reader.readBool()
            case 16: request.orderedTasks = try reader.readBool() ? .only : .deferred
            default: return false
            }
            return true
        }
    }

    public mutating func readListReply() throws(WireError) -> ListReply {
        var reply = ListReply(
            tasks: try readTaskRecords(upTo: Limits.pageTasks + 1, "tasks"))
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            switch number {
            case 1: reply.stoppedAt = try reader.readTaskID()
            case 2: reply.covered = try reader.readCoveredLedgers()
            case 3:
                reply.reasons = try reader.readArray(upTo: reply.tasks.count, "reasons") { reader throws(WireError) in
                    try reader.readOptional { reader throws(WireError) in try reader.readWaitReason() }
                }
            default: return false
            }
            return true
        }
        return reply
    }

    public mutating func readDeadLetterGroupsReply() throws(WireError) -> DeadLetterGroupsReply {
        DeadLetterGroupsReply(groups: try readDeadLetterGroups(), covered: try readTrailingCoveredLedgers())
    }

    public mutating func readDeadLetterGroups() throws(WireError) -> DeadLetterGroups {
        let searched = Int(try readBoundedVarint(upTo: UInt64(Int32.max), "dead letters"))
        let groups = try readArray(upTo: 2 * Limits.deadLetterGroups + 1, "groups") { reader throws(WireError) in
            let likeness = DeadLetterGroup.Signature(
                error: try reader.readOptionalString(upTo: Limits.nameBytes, "error"),
                message: try reader.readOptionalString(upTo: Limits.errorFilterBytes, "pattern"))
            let group = DeadLetterGroup(
                likeness, count: Int(try reader.readBoundedVarint(upTo: UInt64(Int32.max), "dead letters")),
                queues: try reader.readNameSet(), taskTypes: try reader.readNameSet(),
                newest: try reader.readTimestamp(),
                oldest: try reader.readTimestamp(), sample: try reader.readTaskID())
            try reader.skipFields()
            return group
        }
        return DeadLetterGroups(groups, searched: searched)
    }

    mutating func readNameSet() throws(WireError) -> Set<String> {
        Set(
            try readStrings(upTo: Limits.namesPerGroup, "names", eachUpTo: Limits.nameBytes, "name"))
    }

    public mutating func readNodeAdminRequest() throws(WireError) -> NodeAdminRequest {
        switch try readUInt8() {
        case 1: .drain
        case 2: .leave
        case 3:
            .log(
                try readString(upTo: Limits.nameBytes, "level"),
                for: try readOptionalDuration())
        case 4: .dismiss(try readMemberID())
        default: throw .invalid("order")
        }
    }
}
