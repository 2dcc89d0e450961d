import ApusPrimitives
import Testing

@testable import ApusPeers

/// Who is none of a node's peers gets little of it.
@Suite struct StrangerTests {
    private static func introduced(_ name: String, to target: TestNode) async throws -> RawSocket {
        let socket = try RawSocket.connect(to: target.address)
        try await socket.introduce(as: nodeID(name))
        return socket
    }

    @Test func theyHavePlacesOfTheirOwn() async throws {
        let target = try await TestNode.start("target") { $0.tuning.foreignLinks = 2 }
        await target.setPeers([Peer(id: try nodeID("friend"), address: Address(host: "127.0.0.1", port: 1))])
        let first = try await Self.introduced("raw1", to: target)
        let second = try await Self.introduced("raw2", to: target)
        let third = try RawSocket.connect(to: target.address)
        let hello = Hello(
            versions: .current, clusterName: "test", cluster: nil, node: try nodeID("raw3"), expected: nil)
        try await third.write(.hello, Frame(0, hello.encoded()))
        #expect(try await third.isEnded())
        #expect(await HostileInputTests.isRejected(target, .overCapacity))
        // A later start of a peer is one as well.
        for generation in 1...3 as ClosedRange<UInt64> {
            let friend = try RawSocket.connect(to: target.address)
            try await friend.introduce(as: nodeID("friend", generation))
            try await friend.write(.request, number: 1, Frame(7, [7]))
            #expect(try await friend.readEnvelope().frame == Frame(7, [7]))
        }
        first.close()
        second.close()
        await target.end()
    }

    @Test func whoSaysNothingGivesWay() async throws {
        try await HostileInputTests.withTarget({ $0.tuning.inboundLinks = 2 }) { target in
            let silent = try RawSocket.connect(to: target.address)
            let others = [try await Self.introduced("raw1", to: target), try await Self.introduced("raw2", to: target)]
            #expect(try await silent.isEnded())
            others[0].close()
            #expect(
                await target.recorder.sees {
                    $0.contains { if case .event(.acceptedEnded) = $0 { true } else { false } }
                })
        }
    }

    @Test func theirFramesAreShortUntilTheyArePeers() async throws {
        let target = try await TestNode.start("target")
        let length = UInt32(Limits.unknownPeerFrameBytes + 1)
        let frame = Frame(1, [UInt8](repeating: 1, count: Int(length) - Envelope.headerBytes))
        let stranger = try await Self.introduced("raw", to: target)
        let later = try await Self.introduced("later", to: target)
        let longest = Frame(1, Array(frame.body.dropLast()))
        try await stranger.write(.request, number: 1, longest)
        #expect(try await stranger.readEnvelope().frame == longest)
        try await stranger.write(FrameParserTests.bigEndian(length))
        #expect(try await stranger.isEnded())
        #expect(
            await target.recorder.sees(
                .event(.acceptedEnded(try nodeID("raw"), .violation(.frameLength(length))))))
        await target.setPeers([Peer(id: try nodeID("later"), address: Address(host: "127.0.0.1", port: 1))])
        try await later.write(.request, number: 1, frame)
        #expect(try await later.readEnvelope().frame == frame)
        later.close()
        await target.end()
    }

    @Test func halvesAreKeptToTheirLastByte() async throws {
        let target = try await TestNode.start("target") { $0.tuning.incompleteFrameBytes = 1000 }
        let frame = Frame(1, [UInt8](repeating: 1, count: 1001 - Envelope.overheadBytes))
        let bytes = FrameParserTests.bytes(.request, number: 1, frame)
        let (socket, mark) = (
            try await Self.introduced("raw", to: target), try await Self.introduced("mark", to: target)
        )
        try await socket.write(Array(bytes.dropLast()))
        // Its bytes have come before these.
        try await mark.write(.request, number: 1, Frame(1, []))
        _ = try await mark.readEnvelope()
        try await socket.write(Array(bytes.suffix(1)))
        #expect(try await socket.readEnvelope().frame == frame)
        try await socket.write(
            Array(FrameParserTests.bytes(.request, number: 2, Frame(1, frame.body + [1])).dropLast()))
        #expect(try await socket.isEnded())
        mark.close()
        await target.end()
    }

    @Test func ofTooManyHalvesTheOldestIsGivenUp() async throws {
        let target = try await TestNode.start("target") { $0.tuning.incompleteFrameBytes = 100_000 }
        let half = FrameParserTests.bigEndian(60_000) + [3] + [UInt8](repeating: 0, count: 40_000)
        var sockets: [RawSocket] = []
        for index in 0..<3 {
            let socket = try await Self.introduced("raw\(index)", to: target)
            try await socket.write(half)
            sockets.append(socket)
            // Its bytes have come before those of the next one.
            let mark = try await Self.introduced("mark\(index)", to: target)
            try await mark.write(.request, number: 1, Frame(1, []))
            _ = try await mark.readEnvelope()
            mark.close()
        }
        #expect(try await sockets[0].isEnded())
        #expect(
            await target.recorder.sees(.event(.acceptedEnded(try nodeID("raw0"), .violation(.unfinishedFrame)))))
        // The others are heard to the end.
        for socket in sockets.dropFirst() {
            try await socket.write([UInt8](repeating: 0, count: 60_000 - 40_001))
            #expect(try await socket.readEnvelope().frame.body.count == 60_000 - Envelope.headerBytes)
            socket.close()
        }
        await target.end()
    }
}
