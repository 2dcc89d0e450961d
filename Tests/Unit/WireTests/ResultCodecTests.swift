import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusWire

/// Tests the encoding of detached results on the wire and in the journal.
struct ResultCodecTests {
    private static let id = ResultID(
        task: TaskID(high: 1, low: 2), token: FencingToken(run: 1, term: Term(2), attempt: 3))
    private static let idHex = "00000000000000010000000000000002" + "010203"

    private static func hex(_ write: (inout ByteWriter) -> Void) -> String { GoldenSamples.hex(write) }

    private static func holders(_ count: Int) throws -> [StoreHolder] {
        try (0..<count).map { StoreHolder(name: try #require(NodeName("n\($0)")), store: StoreID(UInt64($0))) }
    }

    private static func detached(_ holders: Int, bytes: UInt32 = 70_000) throws -> TaskResult {
        .detached(DetachedResult(byteCount: bytes, checksum: 0x0102_0304, holders: try self.holders(holders)))
    }

    @Test func resultMessagesMatchGoldenBytes() throws {
        let holderHex = "026e30" + "0000000000000000"
        #expect(Self.hex { $0.writeTaskResult([0x31]) } == "01" + "0131")
        let detached = try Self.detached(1)
        #expect(Self.hex { $0.writeTaskResult(detached) } == "02" + "f0a204" + "01020304" + "01" + holderHex)
        let holders = try Self.holders(1)
        let moved = LedgerEvent.resultMoved(Self.id.task, Self.id.token, to: holders)
        #expect(Self.hex { $0.writeLedgerEvent(moved) } == "19" + Self.idHex + "01" + holderHex)
        let store = StoreResultRequest(id: Self.id, byteCount: 3, offset: 1, part: [7, 8])
        #expect(Self.hex { $0.write(store, as: .storeResultRequest) } == Self.idHex + "03" + "01" + "020708")
        #expect(
            Self.hex { $0.write(FetchResultRequest(id: Self.id, offset: 300), as: .fetchResultRequest) } == Self.idHex
                + "ac02"
        )
        let scrub = ScrubResultRequest(id: Self.id, byteCount: 300, checksum: 0x0102_0304)
        #expect(Self.hex { $0.write(scrub, as: .scrubResultRequest) } == Self.idHex + "ac02" + "01020304")
        #expect(MessageTag.storeResult.rawValue == 48)
        #expect(MessageTag.readResult.rawValue == 49)
        #expect(MessageTag.resultNeeds.rawValue == 50)
        #expect(MessageTag.scrubResult.rawValue == 51)
        #expect(MessageTag.reportBadReplica.rawValue == 52)
        #expect(ResultNeed.allCases.map(\.rawValue) == [1, 2, 3])
        #expect(CopyState.allCases.map(\.rawValue) == [1, 2, 3])
    }

    private static func roundTrip<Value>(
        _ write: (inout ByteWriter) -> Void, _ read: (inout ByteReader) throws(WireError) -> Value
    ) throws(WireError) -> Value {
        var writer = ByteWriter(now: .zero)
        write(&writer)
        var reader = ByteReader(writer.bytes[...], now: .zero)
        let value = try read(&reader)
        try reader.skipFieldsAndRequireEnd()
        return value
    }

    @Test func resultMessagesRoundTrip() throws {
        for result in [TaskResult.inline([]), [1, 2], try Self.detached(1), try Self.detached(Limits.copies)] {
            #expect(
                try Self.roundTrip({ $0.writeTaskResult(result) }, { (r) throws(WireError) in try r.readTaskResult() })
                    == result)
        }
        let store = StoreResultRequest(id: Self.id, byteCount: 16 << 20, offset: 3, part: [7])
        #expect(
            try Self.roundTrip(
                { $0.write(store, as: .storeResultRequest) },
                { (r) throws(WireError) in try r.read(.storeResultRequest) })
                == store)
        let read = FetchResultRequest(id: Self.id, offset: 5)
        #expect(
            try Self.roundTrip(
                { $0.write(read, as: .fetchResultRequest) },
                { (r) throws(WireError) in try r.read(.fetchResultRequest) })
                == read)
        let scrub = ScrubResultRequest(id: Self.id, byteCount: 16 << 20, checksum: .max)
        #expect(
            try Self.roundTrip(
                { $0.write(scrub, as: .scrubResultRequest) },
                { (r) throws(WireError) in try r.read(.scrubResultRequest) })
                == scrub)
        for part in [nil, [1, 2]] as [[UInt8]?] {
            #expect(
                try Self.roundTrip(
                    { $0.writeOptional(part) { $0.writeByteString($1) } },
                    { (r) throws(WireError) in try r.read(.resultPart.optional) })
                    == part)
        }
    }

    /// Sizes and counts from a peer must be validated.
    @Test func invalidResultMessagesAreRejected() throws {
        for result in [try Self.detached(0), try Self.detached(Limits.copies + 1)] {
            #expect(throws: WireError.self) {
                try Self.roundTrip({ $0.writeTaskResult(result) }, { (r) throws(WireError) in try r.readTaskResult() })
            }
        }
        let large = try Self.detached(1, bytes: 16 << 20 + 1)
        #expect(throws: WireError.tooLarge("bytes of a result")) {
            try Self.roundTrip({ $0.writeTaskResult(large) }, { (r) throws(WireError) in try r.readTaskResult() })
        }
        let parts = [
            StoreResultRequest(id: Self.id, byteCount: 3, offset: 2, part: [7, 8]),
            StoreResultRequest(id: Self.id, byteCount: 3, offset: 0, part: []),
            StoreResultRequest(id: Self.id, byteCount: 16 << 20 + 1, offset: 0, part: [1]),
            StoreResultRequest(
                id: Self.id, byteCount: 16 << 20, offset: 0, part: Array(repeating: 0, count: 256 << 10 + 1)),
        ]
        for part in parts {
            #expect(throws: WireError.self) {
                try Self.roundTrip(
                    { $0.write(part, as: .storeResultRequest) },
                    { (r) throws(WireError) in try r.read(.storeResultRequest) })
            }
        }
        #expect(throws: WireError.invalid("result retention state")) {
            try Self.roundTrip({ $0.writeUInt8(4) }, { (r) throws(WireError) in try r.read(.resultNeed) })
        }
        #expect(throws: WireError.invalid("state of a copy")) {
            try Self.roundTrip({ $0.writeUInt8(0) }, { (r) throws(WireError) in try r.read(.copyState) })
        }
        let scrub = ScrubResultRequest(id: Self.id, byteCount: 16 << 20 + 1, checksum: 0)
        #expect(throws: WireError.tooLarge("bytes of a result")) {
            try Self.roundTrip(
                { $0.write(scrub, as: .scrubResultRequest) },
                { (r) throws(WireError) in try r.read(.scrubResultRequest) })
        }
    }
}
