import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusMembership
@testable import ApusWire

@Suite struct GossipCodecTests {
    static let codec = GossipCodec(cluster: "apus")

    static func name(_ text: String) -> NodeName {
        guard let name = NodeName(text) else { preconditionFailure("invalid name: \(text)") }
        return name
    }

    static func id(_ text: String, _ generation: UInt64) -> NodeID {
        NodeID(name: name(text), generation: Generation(generation))
    }

    static let a = id("a", 0x0102)
    static let b = id("b", 3)
    static let address = Address(host: "::1", port: 7000)
    static let profile = MemberProfile(
        gossip: address, peer: Address(host: "::1", port: 7001), http: Address(host: "::1", port: 7002),
        disk: StoreID(0xD1), store: StoreID(0xD2), slots: 4)

    static func message(_ body: GossipMessage.Body, _ rumors: [Rumor] = []) -> GossipMessage {
        GossipMessage(
            sender: a,
            load: LoadDigest(ready: 1, unfinished: 2, headPriority: 10, isDraining: true, freeSlots: 3, oldestAge: 4),
            viewNumber: 300, body: body, rumors: rumors)
    }

    /// Not stored, because the leak checker does not recognize the tagged pointers of an enum.
    static var bodies: [GossipMessage.Body] {
        [
            .ping(sequence: 0xA1B2_C3D4, target: b), .pingRequest(sequence: 5, target: b, address: address),
            .ack(sequence: 6, of: b), .nack(sequence: 7), .join, .welcome, .gossip,
        ]
    }

    static let rumors: [Rumor] = [
        .alive(b, Incarnation(1), profile), .suspect(b, Incarnation(200), by: name("c"), hasProof: false),
        .suspect(b, Incarnation(.max), by: name("c"), hasProof: true),
        .dead(b, Incarnation(0), by: name("c"), isProven: false), .left(b, Incarnation(0)),
        .dead(b, Incarnation(0), by: name("c"), isProven: true),
    ]

    static func hexadecimal(_ bytes: some Sequence<UInt8>) -> String {
        bytes.map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined()
    }

    // "AG", version, FNV-1a of "apus"; sender a@258; load; view number 300.
    static let header = "414702bba45a0001610000000000000102" + "00000001000000020a01000300000004" + "ac02"
    static let bGolden = "01620000000000000003"

    static let bodyGoldens: [String] = [
        "01a1b2c3d4\(bGolden)", "0200000005\(bGolden)033a3a311b58", "0300000006\(bGolden)", "0400000007", "05", "06",
        "07",
    ]

    @Test func clusterIDIsEncodedAsTrailingField() throws {
        var message = Self.message(.join, Self.rumors)
        message.cluster = 0x0102_0304_0506_0708
        let codec = GossipCodec(cluster: "apus")
        let bytes = codec.encode(message)
        #expect(Self.hexadecimal(bytes.suffix(10)) == "02080102030405060708")
        #expect(bytes.count == message.encodedBytes)
        #expect(try codec.decode(bytes[...]) == message)
    }

    @Test(arguments: zip(0..<7, bodyGoldens))
    func everyMessageKindMatchesGoldenBytes(_ kind: Int, _ golden: String) throws {
        let message = Self.message(Self.bodies[kind])
        let bytes = Self.codec.encode(message)
        #expect(Self.hexadecimal(bytes) == Self.header + golden + "00")
        #expect(try Self.codec.decode(bytes[...]) == message)
    }

    static let rumorGoldens: [String] = [
        "01\(bGolden)01033a3a311b58033a3a311b59033a3a311b5a00000000000000d100000000000000d2000400",
        "02\(bGolden)c8010163", "03\(bGolden)ffffffff0f0163", "04\(bGolden)000163", "05\(bGolden)00",
        "06\(bGolden)000163",
    ]

    @Test(arguments: zip(0..<6, rumorGoldens))
    func everyRumorKindMatchesGoldenBytes(_ kind: Int, _ golden: String) throws {
        let message = Self.message(.gossip, [Self.rumors[kind]])
        let bytes = Self.codec.encode(message)
        #expect(Self.hexadecimal(bytes) == Self.header + "07" + "01" + golden)
        #expect(try Self.codec.decode(bytes[...]) == message)
    }

    @Test func predictedSizeMatchesEncodedSize() {
        for body in Self.bodies {
            for count in 0...Self.rumors.count {
                for view in [0, 127, 128, 16_383, 16_384, UInt64(UInt32.max), .max] as [UInt64] {
                    var message = Self.message(body, Array(Self.rumors.prefix(count)))
                    message.viewNumber = view
                    #expect(Self.codec.encode(message).count == message.encodedBytes)
                }
            }
        }
    }

    @Test func predictedSizeIsCorrectForLongestAddress() {
        let longest = Address(host: String(repeating: "h", count: Limits.hostBytes), port: 1)
        var profile = Self.profile
        profile.peer = longest
        let message = Self.message(
            .pingRequest(sequence: 1, target: Self.b, address: longest), [.alive(Self.b, Incarnation(1), profile)])
        #expect(Self.codec.encode(message).count == message.encodedBytes)
    }

    /// Uses names of the maximum length and the longest numeric addresses.
    @Test func worstCaseIntroductionFitsInOneDatagram() {
        let longName = String(repeating: "n", count: Limits.nameBytes)
        let longest = Address(host: "ffff:ffff:ffff:ffff:ffff:ffff:255.255.255.255", port: .max)
        var profile = Self.profile
        (profile.gossip, profile.peer, profile.http) = (longest, longest, longest)
        let id = Self.id(longName, .max)
        let message = GossipMessage(
            sender: id, load: LoadDigest(), viewNumber: .max,
            body: .pingRequest(sequence: .max, target: id, address: longest),
            rumors: [.alive(id, Incarnation(.max), profile), .dead(id, Incarnation(.max), by: id.name, isProven: true)])
        #expect(Self.codec.encode(message).count <= GossipMessage.maximumBytes)
        #expect(GossipMessage.maximumBytes + GossipMessage.encryptionOverheadBytes == Limits.datagramBytes)
    }

    @Test func sentMessagesNeverExceedBudget() {
        var machine = GossipProtocol(myself: Self.a, profile: Self.profile, seed: 1)
        var effects: [GossipProtocol.Effect] = []
        var now = Instant.zero
        for number in 0..<255 {
            let id = Self.id("a-rather-long-name-of-a-node-\(number)", 1)
            let message = GossipMessage(
                sender: id, load: LoadDigest(), viewNumber: 0, body: .join,
                rumors: [.alive(id, Incarnation(0), Self.profile)])
            machine.handle(.received(message, from: Self.address), at: now, into: &effects)
        }
        for _ in 0..<200 {
            now = machine.nextDeadline
            machine.handle(.tick, at: now, into: &effects)
        }
        var largest = 0
        for case .send(let message, _) in effects {
            let size = Self.codec.encode(message).count
            #expect(size == message.encodedBytes)
            largest = max(largest, size)
        }
        #expect(largest <= GossipMessage.maximumBytes)
        #expect(largest > GossipMessage.maximumBytes - 150)
    }

    // MARK: Invalid datagrams

    static let full = codec.encode(message(bodies[1], rumors))

    @Test func truncatedDatagramIsRejected() {
        for length in 0..<Self.full.count {
            #expect(throws: GossipDecodingError.self) { try Self.codec.decode(Self.full[..<length]) }
        }
    }

    @Test func trailingBytesAreRejected() {
        #expect(throws: GossipDecodingError.malformed(.trailingBytes(1))) {
            try Self.codec.decode((Self.full + [0])[...])
        }
    }

    @Test func nonGossipDatagramIsRejected() {
        #expect(throws: GossipDecodingError.notGossip) { try Self.codec.decode([]) }
        #expect(throws: GossipDecodingError.notGossip) { try Self.codec.decode(Array("GET / HTTP/1.1".utf8)[...]) }
    }

    @Test func anotherVersionIsRejected() {
        var bytes = Self.full
        bytes[2] = 1
        #expect(throws: GossipDecodingError.version(1)) { try Self.codec.decode(bytes[...]) }
    }

    @Test func anotherClusterIsRejected() {
        for name in ["apus2", "", "Apus", "apu"] {
            #expect(throws: GossipDecodingError.otherCluster) { try GossipCodec(cluster: name).decode(Self.full[...]) }
        }
    }

    @Test func oversizedDatagramIsRejected() {
        let bytes = Self.full + [UInt8](repeating: 0, count: Limits.datagramBytes + 1 - Self.full.count)
        #expect(throws: GossipDecodingError.tooLong(Limits.datagramBytes + 1)) { try Self.codec.decode(bytes[...]) }
    }

    @Test func tooManyRumorsAreRejected() {
        let rumors = (0..<GossipMessage.maximumRumors + 1).map { _ in
            Rumor.left(Self.id("b", 3), Incarnation(0))
        }
        let bytes = Self.codec.encode(Self.message(.gossip, rumors))
        #expect(throws: (any Error).self) { try Self.codec.decode(bytes[...]) }
        let fitting = Self.message(.gossip, Array(rumors.prefix(GossipMessage.maximumRumors - 8)))
        #expect(fitting.encodedBytes <= Limits.datagramBytes)
        #expect(throws: Never.self) { try Self.codec.decode(Self.codec.encode(fitting)[...]) }
    }

    @Test(arguments: 0..<4)
    func mutatedDatagramIsRejectedOrRoundTrips(_ seed: UInt64) throws {
        var random = SeededGenerator(seed: seed)
        var rejected = 0
        let rounds = Mutator.rounds(5000)
        for _ in 0..<rounds {
            var bytes = Self.full
            for _ in 0..<Int.random(in: 1...3, using: &random) {
                let index = Int.random(in: 0..<bytes.count, using: &random)
                switch Int.random(in: 0..<3, using: &random) {
                case 0: bytes[index] ^= 1 << UInt8.random(in: 0..<8, using: &random)
                case 1: bytes[index] = UInt8.random(in: .min ... .max, using: &random)
                default: bytes.remove(at: index)
                }
            }
            do throws(GossipDecodingError) {
                let message = try Self.codec.decode(bytes[...])
                #expect((try? Self.codec.decode(Self.codec.encode(message)[...])) == message)
            } catch {
                rejected += 1
            }
        }
        #expect(rejected > rounds / 4)
    }

    // MARK: Push-pull

    @Test func memberRecordPreservesAgesAcrossClocks() throws {
        let record = MemberRecord(
            id: Self.b, profile: Self.profile, state: .dead, incarnation: Incarnation(9),
            since: Instant(nanoseconds: 1_000), load: LoadDigest(ready: 5), viewNumber: 7,
            reportedAt: Instant(nanoseconds: 400), isExitProven: true)
        var writer = ByteWriter(now: Instant(nanoseconds: 1_500))
        writer.writeMemberRecord(record)
        var reader = ByteReader(writer.bytes, now: Instant(nanoseconds: 9_500))
        var expected = record
        expected.since = Instant(nanoseconds: 9_000)
        expected.reportedAt = Instant(nanoseconds: 8_400)
        #expect(try reader.readMemberRecord() == expected)
        #expect(throws: Never.self) { try reader.skipFieldsAndRequireEnd() }
        for length in 0..<writer.bytes.count {
            var short = ByteReader(writer.bytes[..<length], now: .zero)
            #expect(throws: WireError.self) { try short.readMemberRecord() }
        }
    }

    @Test func memberRecordMatchesGoldenBytes() throws {
        let record = MemberRecord(
            id: Self.b, profile: Self.profile, state: .dead, incarnation: Incarnation(9),
            since: Instant(nanoseconds: 1_000), load: LoadDigest(ready: 5), viewNumber: 7, isExitProven: true)
        var writer = ByteWriter(now: Instant(nanoseconds: 1_500))
        writer.writeMemberRecord(record)
        // b@3; three addresses, disk, store, slots; dead, incarnation 9, age, load, view 7, no last contact, exit
        // proven.
        let golden =
            "01620000000000000003" + "033a3a311b58033a3a311b59033a3a311b5a00000000000000d100000000000000d2000400"
            + "02" + "09" + "00000000000001f4" + "00000005000000000000000000000000" + "07" + "00" + "01" + "00"
        #expect(Self.hexadecimal(writer.bytes) == golden)
    }

    @Test func exitProofForLiveMemberIsRejected() {
        var writer = ByteWriter()
        writer.writeMemberRecord(MemberRecord(id: Self.b, profile: Self.profile, since: .zero, isExitProven: true))
        var reader = ByteReader(writer.bytes)
        #expect(throws: WireError.invalid("exit proof for a live member")) { try reader.readMemberRecord() }
    }

    @Test func unknownMemberStateIsRejected() {
        var writer = ByteWriter()
        writer.writeMemberRecord(MemberRecord(id: Self.b, profile: Self.profile, since: .zero))
        var bytes = writer.bytes
        bytes[10 + 18 + 18 + 1] = 9
        var reader = ByteReader(bytes)
        #expect(throws: WireError.invalid("member state")) { try reader.readMemberRecord() }
    }
}
