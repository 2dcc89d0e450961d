import ApusPrimitives
import ApusViews
import ApusWire
import Testing

@Suite struct PermitCodecTests {
    @Test func permitMessagesMatchGoldenBytes() throws {
        let requester = NodeID(name: try #require(NodeName("n")), generation: Generation(7))
        let request = PermitRequest(requester: requester, view: 300, number: 2)
        let requestHex = "016e" + "0000000000000007" + "ac02" + "02"
        #expect(GoldenSamples.hex { $0.write(request, as: .permitRequest) } == requestHex)
        var writer = ByteWriter()
        writer.write(request, as: .permitRequest)
        var reader = ByteReader(writer.bytes)
        #expect(try reader.read(.permitRequest) == request)
        try reader.skipFieldsAndRequireEnd()

        let verdicts: [(PermitVerdict, String)] = [
            (.granted, "01"), (.withheld, "02"), (.outdated(newest: 128), "03" + "8001"),
        ]
        for (verdict, hex) in verdicts {
            let reply = PermitReply(number: 5, disk: StoreID(9), verdict: verdict)
            #expect(GoldenSamples.hex { $0.write(reply, as: .permitReply) } == "05" + "0000000000000009" + hex)
            var writer = ByteWriter()
            writer.write(reply, as: .permitReply)
            var reader = ByteReader(writer.bytes)
            #expect(try reader.read(.permitReply) == reply)
            try reader.skipFieldsAndRequireEnd()
        }
        #expect(throws: WireError.invalid("verdict about a permit")) {
            var reader = ByteReader([5, 0, 0, 0, 0, 0, 0, 0, 9, 4])
            _ = try reader.read(.permitReply)
        }
    }

    /// Nodes of Apus 1.1 do not know the field, and skip it when they read a reply.
    @Test func successionSupportIsOptionalTrailingField() throws {
        let reply = PermitReply(number: 5, disk: StoreID(9), verdict: .granted, supportsSuccession: true)
        #expect(GoldenSamples.hex { $0.write(reply, as: .permitReply) } == "05" + "0000000000000009" + "01" + "0200")
        var writer = ByteWriter()
        writer.write(reply, as: .permitReply)
        var reader = ByteReader(writer.bytes)
        #expect(try reader.read(.permitReply) == reply)
        var earlier = ByteReader(Array(writer.bytes.dropFirst(10)))
        try earlier.skipFieldsAndRequireEnd()
    }
}
