public import ApusPrimitives
public import ApusTaskLedger

/// One owner's response that lists the errors of its tasks, grouped by cause. Only tasks that match the `ListRequest`
/// are included.
public struct ErrorsReply: LedgerCoveringReply, Hashable {
    public var groups: ErrorGroups
    public var covered: Set<LedgerID>?

    public init(groups: ErrorGroups, covered: Set<LedgerID>? = nil) {
        self.groups = groups
        self.covered = covered
    }
}

extension ByteWriter {
    public mutating func writeErrorsReply(_ value: ErrorsReply) {
        writeVarint(value.groups.ungrouped)
        writeArray(value.groups.groups) { $0.writeErrorGroup($1) }
        writeCoveredLedgers(fieldNumber: 1, value.covered)
    }

    private mutating func writeErrorGroup(_ group: ErrorGroup) {
        writeUInt32(group.id.rawValue)
        writeString(group.taskType)
        writeTruncatedString(group.type, maxBytes: Limits.nameBytes)
        writeTruncatedString(group.cause, maxBytes: Limits.causeBytes)
        writeOptional(group.location) { $0.writeTruncatedString($1, maxBytes: Limits.fullSourceLocationBytes) }
        writeTaskID(group.sample)
        writeTimestamp(group.first)
        writeTimestamp(group.last)
        for count in [group.failed, group.retrying, group.attempts] { writeVarint(count) }
        writeArray(group.minutes.indexSorted { $0.key < $1.key }) { writer, minute in
            writer.writeVarint(UInt64(truncatingIfNeeded: minute.key))
            writer.writeVarint(minute.value)
        }
        writeArray(group.versions.indexSorted()) { $0.writeTruncatedString($1, maxBytes: Limits.errorLocationBytes) }
        writeArray(group.queues.indexSorted()) { $0.writeString($1) }
        writeEndOfFields()
    }

    public mutating func writeStalledKeys(_ value: StalledKeys) {
        writeVarint(value.total)
        writeArray(value.keys) { writer, key in
            writer.writeTaskRecord(key.head)
            writer.writeVarint(key.waiting)
            writer.writeDuration(key.age)
            writer.writeEndOfFields()
        }
    }

    public mutating func writeTaskCounts(_ value: TaskCounts) { for count in value.values { writeVarint(count) } }

    mutating func writeWaitingTasks(_ value: WaitingTasks) {
        writeString(value.queue)
        writeOptional(value.type) { $0.writeString($1) }
        writeUInt8(value.reason.rawValue)
        writeVarint(value.count)
    }
}

extension ByteReader {
    public mutating func readErrorsReply() throws(WireError) -> ErrorsReply {
        var groups = ErrorGroups()
        groups.ungrouped = try readVarint()
        for _ in 0..<(try readCount(upTo: Limits.errorGroups, "groups")) { groups.add(try readErrorGroup()) }
        return ErrorsReply(groups: groups, covered: try readTrailingCoveredLedgers())
    }

    private mutating func readErrorGroup() throws(WireError) -> ErrorGroup {
        var group = ErrorGroup(
            id: ErrorGroupID(rawValue: try readUInt32()), taskType: try readString(upTo: Limits.nameBytes, "task type"),
            type: try readString(upTo: Limits.nameBytes, "error"),
            cause: try readString(upTo: Limits.causeBytes, "cause"),
            location: try readOptionalString(upTo: Limits.fullSourceLocationBytes, "place"),
            sample: try readTaskID(), first: try readTimestamp(), last: try readTimestamp())
        (group.failed, group.retrying, group.attempts) = (try readVarint(), try readVarint(), try readVarint())
        for _ in 0..<(try readCount(upTo: Limits.errorMinutes, "minutes")) {
            let minute = Int64(truncatingIfNeeded: try readVarint())
            group.minutes[minute] = try readVarint()
        }
        for _ in 0..<(try readCount(upTo: Limits.namesPerGroup, "versions")) {
            group.versions.insert(try readString(upTo: Limits.errorLocationBytes, "version"))
        }
        group.queues = try readNameSet()
        try skipFields()
        return group
    }

    public mutating func readStalledKeys() throws(WireError) -> StalledKeys {
        let total = try readVarint()
        let keys = try readArray(upTo: Limits.stalledKeys, "stalled keys") { reader throws(WireError) in
            let key = StalledKey(
                head: try reader.readTaskRecord(), waiting: try reader.readVarint(), age: try reader.readDuration())
            try reader.skipFields()
            return key
        }
        var stalled = StalledKeys()
        stalled.add(keys, totalCount: total)
        return stalled
    }

    public mutating func readTaskCounts() throws(WireError) -> TaskCounts {
        var counts = TaskCounts()
        for status in 0..<UInt8(TaskCounts.statuses) { counts[status] = try readVarint() }
        return counts
    }

    mutating func readWaitReason() throws(WireError) -> WaitReason {
        guard let reason = WaitReason(rawValue: try readUInt8()) else { throw .invalid("reason of waiting") }
        return reason
    }

    mutating func readWaitingTasks() throws(WireError) -> WaitingTasks {
        WaitingTasks(
            queue: try readString(upTo: Limits.nameBytes, "queue"),
            type: try readOptionalString(upTo: Limits.nameBytes, "task type"),
            reason: try readWaitReason(), count: try readVarint())
    }

    /// Reads the optional numbered fields at the end of a message or record. The only known field holds the counts of
    /// the tasks that a ledger has removed. Returns those counts, or zero counts if the field is absent.
    mutating func readTrailingTaskCounts() throws(WireError) -> TaskCounts {
        var counts = TaskCounts()
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            if number == 1 { counts = try reader.readTaskCounts() }
            return number == 1
        }
        return counts
    }
}

extension Limits {
    /// The maximum length of a full source location: file, line and function.
    fileprivate static let fullSourceLocationBytes = 3 * errorLocationBytes
}
