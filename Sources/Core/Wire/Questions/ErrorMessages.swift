public import ApusPrimitives
public import ApusTaskLedger

/// The errors of an owner's tasks that fit a `ListRequest`.
public struct ErrorsReply: LedgerAnswer, Hashable {
    public var groups: ErrorGroups
    public var covered: Set<LedgerID>?

    public init(groups: ErrorGroups, covered: Set<LedgerID>? = nil) {
        self.groups = groups
        self.covered = covered
    }
}

extension ByteWriter {
    public mutating func errorsReply(_ value: ErrorsReply) {
        varint(value.groups.unseen)
        array(value.groups.groups) { $0.errorGroup($1) }
        covered(1, value.covered)
    }

    private mutating func errorGroup(_ group: ErrorGroup) {
        uint32(group.id.rawValue)
        string(group.taskType)
        text(group.type, upTo: Limits.nameBytes)
        text(group.cause, upTo: Limits.causeBytes)
        optional(group.place) { $0.text($1, upTo: Limits.wholePlaceBytes) }
        taskID(group.sample)
        timestamp(group.first)
        timestamp(group.last)
        for count in [group.failed, group.retrying, group.attempts] { varint(count) }
        array(group.minutes.sorted { $0.key < $1.key }) { writer, minute in
            writer.varint(UInt64(truncatingIfNeeded: minute.key))
            writer.varint(minute.value)
        }
        array(group.versions.sorted()) { $0.text($1, upTo: Limits.placeBytes) }
        array(group.queues.sorted()) { $0.string($1) }
        endFields()
    }

    public mutating func stalledKeys(_ value: StalledKeys) {
        varint(value.total)
        array(value.keys) { writer, key in
            writer.taskRecord(key.head)
            writer.varint(key.waiting)
            writer.duration(key.age)
            writer.endFields()
        }
    }

    public mutating func taskCounts(_ value: TaskCounts) { for count in value.values { varint(count) } }

    mutating func waitingTasks(_ value: WaitingTasks) {
        string(value.queue)
        optional(value.type) { $0.string($1) }
        uint8(value.reason.rawValue)
        varint(value.count)
    }
}

extension ByteReader {
    public mutating func errorsReply() throws(WireError) -> ErrorsReply {
        var groups = ErrorGroups()
        groups.unseen = try varint()
        for _ in 0..<(try count(upTo: Limits.errorGroups, "groups")) { groups.add(try errorGroup()) }
        return ErrorsReply(groups: groups, covered: try onlyCovered())
    }

    private mutating func errorGroup() throws(WireError) -> ErrorGroup {
        var group = ErrorGroup(
            id: ErrorGroupID(rawValue: try uint32()), taskType: try string(upTo: Limits.nameBytes, "task type"),
            type: try string(upTo: Limits.nameBytes, "error"), cause: try string(upTo: Limits.causeBytes, "cause"),
            place: try optional { reader throws(WireError) in try reader.string(upTo: Limits.wholePlaceBytes, "place")
            },
            sample: try taskID(), first: try timestamp(), last: try timestamp())
        (group.failed, group.retrying, group.attempts) = (try varint(), try varint(), try varint())
        for _ in 0..<(try count(upTo: Limits.errorMinutes, "minutes")) {
            let minute = Int64(truncatingIfNeeded: try varint())
            group.minutes[minute] = try varint()
        }
        for _ in 0..<(try count(upTo: Limits.namesOfGroup, "versions")) {
            group.versions.insert(try string(upTo: Limits.placeBytes, "version"))
        }
        group.queues = try groupNames()
        try skipFields()
        return group
    }

    public mutating func stalledKeys() throws(WireError) -> StalledKeys {
        let total = try varint()
        let keys = try array(upTo: Limits.stalledKeys, "stalled keys") { reader throws(WireError) in
            let key = StalledKey(
                head: try reader.taskRecord(), waiting: try reader.varint(), age: try reader.duration())
            try reader.skipFields()
            return key
        }
        var stalled = StalledKeys()
        stalled.add(keys, total: total)
        return stalled
    }

    public mutating func taskCounts() throws(WireError) -> TaskCounts {
        var counts = TaskCounts()
        for status in 0..<UInt8(TaskCounts.statuses) { counts[status] = try varint() }
        return counts
    }

    mutating func waitReason() throws(WireError) -> WaitReason {
        guard let reason = WaitReason(rawValue: try uint8()) else { throw .invalid("reason of waiting") }
        return reason
    }

    mutating func waitingTasks() throws(WireError) -> WaitingTasks {
        WaitingTasks(
            queue: try string(upTo: Limits.nameBytes, "queue"),
            type: try optional { reader throws(WireError) in try reader.string(upTo: Limits.nameBytes, "task type") },
            reason: try waitReason(), count: try varint())
    }

    /// The fields that end a message or a record, if the only one is a ledger's counts of what it has forgotten.
    mutating func lastCounts() throws(WireError) -> TaskCounts {
        var counts = TaskCounts()
        try fields(isLast: true) { reader, number throws(WireError) in
            if number == 1 { counts = try reader.taskCounts() }
            return number == 1
        }
        return counts
    }
}

extension Limits {
    /// A file, a line and a function.
    fileprivate static let wholePlaceBytes = 3 * placeBytes
}
