public import ApusPrimitives
public import ApusTaskLedger

/// A request to accept tasks that have idempotency or ordering keys. The request goes to the node that is responsible
/// for those keys. That node either returns a decision for every task, or rejects the whole request.
public struct KeyedRequest: Hashable, Sendable {
    /// The ledger that is responsible for the tasks' idempotency or ordering keys, according to the sender's view.
    public var home: LedgerID
    /// The ID that each task gets if it is accepted.
    public var ids: [TaskID]
    /// For each task, whether an earlier request to this ledger carried the same task ID and got no response.
    public var isResend: [Bool]
    public var specs: [TaskSpec]
    /// Identifies the scopes of the idempotency keys by which the tasks were routed. Nil if no scope depends on settings.
    public var scopeVersion: UInt64?

    public init(home: LedgerID, ids: [TaskID], isResend: [Bool], specs: [TaskSpec]) {
        self.home = home
        self.ids = ids
        self.isResend = isResend
        self.specs = specs
    }
}

/// The response to a `KeyedRequest`, from the node that holds the tasks' keys.
public enum KeyedReply: Hashable, Sendable {
    /// The committed decision for each task, in request order. `holders` names the nodes that store the tasks.
    case decided([KeyedDecision], holders: [NodeName])
    case notHome
    case moving
    /// The node has no capacity for the tasks. The sender may retry after `retryAfter` seconds.
    case full(retryAfter: UInt32)
    /// The node's idempotency keys have reached their size limit. The sender may retry after `retryAfter` seconds, when
    /// some keys may have expired.
    case keysFull(retryAfter: UInt32)
    /// The disk that holds the node's data directory is full.
    case diskFull(directory: String)
    /// The node is currently not allowed to accept tasks.
    case unavailable
}

// Encodes idempotency key bindings, submissions with keys, and the handover of keys between ledgers.

extension ByteWriter {
    /// The code that marks a `full` reply as caused by the size limit for idempotency keys, not by the limit for tasks.
    fileprivate static let keysFullCause: UInt64 = 1

    public mutating func writeBodyDigest(_ value: BodyDigest) {
        writeUInt64(value.high)
        writeUInt64(value.low)
    }

    public mutating func writeKeyBinding(_ value: KeyBinding) {
        writeString(value.name.key)
        writeOptional(value.name.orderingKey) { $0.writeString($1) }
        writeBodyDigest(value.body)
        writeTaskID(value.task)
        writeInstant(value.expiresAt)
        writeEndOfFields()
    }

    public mutating func writeKeyShipment(_ value: KeyShipment) {
        writeLedgerID(value.from)
        writeVarint(value.view)
        writeLedgerID(value.to)
        writeArray(value.bindings) { $0.writeKeyBinding($1) }
    }

    /// Writes a move without the kind of its shard. See `ShardsOfOneKind`.
    mutating func writeShardMove(_ value: ShardMove) {
        writeUInt8(value.shard.number)
        writeLedgerID(value.to)
    }

    public mutating func writeKeyedRequest(_ value: KeyedRequest) {
        writeLedgerID(value.home)
        writeArray(value.ids) { $0.writeTaskID($1) }
        writeArray(value.isResend) { $0.writeBool($1) }
        writeArray(value.specs) { $0.writeTaskSpec($1) }
        writeField(1, value.scopeVersion) { $0.writeVarint($1) }
    }

    public mutating func writeKeyedReply(_ value: KeyedReply) {
        switch value {
        case .decided(let decisions, let holders):
            writeUInt8(1)
            writeArray(decisions) { $0.writeKeyedDecision($1) }
            writeArray(holders) { $0.writeNodeName($1) }
        case .notHome: writeUInt8(2)
        case .moving: writeUInt8(3)
        case .full(let seconds):
            writeUInt8(4)
            writeVarint(UInt64(seconds))
        // Encode `keysFull` as `full`, so that earlier releases can decode it, and put a cause code in the upper 16
        // bits of the retry delay. Earlier releases read that value as a very long delay, and report their maximum
        // delay instead.
        case .keysFull(let seconds):
            writeUInt8(4)
            writeVarint(Self.keysFullCause << 16 | UInt64(min(seconds, 0xFFFF)))
        case .diskFull(let directory):
            writeUInt8(5)
            writeTruncatedString(directory, maxBytes: Limits.directoryPathBytes)
        case .unavailable: writeUInt8(6)
        }
    }

    mutating func writeKeyedDecision(_ value: KeyedDecision) {
        switch value {
        case .accepted: writeUInt8(1)
        case .repeated: writeUInt8(2)
        case .conflict: writeUInt8(3)
        case .unknown: writeUInt8(4)
        case .queueFull: writeUInt8(5)
        case .late: writeUInt8(6)
        case .coalesced: writeUInt8(7)
        }
        writeTaskID(value.task)
    }
}

extension ByteReader {
    /// Reads a non-empty idempotency or ordering key.
    mutating func readKey(_ fieldName: String) throws(WireError) -> String {
        let key = try readString(upTo: Limits.keyBytes, fieldName)
        guard !key.isEmpty else { throw .invalid(fieldName) }
        return key
    }

    mutating func readOptionalKey(_ fieldName: String) throws(WireError) -> String? {
        try readBool() ? try readKey(fieldName) : nil
    }

    public mutating func readBodyDigest() throws(WireError) -> BodyDigest {
        BodyDigest(high: try readUInt64(), low: try readUInt64())
    }

    public mutating func readKeyBinding() throws(WireError) -> KeyBinding {
        let binding = KeyBinding(
            name: KeyName(
                key: try readKey("idempotency key"),
                orderingKey: try readOptionalKey("ordering key")),
            body: try readBodyDigest(), task: try readTaskID(), expiresAt: try readInstant())
        try skipFields()
        return binding
    }

    mutating func readKeyBindings() throws(WireError) -> [KeyBinding] {
        try readArray(upTo: Limits.readablePartCount, "keys") { reader throws(WireError) in try reader.readKeyBinding()
        }
    }

    public mutating func readKeyShipment() throws(WireError) -> KeyShipment {
        KeyShipment(
            from: try readLedgerID(), view: try readVarint(), to: try readLedgerID(), bindings: try readKeyBindings())
    }

    mutating func readShardMove() throws(WireError) -> ShardMove {
        ShardMove(shard: KeyShard(number: try readUInt8(), isOrdering: false), to: try readLedgerID())
    }

    mutating func readShardMoves() throws(WireError) -> [ShardMove] {
        try readArray(upTo: Limits.keyShards / 2, "key shard moves") { reader throws(WireError) in
            try reader.readShardMove()
        }
    }

    /// Reads a request that must be the last value of its message.
    public mutating func readKeyedRequest() throws(WireError) -> KeyedRequest {
        var request = KeyedRequest(
            home: try readLedgerID(),
            ids: try readTaskIDs(upTo: Limits.batchTasks, "ids"),
            isResend: try readArray(upTo: Limits.batchTasks, "resend flags") { reader throws(WireError) in
                try reader.readBool()
            },
            specs: try readTaskSpecs(upTo: Limits.batchTasks, "tasks"))
        guard request.ids.count == request.specs.count, request.isResend.count == request.specs.count else {
            throw .invalid("tasks with keys")
        }
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            if number == 1 { request.scopeVersion = try reader.readVarint() }
            return number == 1
        }
        return request
    }

    public mutating func readKeyedReply() throws(WireError) -> KeyedReply {
        switch try readUInt8() {
        case 1:
            .decided(
                try readArray(upTo: Limits.batchTasks, "decisions") { reader throws(WireError) in
                    try reader.readKeyedDecision()
                },
                holders: try readNodeNames(upTo: Limits.replicas, "holders"))
        case 2: .notHome
        case 3: .moving
        case 4: Self.capacityRejection(fromPackedCauseAndDelay: try readVarint32("seconds"))
        case 5: .diskFull(directory: try readString(upTo: Limits.directoryPathBytes, "data directory"))
        case 6: .unavailable
        default: throw .invalid("reply about keys")
        }
    }

    private static func capacityRejection(fromPackedCauseAndDelay value: UInt32) -> KeyedReply {
        UInt64(value >> 16) == ByteWriter.keysFullCause
            ? .keysFull(retryAfter: value & 0xFFFF) : .full(retryAfter: value & 0xFFFF)
    }

    private mutating func readKeyedDecision() throws(WireError) -> KeyedDecision {
        switch try readUInt8() {
        case 1: .accepted(try readTaskID())
        case 2: .repeated(try readTaskID())
        case 3: .conflict(try readTaskID())
        case 4: .unknown(try readTaskID())
        case 5: .queueFull(try readTaskID())
        case 6: .late(try readTaskID())
        case 7: .coalesced(try readTaskID())
        default: throw .invalid("decision about a key")
        }
    }
}
