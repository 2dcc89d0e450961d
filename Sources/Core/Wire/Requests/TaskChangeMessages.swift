public import ApusPrimitives
public import ApusTaskLedger

/// An owner's diagnostic information about one task.
public struct TaskInspection: Hashable, Sendable {
    public var record: TaskRecord
    /// The node that accepted the task, which is the node for which its ledger was created. Nil if unknown.
    public var accepter: NodeName?
    public var cause: WaitCause
    /// The reason why the owner rejects submissions. Nil if the owner accepts them.
    public var notReadyReason: String?
    /// The task at the front of this task's ordering key, which must finish before this task can start. Nil if this
    /// task is not waiting behind another, or the owner runs Apus 1.2 or earlier.
    public var head: TaskID?

    public init(record: TaskRecord, accepter: NodeName?, cause: WaitCause, notReadyReason: String?, head: TaskID? = nil)
    {
        self.record = record
        self.accepter = accepter
        self.cause = cause
        self.notReadyReason = notReadyReason
        self.head = head
    }
}

public struct TaskChangeRequest: Hashable, Sendable {
    public var task: TaskID
    public var change: TaskChange

    public init(task: TaskID, change: TaskChange) {
        self.task = task
        self.change = change
    }
}

public struct TaskChangeReply: Hashable, Sendable {
    public var decision: TaskChangeDecision
    /// The task after the change. Nil if the task is unavailable, or the change is not committed and must not be
    /// reported.
    public var record: TaskRecord?

    public init(decision: TaskChangeDecision, record: TaskRecord?) {
        self.decision = decision
        self.record = record
    }
}

/// A request to retry or purge the dead letters that match `filter`. The filter's statuses, limit and cursor are
/// ignored.
public struct DeadLetterChangeRequest: Hashable, Sendable {
    public var isPurge: Bool
    public var filter: ListRequest

    public init(isPurge: Bool, filter: ListRequest) {
        self.isPurge = isPurge
        self.filter = filter
    }
}

public struct DeadLetterChangeReply: LedgerCoveringReply, Hashable {
    public var changed: UInt64
    /// The number of matching dead letters that were not changed, because the owner has no capacity for them now.
    public var remaining: UInt64
    /// The number of matching dead letters that were skipped because they may not be retried or purged.
    public var rejected: UInt64 = 0
    /// The matching dead letters that were deferred because of `ListRequest.orderedTasks`.
    public var ordered = OrderedDeadLetters()
    /// Whether the changes are committed. If false, only some of them may have taken effect.
    public var isCommitted: Bool
    public var covered: Set<LedgerID>?

    public init(changed: UInt64, remaining: UInt64, isCommitted: Bool, covered: Set<LedgerID>? = nil) {
        self.changed = changed
        self.remaining = remaining
        self.isCommitted = isCommitted
        self.covered = covered
    }
}

extension ByteWriter {
    /// Writes a task inspection. Nil means that the task is unknown, or its state cannot be reported.
    public mutating func writeTaskInspection(_ value: TaskInspection?) {
        writeOptional(value) { writer, value in
            writer.writeTaskRecord(value.record)
            writer.writeOptional(value.accepter) { $0.writeNodeName($1) }
            writer.writeWaitCause(value.cause)
            writer.writeOptional(value.notReadyReason) { $0.writeTruncatedString($1, maxBytes: Limits.reasonBytes) }
        }
        writeField(1, value?.head) { $0.writeTaskID($1) }
    }

    private mutating func writeWaitCause(_ value: WaitCause) {
        switch value {
        case .ended: writeUInt8(1)
        case .running: writeUInt8(2)
        case .granted: writeUInt8(3)
        case .notDue: writeUInt8(4)
        case .retryBackoff: writeUInt8(5)
        case .dependencies: writeUInt8(6)
        case .order(let count):
            writeUInt8(12)
            writeVarint(UInt64(max(count, 0)))
        case .fence(let until):
            writeUInt8(7)
            writeOptional(until) { $0.writeInstant($1) }
        case .ownerPaused: writeUInt8(8)
        case .queuePaused: writeUInt8(14)
        case .queueLimited(let shortage):
            writeUInt8(13)
            writeUInt8(shortage.rawValue)
        case .breakerOpen(.open(let until)):
            writeUInt8(15)
            writeOptional(Optional(until)) { $0.writeInstant($1) }
        case .breakerOpen(.halfOpen):
            writeUInt8(15)
            writeOptional(Instant?.none) { $0.writeInstant($1) }
        case .keyLimited(let isRateLimit): writeUInt8(isRateLimit ? 18 : 17)
        case .typeLimited: writeUInt8(16)
        case .awaitingIsolation: writeUInt8(9)
        case .behind(let count, let isMore):
            writeUInt8(10)
            writeVarint(UInt64(max(0, count)))
            writeBool(isMore)
        case .next: writeUInt8(11)
        }
    }

    public mutating func writeTaskChangeRequest(_ value: TaskChangeRequest) {
        writeTaskID(value.task)
        switch value.change {
        case .change(let priority, let delay):
            writeUInt8(1)
            writeOptional(priority) { $0.writePriority($1) }
            writeOptional(delay) { $0.writeVarint($1) }
        case .retry: writeUInt8(2)
        case .purge: writeUInt8(3)
        case .completeExternally(.value(let result), let token):
            writeUInt8(4)
            writeTaskResult(result)
            self.writeFencingToken(token)
        case .completeExternally(.failure(let failure), let token):
            writeUInt8(5)
            writeTaskFailure(failure)
            self.writeFencingToken(token)
        case .retryWithPayloads(let payloads):
            writeUInt8(6)
            writeArray(payloads) { writer, new in
                writer.writeString(new.ref)
                writer.writeByteString(new.payload)
            }
        }
    }

    public mutating func writeTaskChangeReply(_ value: TaskChangeReply) {
        writeUInt8(value.decision.rawValue)
        writeOptional(value.record) { $0.writeTaskRecord($1) }
    }

    public mutating func writeDeadLetterChangeRequest(_ value: DeadLetterChangeRequest) {
        writeBool(value.isPurge)
        writeListRequest(value.filter)
    }

    public mutating func writeDeadLetterChangeReply(_ value: DeadLetterChangeReply) {
        writeVarint(value.changed)
        writeVarint(value.remaining)
        writeBool(value.isCommitted)
        writeCoveredLedgers(fieldNumber: 1, value.covered)
        writeField(2, value.rejected, unlessEqualTo: 0) { $0.writeVarint($1) }
        writeField(3, value.ordered, unlessEqualTo: OrderedDeadLetters()) { $1.write(to: &$0) }
    }
}

extension ByteReader {
    /// Reads a task inspection, which must be the last value of its message.
    public mutating func readTaskInspection() throws(WireError) -> TaskInspection? {
        var inspection: TaskInspection? = try readOptional { reader throws(WireError) in
            TaskInspection(
                record: try reader.readTaskRecord(),
                accepter: try reader.readOptionalNodeName(),
                cause: try reader.readWaitCause(),
                notReadyReason: try reader.readOptionalString(upTo: Limits.reasonBytes, "reason"))
        }
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            guard number == 1 else { return false }
            let head = try reader.readTaskID()
            inspection?.head = head
            return true
        }
        return inspection
    }

    private mutating func readWaitCause() throws(WireError) -> WaitCause {
        switch try readUInt8() {
        case 1: .ended
        case 2: .running
        case 3: .granted
        case 4: .notDue
        case 5: .retryBackoff
        case 6: .dependencies
        case 12: .order(behind: Int(try readVarint32("tasks ahead")))
        case 7: .fence(until: try readOptionalInstant())
        case 8: .ownerPaused
        case 14: .queuePaused
        case 13: .queueLimited(try readCreditShortage(allowingNone: false) ?? .learning)
        case 15: .breakerOpen(try readOptionalInstant().map { .open(until: $0) } ?? .halfOpen)
        case 16: .typeLimited
        case 17: .keyLimited(isRateLimit: false)
        case 18: .keyLimited(isRateLimit: true)
        case 9: .awaitingIsolation
        case 10:
            .behind(
                Int(try readBoundedVarint(upTo: UInt64(Limits.countedAhead), "tasks ahead")), isMore: try readBool())
        case 11: .next
        default: throw .invalid("cause of waiting")
        }
    }

    public mutating func readTaskChangeRequest() throws(WireError) -> TaskChangeRequest {
        let task = try readTaskID()
        switch try readUInt8() {
        case 1:
            return TaskChangeRequest(
                task: task,
                change: .change(
                    priority: try readOptional { reader throws(WireError) in try reader.readPriority() },
                    delay: try readOptionalBoundedVarint(upTo: UInt64(Limits.horizonSeconds) * 1000, "delay")))
        case 2: return TaskChangeRequest(task: task, change: .retry)
        case 3: return TaskChangeRequest(task: task, change: .purge)
        case 4:
            return TaskChangeRequest(
                task: task, change: .completeExternally(.value(try readTaskResult()), try readBoundedFencingToken()))
        case 5:
            return TaskChangeRequest(
                task: task, change: .completeExternally(.failure(try readTaskFailure()), try readBoundedFencingToken()))
        case 6:
            let payloads = try readArray(upTo: Limits.newPayloads, "payloads") { reader throws(WireError) in
                NewPayload(
                    ref: try reader.readString(upTo: Limits.nameBytes, "ref"),
                    payload: try reader.readByteString(upTo: Limits.payloadBytes, "payload"))
            }
            return TaskChangeRequest(task: task, change: .retryWithPayloads(payloads))
        default: throw .invalid("task change")
        }
    }

    public mutating func readTaskChangeReply() throws(WireError) -> TaskChangeReply {
        guard let decision = TaskChangeDecision(rawValue: try readUInt8()) else { throw .invalid("decision") }
        return TaskChangeReply(
            decision: decision, record: try readOptionalTaskRecord())
    }

    public mutating func readDeadLetterChangeRequest() throws(WireError) -> DeadLetterChangeRequest {
        DeadLetterChangeRequest(isPurge: try readBool(), filter: try readListRequest())
    }

    public mutating func readDeadLetterChangeReply() throws(WireError) -> DeadLetterChangeReply {
        var reply = DeadLetterChangeReply(
            changed: try readVarint(), remaining: try readVarint(), isCommitted: try readBool())
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            switch number {
            case 1: reply.covered = try reader.readCoveredLedgers()
            case 2: reply.rejected = try reader.readVarint()
            case 3: reply.ordered = try OrderedDeadLetters(from: &reader)
            default: return false
            }
            return true
        }
        return reply
    }
}
