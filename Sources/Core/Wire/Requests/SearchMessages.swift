public import ApusPrimitives
public import ApusTaskLedger

/// One owner's tasks that match a `ListRequest`, newest first.
public struct ListReply: LedgerCoveringReply, Hashable {
    public var tasks: [TaskRecord]
    /// The last task examined if the search stopped early, in which case older tasks may also match. Nil if the search
    /// was complete.
    public var stoppedAt: TaskID?
    public var covered: Set<LedgerID>?
    /// The wait reason of each task in `tasks`.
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

extension Codec {
    public static var listReply: Codec<ListReply> {
        .record {
            let tasks = try $0.next(\.tasks, .taskRecord.array(upTo: Limits.pageTasks + 1, "tasks"))
            return try ListReply(
                tasks: tasks, stoppedAt: $0.field(1, \.stoppedAt, .taskID),
                covered: $0.field(2, \.covered, .coveredLedgers),
                reasons: $0.field(3, \.reasons, .waitReason.optional.array(upTo: tasks.count, "reasons"), default: []))
        }
    }

    public static var deadLetterGroupsReply: Codec<DeadLetterGroupsReply> {
        .record {
            try .init(groups: $0.next(\.groups, .deadLetterGroups), covered: $0.field(1, \.covered, .coveredLedgers))
        }
    }

    public static var deadLetterGroups: Codec<DeadLetterGroups> {
        .record {
            let searched = try $0.next(\.searched, .deadLetterCount)
            let groups = try $0.next(\.groups, .deadLetterGroup.array(upTo: 2 * Limits.deadLetterGroups + 1, "groups"))
            return DeadLetterGroups(groups, searched: searched)
        }
    }

    private static var deadLetterGroup: Codec<DeadLetterGroup> {
        .record(isExtensible: true) {
            let signature = try DeadLetterGroup.Signature(
                error: $0.next(\.signature.error, .string("error").optional),
                message: $0.next(\.signature.message, .string(upTo: Limits.errorFilterBytes, "pattern").optional))
            return try DeadLetterGroup(
                signature, count: $0.next(\.count, .deadLetterCount), queues: $0.next(\.queues, .groupNames),
                taskTypes: $0.next(\.taskTypes, .groupNames), newest: $0.next(\.newest, .timestamp),
                oldest: $0.next(\.oldest, .timestamp), sample: $0.next(\.sample, .taskID))
        }
    }

    private static var deadLetterCount: Codec<Int> { .count(upTo: Int(Int32.max), "dead letters") }
}

extension ByteWriter {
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
    public mutating func readNodeAdminRequest() throws(WireError) -> NodeAdminRequest {
        switch try readUInt8() {
        case 1: .drain
        case 2: .leave
        case 3:
            .log(
                try readString(upTo: Limits.nameBytes, "level"),
                for: try readOptionalDuration())
        case 4: .dismiss(try readMemberID())
        default: throw .invalid("admin request")
        }
    }
}
