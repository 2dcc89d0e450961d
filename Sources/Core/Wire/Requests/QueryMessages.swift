public import ApusPrimitives
public import ApusTaskLedger
public import ApusViews

/// A node's response to a task lookup.
public enum LookupReply: Hashable, Sendable {
    case found(TaskRecord)
    /// None of the node's ledgers has the task, as of view `viewNumber`.
    case unknown(viewNumber: UInt64)
    /// The node had the task when the request arrived, but cannot report its state. Either the outcome is not committed
    /// yet, or the ledger may have moved to another node.
    case unsettled
    /// The task has finished, and the node's ledger no longer retains its record.
    case evicted
}

public struct CancelReply: Hashable, Sendable {
    public var decision: CancelDecision
    public var record: TaskRecord?

    public init(decision: CancelDecision, record: TaskRecord?) {
        self.decision = decision
        self.record = record
    }
}

/// A node's response to forwarded submissions. The node accepts all of the tasks or none.
public enum ForwardReply: Hashable, Sendable {
    case accepted([TaskID], holders: [NodeName])
    /// The node has capacity for only the first `fitting` tasks, and may have more after `retryAfter` seconds.
    case full(fitting: UInt32, retryAfter: UInt32)
    /// The tasks' queues have capacity for only the first `fitting` tasks.
    case queueFull(fitting: UInt32)
    case unavailable
    /// The disk that holds the node's data directory is full.
    case diskFull(directory: String)
}

/// A request to the voters for a change in the next view. A primary sends requests about its ledgers, and any node can
/// request a settings change.
public enum ViewChangeRequest: Hashable, Sendable {
    case promoteLearner(LearnerPromotion)
    case promotionFailed(LearnerPromotion)
    case unreachable(UnreachableSecondary)
    case drained(DrainedLedger)
    case change(SettingsChange)
    case shardsShipped(ShippedShards)
    case handover(LedgerHandover)
    case impairment(NodeID, isImpaired: Bool)
}

extension ByteWriter {
    public mutating func writeLookupReply(_ value: LookupReply) {
        switch value {
        case .found(let record):
            writeUInt8(1)
            writeTaskRecord(record)
        case .unknown(let viewNumber):
            writeUInt8(2)
            writeUInt64(viewNumber)
        case .unsettled:
            writeUInt8(3)
        case .evicted:
            writeUInt8(4)
        }
    }

    public mutating func writeCancelReply(_ value: CancelReply) {
        switch value.decision {
        case .cancelled: writeUInt8(1)
        case .requested: writeUInt8(2)
        case .finished: writeUInt8(3)
        case .unknown: writeUInt8(4)
        }
        writeOptional(value.record) { $0.writeTaskRecord($1) }
    }

    public mutating func writeForwardReply(_ value: ForwardReply) {
        switch value {
        case .accepted(let ids, let holders):
            writeUInt8(1)
            writeArray(ids) { $0.writeTaskID($1) }
            writeArray(holders) { $0.writeNodeName($1) }
        case .full(let fitting, let retryAfter):
            writeUInt8(2)
            writeVarint(UInt64(fitting))
            writeVarint(UInt64(retryAfter))
        case .unavailable: writeUInt8(3)
        case .diskFull(let directory):
            writeUInt8(4)
            writeTruncatedString(directory, maxBytes: Limits.directoryPathBytes)
        case .queueFull(let fitting):
            writeUInt8(5)
            writeUInt32(fitting)
        }
    }

    public mutating func writeViewChangeRequest(_ value: ViewChangeRequest) {
        switch value {
        case .promoteLearner(let promotion):
            writeUInt8(1)
            writeLearnerPromotion(promotion)
        case .promotionFailed(let promotion):
            writeUInt8(2)
            writeLearnerPromotion(promotion)
        case .unreachable(let report):
            writeUInt8(3)
            writeLedgerID(report.ledger)
            writeUInt64(report.view)
            writeUInt64(report.term.rawValue)
            writeStoreHolder(report.secondary)
        case .shardsShipped(let shipped):
            writeUInt8(6)
            writeLedgerID(shipped.ledger)
            writeUInt64(shipped.view)
            writeUInt64(shipped.term.rawValue)
            let ordering = ShardsOfOneKind(isOrdering: true, moves: shipped.moves).moves
            let idempotency = ShardsOfOneKind(isOrdering: false, moves: shipped.moves).moves
            writeArray(ordering) { $0.writeShardMove($1) }
            if idempotency != ordering {
                writeField(1, isEssential: true) { $0.writeArray(idempotency) { $0.writeShardMove($1) } }
            }
        case .drained(let ledger):
            writeUInt8(4)
            writeLedgerID(ledger.ledger)
            writeUInt64(ledger.view)
            writeUInt64(ledger.term.rawValue)
            writeField(1, ledger.counts, unlessEqualTo: TaskCounts()) { $0.writeTaskCounts($1) }
        case .change(let change):
            writeUInt8(5)
            writeSettingsChange(change)
        case .handover(let handover):
            writeUInt8(7)
            write(handover.move, as: .ledgerMove)
            writeUInt64(handover.term.rawValue)
        case .impairment(let process, let isImpaired):
            writeUInt8(8)
            writeNodeID(process)
            writeBool(isImpaired)
        }
    }

    private mutating func writeLearnerPromotion(_ value: LearnerPromotion) {
        writeLedgerID(value.ledger)
        writeUInt64(value.view)
        writeUInt64(value.term.rawValue)
        writeStoreHolder(value.learner)
    }
}

extension ByteReader {
    public mutating func readLookupReply() throws(WireError) -> LookupReply {
        switch try readUInt8() {
        case 1: .found(try readTaskRecord())
        case 2: .unknown(viewNumber: try readUInt64())
        case 3: .unsettled
        case 4: .evicted
        default: throw .invalid("lookup reply")
        }
    }

    public mutating func readCancelReply() throws(WireError) -> CancelReply {
        let decision: CancelDecision
        switch try readUInt8() {
        case 1: decision = .cancelled
        case 2: decision = .requested
        case 3: decision = .finished
        case 4: decision = .unknown
        default: throw .invalid("cancel reply")
        }
        return CancelReply(
            decision: decision, record: try readOptionalTaskRecord())
    }

    public mutating func readForwardReply() throws(WireError) -> ForwardReply {
        switch try readUInt8() {
        case 1:
            .accepted(
                try readTaskIDs(upTo: Limits.batchTasks, "ids"),
                holders: try readNodeNames(upTo: Limits.members, "holders"))
        case 2: .full(fitting: try readVarint32("fitting tasks"), retryAfter: try readVarint32("seconds"))
        case 3: .unavailable
        case 5: .queueFull(fitting: try readUInt32())
        case 4: .diskFull(directory: try readString(upTo: Limits.directoryPathBytes, "data directory"))
        default: throw .invalid("forward reply")
        }
    }

    public mutating func readViewChangeRequest() throws(WireError) -> ViewChangeRequest {
        switch try readUInt8() {
        case 1: .promoteLearner(try readLearnerPromotion())
        case 2: .promotionFailed(try readLearnerPromotion())
        case 3:
            .unreachable(
                UnreachableSecondary(
                    ledger: try readLedgerID(), view: try readUInt64(), term: Term(try readUInt64()),
                    secondary: try readStoreHolder()))
        case 6:
            .shardsShipped(
                ShippedShards(
                    ledger: try readLedgerID(), view: try readUInt64(), term: Term(try readUInt64()),
                    moves: try readTrailingShardMoves()))
        case 4:
            .drained(
                DrainedLedger(
                    ledger: try readLedgerID(), view: try readUInt64(), term: Term(try readUInt64()),
                    counts: try readTrailingTaskCounts()))
        case 5: .change(try readSettingsChange())
        case 7: .handover(LedgerHandover(move: try read(.ledgerMove), term: Term(try readUInt64())))
        case 8: .impairment(try readMemberID(), isImpaired: try readBool())
        default: throw .invalid("view change request")
        }
    }

    private mutating func readLearnerPromotion() throws(WireError) -> LearnerPromotion {
        LearnerPromotion(
            ledger: try readLedgerID(), view: try readUInt64(), term: Term(try readUInt64()),
            learner: try readStoreHolder())
    }
}

extension Limits {
    /// The maximum length of a data directory path in a message. Longer paths are truncated.
    static let directoryPathBytes = 1024
}

extension ByteReader {
    /// Reads the moves of both kinds of shards, which must be the last value in their message.
    fileprivate mutating func readTrailingShardMoves() throws(WireError) -> [ShardMove] {
        let ordering = ShardsOfOneKind(moves: try readShardMoves())
        var idempotency = ordering
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            guard number == 1 else { return false }
            idempotency.moves = try reader.readShardMoves()
            return true
        }
        return idempotency.merged(withOrdering: ordering).moves
    }
}
