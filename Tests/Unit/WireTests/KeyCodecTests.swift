import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusWire

/// Tests the messages that carry keyed tasks to their key's home, and that move keys to a new home.
@Suite struct KeyCodecTests {
    private static let task = TaskID(high: 0x0102, low: 0x0304)
    private static let taskHex = "00000000000001020000000000000304"

    private static func decode<Value>(
        _ bytes: [UInt8], _ read: (inout ByteReader) throws(WireError) -> Value
    ) throws(WireError) -> Value {
        var reader = ByteReader(bytes[...], now: Instant(nanoseconds: 1))
        let value = try read(&reader)
        try reader.skipFieldsAndRequireEnd()
        return value
    }

    private static func encode(_ write: (inout ByteWriter) -> Void) -> [UInt8] {
        var writer = ByteWriter(now: Instant(nanoseconds: 1))
        write(&writer)
        return writer.bytes
    }

    @Test func repliesMatchGoldenBytes() throws {
        let decisions: [KeyedDecision] = [
            .accepted(Self.task), .repeated(Self.task), .conflict(Self.task), .unknown(Self.task),
            .queueFull(Self.task),
        ]
        let listed = (1...5).map { "0\($0)" + Self.taskHex }.joined()
        let holder = try #require(NodeName("n"))
        for (reply, golden) in [
            (.decided(decisions, holders: [holder]), "01" + "05" + listed + "01" + "016e"), (.notHome, "02"),
            (.moving, "03"), (.full(retryAfter: 300), "04" + "ac02"), (.keysFull(retryAfter: 7), "04" + "878004"),
            (.diskFull(directory: "d"), "05" + "0164"),
            (.unavailable, "06"),
        ] as [(KeyedReply, String)] {
            #expect(GoldenSamples.hex { $0.writeKeyedReply(reply) } == golden)
            let bytes = Self.encode { $0.writeKeyedReply(reply) }
            #expect(try Self.decode(bytes) { reader throws(WireError) in try reader.readKeyedReply() } == reply)
            for length in 0..<bytes.count {
                #expect(throws: WireError.self) {
                    _ = try Self.decode(Array(bytes[..<length])) { reader throws(WireError) in
                        try reader.readKeyedReply()
                    }
                }
            }
        }
        for bad in [[0], [7], [1, 1, 6]] as [[UInt8]] {
            #expect(throws: WireError.self) {
                _ = try Self.decode(bad) { reader throws(WireError) in try reader.readKeyedReply() }
            }
        }
    }

    @Test func keyUsageWarningStartsAtEightyPercent() {
        #expect(NodeStatus.Keys(count: 1, bytes: 799, limit: 1000).warningPercent == nil)
        #expect(NodeStatus.Keys(count: 1, bytes: 800, limit: 1000).warningPercent == 80)
    }

    @Test func requestRoundTripsAndUnequalListsAreRejected() throws {
        var spec = TaskSpec(type: "echo", orderingKey: "o")
        spec.idempotency = TaskSpec.Idempotency(key: "k", body: BodyDigest(high: 1, low: 2), window: 1000)
        var request = KeyedRequest(home: LedgerID(7), ids: [Self.task], isResend: [true], specs: [spec])
        request.scopeVersion = .max
        let bytes = Self.encode { $0.writeKeyedRequest(request) }
        #expect(try Self.decode(bytes) { reader throws(WireError) in try reader.readKeyedRequest() } == request)
        var unequal = request
        unequal.isResend = []
        #expect(throws: WireError.self) {
            _ = try Self.decode(Self.encode { $0.writeKeyedRequest(unequal) }) { reader throws(WireError) in
                try reader.readKeyedRequest()
            }
        }
    }

    @Test func shipmentMatchesGoldenBytes() throws {
        let body = BodyDigest(high: 1, low: 2)
        let shipment = KeyShipment(
            from: LedgerID(3), view: 300, to: LedgerID(4),
            bindings: [
                KeyBinding(
                    name: KeyName(key: "k", orderingKey: "o"), body: body, task: Self.task,
                    expiresAt: Instant(nanoseconds: 1))
            ])
        let bytes = Self.encode { $0.writeKeyShipment(shipment) }
        #expect(
            GoldenSamples.hex { $0.writeKeyShipment(shipment) }.hasPrefix(
                "03" + "ac02" + "04" + "01" + "016b" + "01016f" + "00000000000000010000000000000002" + Self.taskHex))
        #expect(try Self.decode(bytes) { reader throws(WireError) in try reader.readKeyShipment() } == shipment)
        var nameless = shipment
        nameless.bindings[0].name = KeyName(key: "", orderingKey: nil)
        #expect(throws: WireError.self) {
            _ = try Self.decode(Self.encode { $0.writeKeyShipment(nameless) }) { reader throws(WireError) in
                try reader.readKeyShipment()
            }
        }
    }
}
