public import ApusPrimitives
public import ApusTaskLedger

// Results, in the ledger and detached, and the messages by which nodes hand detached ones to each other.

/// Asks a node to keep a result: sent in parts, one after the other; the last one is answered when all of it is durable.
public struct StoreResultRequest: Hashable, Sendable {
    public var id: ResultID
    public var byteCount: UInt32
    /// Where the part begins.
    public var offset: UInt32
    public var part: [UInt8]

    public init(id: ResultID, byteCount: UInt32, offset: UInt32, part: [UInt8]) {
        self.id = id
        self.byteCount = byteCount
        self.offset = offset
        self.part = part
    }
}

/// Asks a node for a part of a result that it keeps.
public struct FetchResultRequest: Hashable, Sendable {
    public var id: ResultID
    public var offset: UInt32

    public init(id: ResultID, offset: UInt32) {
        self.id = id
        self.offset = offset
    }
}

/// Asks a node to read a result that it keeps, and to compare it with what it should be.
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
        let holders = try readArray(upTo: Limits.copies, "holders of a result") { reader throws(WireError) in
            try reader.readStoreHolder()
        }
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

    /// What is answered to a `ReadRequest`; nil: it is not there.
    public mutating func readResultPart() throws(WireError) -> [UInt8]? {
        try readOptional { reader throws(WireError) in
            try reader.readByteString(upTo: Limits.resultPartBytes, "part of a result")
        }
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
    /// One message carries so much of a detached result: others on the same link do not wait for long.
    public static let resultPartBytes = 256 << 10
    /// Detached results that one message asks after.
    public static let resultsPerRequest = 1000
}
