import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusWire

@Suite struct CreditCodecTests {
    private static let request = CreditRequest(
        queue: "q", view: 5, number: 300, wanted: 2, unused: 1, leaseCounts: [.init(ledger: LedgerID(1), count: 4)])
    private static let requestBytes: [UInt8] = [1, 0x71, 0, 0, 0, 0, 0, 0, 0, 5, 0xAC, 2, 2, 1, 1, 1, 4]

    @Test func creditRequestAndGrantMatchGoldenBytes() throws {
        var writer = ByteWriter()
        writer.write(Self.request, as: .creditRequest)
        #expect(writer.bytes == Self.requestBytes)
        var reader = ByteReader(Self.requestBytes)
        #expect(try reader.read(.creditRequest) == Self.request)
        for length in 0..<Self.requestBytes.count {
            #expect(throws: WireError.self) {
                var reader = ByteReader(Array(Self.requestBytes[..<length]))
                _ = try reader.read(.creditRequest)
            }
        }
        for (grant, golden) in [
            (CreditGrant(number: 300, credits: 7), [0xAC, 2, 7, 0]),
            (CreditGrant(number: 1, credits: 0, shortage: .learning), [1, 0, 3]),
        ] as [(CreditGrant, [UInt8])] {
            var writer = ByteWriter()
            writer.write(grant, as: .creditGrant)
            #expect(writer.bytes == golden)
            var reader = ByteReader(golden)
            #expect(try reader.read(.creditGrant) == grant)
        }
    }

    @Test func invalidCreditMessagesAreRejected() {
        var bytes = Self.requestBytes
        bytes[1] = 0x20
        #expect(throws: WireError.self) {
            var reader = ByteReader(bytes)
            _ = try reader.read(.creditRequest)
        }
        for bad in [[1, 0, 9], [1, 0x91, 0x4E, 0]] as [[UInt8]] {
            #expect(throws: WireError.self) {
                var reader = ByteReader(bad)
                _ = try reader.read(.creditGrant)
            }
        }
    }
}
