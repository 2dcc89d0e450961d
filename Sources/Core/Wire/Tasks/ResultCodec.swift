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
}

extension Codec {
    public static var resultID: Codec<ResultID> {
        let token = Codec<FencingToken>({ $0.writeFencingToken($1) }, { try $0.readBoundedFencingToken() })
        return .record { try ResultID(task: $0.next(\.task, .taskID), token: $0.next(\.token, token)) }
    }

    public static var storeResultRequest: Codec<StoreResultRequest> {
        .record {
            let request = try StoreResultRequest(
                id: $0.next(\.id, .resultID), byteCount: $0.next(\.byteCount, .resultBytes),
                offset: $0.next(\.offset, .resultBytes), part: $0.next(\.part, .resultPart))
            let fits = Int(request.offset) + request.part.count <= Int(request.byteCount)
            try $0.require(fits && !request.part.isEmpty, "part of a result")
            return request
        }
    }

    public static var fetchResultRequest: Codec<FetchResultRequest> {
        .record { try .init(id: $0.next(\.id, .resultID), offset: $0.next(\.offset, .resultBytes)) }
    }

    public static var scrubResultRequest: Codec<ScrubResultRequest> {
        .record {
            try .init(
                id: $0.next(\.id, .resultID), byteCount: $0.next(\.byteCount, .resultBytes),
                checksum: $0.next(\.checksum, .uint32))
        }
    }

    public static var resultPart: Codec<[UInt8]> { .bytes(upTo: Limits.resultPartBytes, "part of a result") }
    public static var copyState: Codec<CopyState> { .enumCase("state of a copy") }
    public static var resultNeed: Codec<ResultNeed> { .enumCase("result retention state") }
    private static var resultBytes: Codec<UInt32> { .varint32(upTo: Limits.resultBytes, "bytes of a result") }
}

extension Limits {
    /// The maximum size of a result part in one message. Small parts avoid delaying other messages on the same link.
    public static let resultPartBytes = 256 << 10
    /// The maximum number of result files that one message can query.
    public static let resultsPerRequest = 1000
}
