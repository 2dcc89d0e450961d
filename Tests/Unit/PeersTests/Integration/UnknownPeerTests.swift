import ApusPrimitives
import Testing

@testable import ApusPeers

/// Tests the limits on connections and buffers for nodes that are not in the peer list.
@Suite struct UnknownPeerTests {
    private static func connectAndIntroduce(_ name: String, to target: TestNode) async throws -> RawSocket {
        let socket = try RawSocket.connect(to: target.address)
        try await socket.initiateHello(as: nodeID(name))
        return socket
    }

    @Test func unknownPeersHaveSeparateConnectionLimit() async throws {
        let target = try await TestNode.start("target") { $0.tuning.foreignLinks = 2 }
        await target.setPeers([Peer(id: try nodeID("friend"), address: Address(host: "127.0.0.1", port: 1))])
        let first = try await Self.connectAndIntroduce("raw1", to: target)
        let second = try await Self.connectAndIntroduce("raw2", to: target)
        let third = try RawSocket.connect(to: target.address)
        let hello = Hello(
            versions: .current, clusterName: "test", cluster: nil, node: try nodeID("raw3"), expected: nil)
        try await third.write(.hello, Frame(0, hello.encoded()))
        #expect(try await third.waitForPeerClose())
        #expect(await HostileInputTests.isRejected(target, .overCapacity))
        // A later generation of a listed peer also counts as a known peer.
        for generation in 1...3 as ClosedRange<UInt64> {
            let friend = try RawSocket.connect(to: target.address)
            try await friend.initiateHello(as: nodeID("friend", generation))
            try await friend.write(.request, number: 1, Frame(7, [7]))
            #expect(try await friend.readEnvelope().frame == Frame(7, [7]))
        }
        first.close()
        second.close()
        await target.shutdown()
    }

    @Test func connectionWithoutHelloIsEvictedFirst() async throws {
        try await HostileInputTests.withTarget({ $0.tuning.inboundLinks = 2 }) { target in
            let silent = try RawSocket.connect(to: target.address)
            let others = [
                try await Self.connectAndIntroduce("raw1", to: target),
                try await Self.connectAndIntroduce("raw2", to: target),
            ]
            #expect(try await silent.waitForPeerClose())
            others[0].close()
            #expect(
                await target.recorder.waitFor {
                    $0.contains { if case .event(.acceptedEnded) = $0 { true } else { false } }
                })
        }
    }

    @Test func frameSizeIsRestrictedUntilNodeBecomesPeer() async throws {
        let target = try await TestNode.start("target")
        let length = UInt32(Limits.unknownPeerFrameBytes + 1)
        let frame = Frame(1, [UInt8](repeating: 1, count: Int(length) - Envelope.headerBytes))
        let unknownPeer = try await Self.connectAndIntroduce("raw", to: target)
        let later = try await Self.connectAndIntroduce("later", to: target)
        let longest = Frame(1, Array(frame.body.dropLast()))
        try await unknownPeer.write(.request, number: 1, longest)
        #expect(try await unknownPeer.readEnvelope().frame == longest)
        try await unknownPeer.write(FrameParserTests.bigEndian(length))
        #expect(try await unknownPeer.waitForPeerClose())
        #expect(
            await target.recorder.waitFor(
                .event(.acceptedEnded(try nodeID("raw"), .violation(.frameLength(length))))))
        await target.setPeers([Peer(id: try nodeID("later"), address: Address(host: "127.0.0.1", port: 1))])
        try await later.write(.request, number: 1, frame)
        #expect(try await later.readEnvelope().frame == frame)
        later.close()
        await target.shutdown()
    }

    @Test func incompleteFrameBudgetIsExact() async throws {
        let target = try await TestNode.start("target") { $0.tuning.incompleteFrameBytes = 1000 }
        let frame = Frame(1, [UInt8](repeating: 1, count: 1001 - Envelope.overheadBytes))
        let bytes = FrameParserTests.encodeFrame(.request, number: 1, frame)
        let (socket, barrier) = (
            try await Self.connectAndIntroduce("raw", to: target),
            try await Self.connectAndIntroduce("mark", to: target)
        )
        try await socket.write(Array(bytes.dropLast()))
        // A round trip on another link ensures that the node has received the incomplete frame.
        try await barrier.write(.request, number: 1, Frame(1, []))
        _ = try await barrier.readEnvelope()
        try await socket.write(Array(bytes.suffix(1)))
        #expect(try await socket.readEnvelope().frame == frame)
        try await socket.write(
            Array(FrameParserTests.encodeFrame(.request, number: 2, Frame(1, frame.body + [1])).dropLast()))
        #expect(try await socket.waitForPeerClose())
        barrier.close()
        await target.shutdown()
    }

    @Test func oldestIncompleteFrameIsEvictedOverBudget() async throws {
        let target = try await TestNode.start("target") { $0.tuning.incompleteFrameBytes = 100_000 }
        let incompleteFrame = FrameParserTests.bigEndian(60_000) + [3] + [UInt8](repeating: 0, count: 40_000)
        var sockets: [RawSocket] = []
        for index in 0..<3 {
            let socket = try await Self.connectAndIntroduce("raw\(index)", to: target)
            try await socket.write(incompleteFrame)
            sockets.append(socket)
            // A round trip on another link ensures that this incomplete frame arrives before the next one.
            let barrier = try await Self.connectAndIntroduce("mark\(index)", to: target)
            try await barrier.write(.request, number: 1, Frame(1, []))
            _ = try await barrier.readEnvelope()
            barrier.close()
        }
        #expect(try await sockets[0].waitForPeerClose())
        #expect(
            await target.recorder.waitFor(.event(.acceptedEnded(try nodeID("raw0"), .violation(.unfinishedFrame)))))
        // The other links can still complete their frames.
        for socket in sockets.dropFirst() {
            try await socket.write([UInt8](repeating: 0, count: 60_000 - 40_001))
            #expect(try await socket.readEnvelope().frame.body.count == 60_000 - Envelope.headerBytes)
            socket.close()
        }
        await target.shutdown()
    }
}
