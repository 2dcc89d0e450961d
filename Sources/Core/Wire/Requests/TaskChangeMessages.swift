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
    /// task is not waiting behind another.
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

extension Codec {
    /// Nil means that the task is unknown, or its state cannot be reported.
    public static var taskInspection: Codec<TaskInspection?> {
        .record {
            var inspection = try $0.next(\.self, .fixedInspectionFields.optional)
            let head = try $0.field(1, { $0?.head }, .taskID)
            inspection?.head = head
            return inspection
        }
    }

    private static var fixedInspectionFields: Codec<TaskInspection> {
        .record {
            try TaskInspection(
                record: $0.next(\.record, .taskRecord), accepter: $0.next(\.accepter, .nodeName.optional),
                cause: $0.next(\.cause, .waitCause), notReadyReason: $0.next(\.notReadyReason, .reason.optional))
        }
    }

    private static var waitCause: Codec<WaitCause> { .init({ $0.writeWaitCause($1) }, { try $0.readWaitCause() }) }

    public static var taskChangeReply: Codec<TaskChangeReply> {
        .record {
            try .init(
                decision: $0.next(\.decision, .enumCase("decision")), record: $0.next(\.record, .taskRecord.optional))
        }
    }

    public static var deadLetterChangeRequest: Codec<DeadLetterChangeRequest> {
        .record { try .init(isPurge: $0.next(\.isPurge, .bool), filter: $0.next(\.filter, .listRequest)) }
    }

    public static var deadLetterChangeReply: Codec<DeadLetterChangeReply> {
        .record {
            var reply = try DeadLetterChangeReply(
                changed: $0.next(\.changed, .varint), remaining: $0.next(\.remaining, .varint),
                isCommitted: $0.next(\.isCommitted, .bool), covered: $0.field(1, \.covered, .coveredLedgers))
            reply.rejected = try $0.field(2, \.rejected, .varint, default: 0)
            reply.ordered = try $0.field(3, \.ordered, OrderedDeadLetters.codec, default: OrderedDeadLetters())
            return reply
        }
    }
}

extension ByteWriter {
    fileprivate mutating func writeWaitCause(_ value: WaitCause) {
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
}

extension ByteReader {
    fileprivate mutating func readWaitCause() throws(WireError) -> WaitCause {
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
        case 13: .queueLimited(try read(.creditShortage))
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
}
