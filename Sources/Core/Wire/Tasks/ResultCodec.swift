public import ApusPrimitives
public import ApusTaskLedger

// Encodes task results, and the messages that transfer large (detached) results, which are stored as files outside the
// ledger.

/// A request that a node store one part of a large result as a file. Parts are sent in order, and the response to the
/// last part confirms that the whole result is durable.
public struct StoreResultRequest: Hashable, Sendable {
    public var id: ResultID
    public var byteCount: UInt32
    /// The offset of this part in the result, in bytes.
    public var offset: UInt32
    public var part: [UInt8]

    public init(id: ResultID, byteCount: UInt32, offset: UInt32, part: [UInt8]) {
        self.id = id
        self.byteCount = byteCount
        self.offset = offset
        self.part = part
    }
}

/// A request to read one part of a large result that the receiving node stores as a file.
public struct FetchResultRequest: Hashable, Sendable {
    public var id: ResultID
    public var offset: UInt32

    public init(id: ResultID, offset: UInt32) {
        self.id = id
        self.offset = offset
    }
}

/// A request that a node verify a stored result against its expected size and checksum.
public struct ScrubResultRequest: Hashable, Sendable {
    public var id: ResultID
    public var byteCount: UInt32
    public var checksum: UInt32

    public init(id: ResultID, byteCount: UInt32, checksum: UInt32) {
        self.id = id
        self.byteCount = byteCount
        self.checksum = checksum
    }
}

extension ByteWriter {
    public mutating func writeTaskResult(_ value: TaskResult) {
        switch value {
        case .inline(let bytes):
            writeUInt8(1)
            writeByteString(bytes)
        case .detached(let result):
            writeUInt8(2)
            writeVarint(UInt64(result.byteCount))
            writeUInt32(result.checksum)
            writeArray(result.holders) { $0.writeStoreHolder($1) }
        }
    }

    public mutating func writeResultID(_ value: ResultID) {
        writeTaskID(value.task)
        writeFencingToken(value.token)
    }

    public mutating func writeStoreResultRequest(_ value: StoreResultRequest) {
        writeResultID(value.id)
        writeVarint(UInt64(value.byteCount))
        writeVarint(UInt64(value.offset))
        writeByteString(value.part)
    }

    public mutating func writeFetchResultRequest(_ value: FetchResultRequest) {
        writeResultID(value.id)
        writeVarint(UInt64(value.offset))
    }

    public mutating func writeScrubResultRequest(_ value: ScrubResultRequest) {
        writeResultID(value.id)
        writeVarint(UInt64(value.byteCount))
        writeUInt32(value.checksum)
    }
}

extension ByteReader {
    public mutating func readTaskResult() throws(WireError) -> TaskResult {
        switch try readUInt8() {
        case 1: .inline(try readByteString(upTo: Limits.inlineResultBytes, "result"))
        case 2:
            .detached(
                DetachedResult(
                    byteCount: try readResultByteCount(), checksum: try readUInt32(), holders: try readResultHolders()))
        default: throw .invalid("result")
        }
    }

    mutating func readResultHolders() throws(WireError) -> [StoreHolder] {
        let holders = try readStoreHolders(upTo: Limits.copies, "holders of a result")
        guard !holders.isEmpty else { throw .invalid("holders of a result") }
        return holders
    }

    private mutating func readResultByteCount() throws(WireError) -> UInt32 {
        UInt32(try readBoundedVarint(upTo: UInt64(Limits.resultBytes), "bytes of a result"))
    }

    public mutating func readResultID() throws(WireError) -> ResultID {
        ResultID(task: try readTaskID(), token: try readBoundedFencingToken())
    }

    public mutating func readStoreResultRequest() throws(WireError) -> StoreResultRequest {
        let request = StoreResultRequest(
            id: try readResultID(), byteCount: try readResultByteCount(), offset: try readResultByteCount(),
            part: try readByteString(upTo: Limits.resultPartBytes, "part of a result"))
        guard Int(request.offset) + request.part.count <= Int(request.byteCount), !request.part.isEmpty else {
            throw .invalid("part of a result")
        }
        return request
    }

    public mutating func readFetchResultRequest() throws(WireError) -> FetchResultRequest {
        FetchResultRequest(id: try readResultID(), offset: try readResultByteCount())
    }

    /// Reads the response to a `FetchResultRequest`. Returns nil if the node does not have the result.
    public mutating func readResultPart() throws(WireError) -> [UInt8]? {
        try readOptionalByteString(upTo: Limits.resultPartBytes, "part of a result")
    }

    public mutating func readScrubResultRequest() throws(WireError) -> ScrubResultRequest {
        ScrubResultRequest(id: try readResultID(), byteCount: try readResultByteCount(), checksum: try readUInt32())
    }

    public mutating func readCopyState() throws(WireError) -> CopyState {
        guard let state = CopyState(rawValue: try readUInt8()) else { throw .invalid("state of a copy") }
        return state
    }

    public mutating func readResultRetentionState() throws(WireError) -> ResultNeed {
        guard let need = ResultNeed(rawValue: try readUInt8()) else { throw .invalid("result retention state") }
        return need
    }
}

extension Limits {
    /// The maximum size of a result part in one message. Small parts avoid delaying other messages on the same link.
    public static let resultPartBytes = 256 << 10
    /// The maximum number of result files that one message can query.
    public static let resultsPerRequest = 1000
}
