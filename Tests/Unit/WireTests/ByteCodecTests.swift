import ApusPrimitives
import ApusWire
import Testing

/// Tests the building blocks of all codecs: fixed-width integers, counts, strings and ages.
@Suite struct ByteCodecTests {
    @Test func integersUseNetworkByteOrder() {
        let bytes = encode {
            $0.writeUInt8(1)
            $0.writeUInt16(0x0203)
            $0.writeUInt32(0x0405_0607)
            $0.writeUInt64(0x0809_0A0B_0C0D_0E0F)
            $0.writeInt64(-2)
        }
        #expect(bytes == Array(1...15) + Array(repeating: 0xFF, count: 7) + [0xFE])
    }

    @Test(
        arguments: [
            (0, [0]), (127, [0x7F]), (128, [0x80, 1]), (300, [0xAC, 2]),
            (.max, Array(repeating: 0xFF, count: 9) + [1]),
        ] as [(UInt64, [UInt8])])
    func varintSurvivesRoundTrip(value: UInt64, bytes: [UInt8]) throws {
        #expect(encode { $0.writeVarint(value) } == bytes)
        var reader = ByteReader(bytes)
        #expect(try reader.readVarint() == value)
        try reader.skipFieldsAndRequireEnd()
    }

    /// The cases are non-minimal, wider than 64 bits, or unterminated.
    @Test(
        arguments: [
            [0x80, 0], [0xFF, 0x80, 0], Array(repeating: 0xFF, count: 9) + [2],
            Array(repeating: 0x80, count: 9) + [0x81, 0],
            [0x80], [],
        ] as [[UInt8]])
    func malformedVarintIsRejected(bytes: [UInt8]) {
        var reader = ByteReader(bytes)
        #expect(throws: WireError.self) { try reader.readVarint() }
    }

    @Test func truncatedFixedWidthIntegerIsRejected() {
        for length in 0..<8 {
            let bytes = Array(repeating: UInt8(1), count: length)
            #expect(throws: WireError.truncated) {
                var reader = ByteReader(bytes)
                return try reader.readUInt64()
            }
        }
    }

    @Test func booleanIsZeroOrOne() throws {
        var reader = ByteReader([0, 1, 2])
        #expect(try reader.readBool() == false)
        #expect(try reader.readBool() == true)
        #expect(throws: WireError.invalid("bool")) { try reader.readBool() }
    }

    @Test func lengthIsCheckedAgainstLimitAndRemainingBytes() {
        let bytes = encode { $0.writeByteString([1, 2, 3]) }
        func read(_ bytes: [UInt8], _ limit: Int) throws(WireError) -> [UInt8] {
            var reader = ByteReader(bytes)
            return try reader.readByteString(upTo: limit, "field")
        }
        #expect(throws: Never.self) { try read(bytes, 3) }
        #expect(throws: WireError.tooLarge("field")) { try read(bytes, 2) }
        #expect(throws: WireError.truncated) { try read(Array(bytes.dropLast()), 3) }
        #expect(throws: WireError.tooLarge("field")) { try read(encode { $0.writeVarint(.max) }, 3) }
    }

    @Test func stringMustBeValidUTF8() throws {
        var reader = ByteReader(encode { $0.writeString("雨燕") })
        #expect(try reader.readString(upTo: 6, "s") == "雨燕")
        for bytes in [[2, 0xC3, 0x28], [1, 0x80], [3, 0xED, 0xA0, 0x80]] as [[UInt8]] {
            #expect(throws: WireError.invalid("s")) {
                var reader = ByteReader(bytes)
                return try reader.readString(upTo: 9, "s")
            }
        }
    }

    @Test func optionalsAndArraysRoundTrip() throws {
        let bytes = encode {
            $0.writeOptional(UInt8?.none) { $0.writeUInt8($1) }
            $0.writeOptional(UInt8?.some(7)) { $0.writeUInt8($1) }
            $0.writeArray([1, 2] as [UInt8]) { $0.writeUInt8($1) }
        }
        #expect(bytes == [0, 1, 7, 2, 1, 2])
        var reader = ByteReader(bytes)
        #expect(try reader.readOptional { (r) throws(WireError) in try r.readUInt8() } == nil)
        #expect(try reader.readOptional { (r) throws(WireError) in try r.readUInt8() } == 7)
        #expect(try reader.readArray(upTo: 2, "a") { (r) throws(WireError) in try r.readUInt8() } == [1, 2])
        #expect(throws: WireError.tooLarge("a")) {
            var reader = ByteReader(Array(bytes.dropFirst(3)))
            return try reader.readArray(upTo: 1, "a") { (r) throws(WireError) in try r.readUInt8() }
        }
    }

    @Test func agesAreRebasedAndSaturate() throws {
        for (age, now, expected) in [
            (100, 1000, 900), (-100, 1000, 1100), (.max, -10, .min), (.min, 10, .max),
        ] as [(Int64, Int64, Int64)] {
            var reader = ByteReader(encode { $0.writeInt64(age) }, now: Instant(nanoseconds: now))
            #expect(try reader.readInstant() == Instant(nanoseconds: expected))
        }
    }

    @Test func readerStaysWithinItsSlice() throws {
        let bytes: [UInt8] = [9, 0, 2, 9]
        var reader = ByteReader(bytes[1..<3], now: .zero)
        #expect(try reader.readUInt16() == 0x0002)
        #expect(throws: WireError.truncated) { try reader.readUInt8() }
        reader = ByteReader(bytes[1..<3], now: .zero)
        #expect(throws: WireError.trailingBytes(2)) { try reader.skipFieldsAndRequireEnd() }
    }

    @Test func patchOverwritesInPlace() {
        let bytes = encode {
            $0.writeUInt8(1)
            $0.writeUInt32(0)
            $0.writeUInt8(2)
            $0.overwriteUInt32(0x0304_0506, atOffset: 1)
        }
        #expect(bytes == [1, 3, 4, 5, 6, 2])
    }
}

/// Tests the encoding of names, IDs and the load digest.
@Suite struct PrimitivesCodecTests {
    @Test func primitivesMatchGoldenBytes() throws {
        let name = try #require(NodeName("ab"))
        let bytes = encode {
            $0.writeNodeID(NodeID(name: name, generation: Generation(5)))
            $0.writeAddress(Address(host: "::1", port: 258))
            $0.writeClusterID(ClusterID(high: 1, low: 2))
            $0.writeTaskID(TaskID(high: 3, low: 4))
            $0.writeFencingToken(FencingToken(run: 1, term: Term(128), attempt: 2))
        }
        let zeros = [UInt8](repeating: 0, count: 7)
        #expect(
            bytes == [2, 0x61, 0x62] + zeros + [5] + [3, 0x3A, 0x3A, 0x31, 1, 2] + zeros + [1] + zeros + [2] + zeros + [
                3
            ]
                + zeros + [4] + [1, 0x80, 1, 2])
        var reader = ByteReader(bytes)
        #expect(try reader.readNodeID() == NodeID(name: name, generation: Generation(5)))
        #expect(try reader.readAddress() == Address(host: "::1", port: 258))
        #expect(try reader.readClusterID() == ClusterID(high: 1, low: 2))
        #expect(try reader.readTaskID() == TaskID(high: 3, low: 4))
        #expect(try reader.readFencingToken() == FencingToken(run: 1, term: Term(128), attempt: 2))
        try reader.skipFieldsAndRequireEnd()
    }

    @Test func profileAndLoadSurviveRoundTrip() throws {
        let address = Address(host: "10.0.0.1", port: 1)
        let profile = MemberProfile(
            gossip: address, peer: Address(host: "::1", port: 2), http: address, disk: StoreID(1), store: StoreID(.max),
            slots: 3)
        let load = LoadDigest(
            ready: 1, unfinished: .max, headPriority: 10, isDraining: true, freeSlots: 5, oldestAge: 6)
        let bytes = encode {
            $0.writeLoadDigest(load)
            $0.writeMemberProfile(profile)
        }
        var reader = ByteReader(bytes)
        #expect(try reader.readLoadDigest() == load)
        let length = bytes.count - reader.remaining
        #expect(length == 16)
        #expect(try reader.readMemberProfile() == profile)
        try reader.skipFieldsAndRequireEnd()
    }

    @Test(arguments: ["", "A", "-a", "a b", String(repeating: "a", count: 64)])
    func invalidNodeNameIsRejected(text: String) {
        let bytes = encode { $0.writeString(text) }
        #expect(throws: WireError.self) {
            var reader = ByteReader(bytes)
            return try reader.readNodeName()
        }
    }

    @Test func numbersOver32BitsAreRejected() {
        let bytes = encode { $0.writeVarint(1 << 32) }
        #expect(throws: WireError.invalid("n")) {
            var reader = ByteReader(bytes)
            return try reader.readVarint32("n")
        }
    }
}
