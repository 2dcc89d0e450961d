public import ApusPrimitives
public import ApusTaskLedger

/// What a task's owner knows of it, for people.
public struct Inspection: Hashable, Sendable {
    public var record: TaskRecord
    /// The node that its ledger was made for.
    public var accepter: NodeName?
    public var cause: WaitCause
    /// Why its owner takes no submissions; nil: it does.
    public var unreadiness: String?
    /// The first task of its ordering key, if it waits behind that task. Nodes up to version 1.2 do not report it.
    public var head: TaskID?

    public init(record: TaskRecord, accepter: NodeName?, cause: WaitCause, unreadiness: String?, head: TaskID? = nil) {
        self.record = record
        self.accepter = accepter
        self.cause = cause
        self.unreadiness = unreadiness
        self.head = head
    }
}

public struct TaskChangeRequest: Hashable, Sendable {
    public var task: TaskID
    public var wish: TaskChange

    public init(task: TaskID, wish: TaskChange) {
        self.task = task
        self.wish = wish
    }
}

public struct TaskChangeReply: Hashable, Sendable {
    public var decision: TaskChangeDecision
    /// Afterwards; nil as well if that is not committed, and will not be told.
    public var record: TaskRecord?

    public init(decision: TaskChangeDecision, record: TaskRecord?) {
        self.decision = decision
        self.record = record
    }
}

/// Dead letters to be run again, or forgotten. Of `filter` statuses, limit and cursor do not matter.
public struct DeadLetterChangeRequest: Hashable, Sendable {
    public var isPurge: Bool
    public var filter: ListRequest

    public init(isPurge: Bool, filter: ListRequest) {
        self.isPurge = isPurge
        self.filter = filter
    }
}

public struct DeadLetterChangeReply: LedgerAnswer, Hashable {
    public var done: UInt64
    /// Others that fit: there is no room for them now.
    public var left: UInt64
    /// Matching dead letters that the rules for a retry or purge reject.
    public var rejected: UInt64 = 0
    /// False: it may have been done in part only.
    public var isCommitted: Bool
    public var covered: Set<LedgerID>?

    public init(done: UInt64, left: UInt64, isCommitted: Bool, covered: Set<LedgerID>? = nil) {
        self.done = done
        self.left = left
        self.isCommitted = isCommitted
        self.covered = covered
    }
}

extension ByteWriter {
    /// Nil: it is not known, or cannot be told.
    public mutating func inspection(_ value: Inspection?) {
        optional(value) { writer, value in
            writer.taskRecord(value.record)
            writer.optional(value.accepter) { $0.nodeName($1) }
            writer.waitCause(value.cause)
            writer.optional(value.unreadiness) { $0.text($1, upTo: Limits.reasonBytes) }
        }
        field(1, value?.head) { $0.taskID($1) }
    }

    private mutating func waitCause(_ value: WaitCause) {
        switch value {
        case .ended: uint8(1)
        case .runs: uint8(2)
        case .granted: uint8(3)
        case .notDue: uint8(4)
        case .retryRest: uint8(5)
        case .dependencies: uint8(6)
        case .order(let count):
            uint8(12)
            varint(UInt64(max(count, 0)))
        case .fence(let until):
            uint8(7)
            optional(until) { $0.instant($1) }
        case .ownerPaused: uint8(8)
        case .queuePaused: uint8(14)
        case .queueLimited(let shortage):
            uint8(13)
            uint8(shortage.rawValue)
        case .breakerOpen(.open(let until)):
            uint8(15)
            optional(Optional(until)) { $0.instant($1) }
        case .breakerOpen(.halfOpen):
            uint8(15)
            optional(Instant?.none) { $0.instant($1) }
        case .typeLimited: uint8(16)
        case .solitude: uint8(9)
        case .behind(let count, let isMore):
            uint8(10)
            varint(UInt64(max(0, count)))
            bool(isMore)
        case .next: uint8(11)
        }
    }

    public mutating func taskChangeRequest(_ value: TaskChangeRequest) {
        taskID(value.task)
        switch value.wish {
        case .change(let priority, let delay):
            uint8(1)
            optional(priority) { $0.priority($1) }
            optional(delay) { $0.varint($1) }
        case .retry: uint8(2)
        case .purge: uint8(3)
        case .answer(.value(let result), let token):
            uint8(4)
            taskResult(result)
            self.token(token)
        case .answer(.failure(let failure), let token):
            uint8(5)
            taskFailure(failure)
            self.token(token)
        case .mend(let payloads):
            uint8(6)
            array(payloads) { writer, new in
                writer.string(new.ref)
                writer.byteString(new.payload)
            }
        }
    }

    public mutating func taskChangeReply(_ value: TaskChangeReply) {
        uint8(value.decision.rawValue)
        optional(value.record) { $0.taskRecord($1) }
    }

    public mutating func deadLetterChangeRequest(_ value: DeadLetterChangeRequest) {
        bool(value.isPurge)
        listRequest(value.filter)
    }

    public mutating func deadLetterChangeReply(_ value: DeadLetterChangeReply) {
        varint(value.done)
        varint(value.left)
        bool(value.isCommitted)
        covered(1, value.covered)
        field(2, value.rejected, unless: 0) { $0.varint($1) }
    }
}

extension ByteReader {
    /// The last value of its message.
    public mutating func inspection() throws(WireError) -> Inspection? {
        var inspection: Inspection? = try optional { reader throws(WireError) in
            Inspection(
                record: try reader.taskRecord(),
                accepter: try reader.optional { reader throws(WireError) in try reader.nodeName() },
                cause: try reader.waitCause(),
                unreadiness: try reader.optional { reader throws(WireError) in
                    try reader.string(upTo: Limits.reasonBytes, "reason")
                })
        }
        try fields(isLast: true) { reader, number throws(WireError) in
            guard number == 1 else { return false }
            let head = try reader.taskID()
            inspection?.head = head
            return true
        }
        return inspection
    }

    private mutating func waitCause() throws(WireError) -> WaitCause {
        switch try uint8() {
        case 1: .ended
        case 2: .runs
        case 3: .granted
        case 4: .notDue
        case 5: .retryRest
        case 6: .dependencies
        case 12: .order(behind: Int(try varint32("tasks ahead")))
        case 7: .fence(until: try optionalInstant())
        case 8: .ownerPaused
        case 14: .queuePaused
        case 13: .queueLimited(try shortage(orNone: false) ?? .learning)
        case 15: .breakerOpen(try optionalInstant().map { .open(until: $0) } ?? .halfOpen)
        case 16: .typeLimited
        case 9: .solitude
        case 10:
            .behind(Int(try number(upTo: UInt64(Limits.countedAhead), "tasks ahead")), isMore: try bool())
        case 11: .next
        default: throw .invalid("cause of waiting")
        }
    }

    public mutating func taskChangeRequest() throws(WireError) -> TaskChangeRequest {
        let task = try taskID()
        switch try uint8() {
        case 1:
            return TaskChangeRequest(
                task: task,
                wish: .change(
                    priority: try optional { reader throws(WireError) in try reader.priority() },
                    delay: try optional { reader throws(WireError) in
                        try reader.number(upTo: UInt64(Limits.horizonSeconds) * 1000, "delay")
                    }))
        case 2: return TaskChangeRequest(task: task, wish: .retry)
        case 3: return TaskChangeRequest(task: task, wish: .purge)
        case 4: return TaskChangeRequest(task: task, wish: .answer(.value(try taskResult()), try attemptToken()))
        case 5: return TaskChangeRequest(task: task, wish: .answer(.failure(try taskFailure()), try attemptToken()))
        case 6:
            let payloads = try array(upTo: Limits.newPayloads, "payloads") { reader throws(WireError) in
                NewPayload(
                    ref: try reader.string(upTo: Limits.nameBytes, "ref"),
                    payload: try reader.byteString(upTo: Limits.payloadBytes, "payload"))
            }
            return TaskChangeRequest(task: task, wish: .mend(payloads))
        default: throw .invalid("task change")
        }
    }

    public mutating func taskChangeReply() throws(WireError) -> TaskChangeReply {
        guard let decision = TaskChangeDecision(rawValue: try uint8()) else { throw .invalid("decision") }
        return TaskChangeReply(
            decision: decision, record: try optional { reader throws(WireError) in try reader.taskRecord() })
    }

    public mutating func deadLetterChangeRequest() throws(WireError) -> DeadLetterChangeRequest {
        DeadLetterChangeRequest(isPurge: try bool(), filter: try listRequest())
    }

    public mutating func deadLetterChangeReply() throws(WireError) -> DeadLetterChangeReply {
        var reply = DeadLetterChangeReply(done: try varint(), left: try varint(), isCommitted: try bool())
        try fields(isLast: true) { reader, number throws(WireError) in
            switch number {
            case 1: reply.covered = try reader.covered()
            case 2: reply.rejected = try reader.varint()
            default: return false
            }
            return true
        }
        return reply
    }
}
