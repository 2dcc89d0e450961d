import ApusPrimitives
import Testing

@testable import ApusPeers

@Suite struct BackpressureTests {
    @Test func sendQueueToStalledPeerIsBounded() async throws {
        let a = try await TestNode.start("a") { $0.tuning.queueBytes = 40 << 20 }
        let (listener, link, peer) = try await PeerLossTests.linkToRawPeer(a)
        let body = [UInt8](repeating: 0, count: 1 << 20)
        // The queue holds 39 frames and rejects the others.
        @Sendable func fillSendQueue() -> Int { (0..<100).count { _ in a.transport.send(Frame(1, body), to: peer.id) } }
        var queued = await a.loop.run { fillSendQueue() }
        #expect(queued == 39)
        // The kernel drains part of the queue, until its own buffers are full too.
        #expect(
            await eventually {
                queued += await a.loop.run { fillSendQueue() }
                return await a.request(Frame(1, body), to: peer.id, within: .milliseconds(1)) == .failure(.overloaded)
            })
        let counted = await a.loop.run { a.transport.queuedBytes(to: peer.id) }
        #expect(counted > 20 << 20 && counted <= 40 << 20)
        for _ in 0..<queued { _ = try await link.readEnvelope() }
        #expect(await eventually { await a.loop.run { a.transport.queuedBytes(to: peer.id) } == 0 })
        listener.close()
        await a.shutdown()
    }

    @Test func queuedBytesAreReleasedWhenLinkCloses() async throws {
        let a = try await TestNode.start("a")
        let (listener, link, peer) = try await PeerLossTests.linkToRawPeer(a)
        let body = [UInt8](repeating: 0, count: 1 << 20)
        await a.loop.run {
            for _ in 0..<30 { a.transport.send(Frame(1, body), to: peer.id) }
        }
        link.reset()
        let second = try await listener.accept()
        await a.loop.run {
            for _ in 0..<5 {
                a.transport.send(Frame(1, body), to: peer.id)
                a.transport.request(Frame(1, body), to: peer.id, within: .seconds(5)) { _ in }
            }
        }
        second.reset()
        listener.close()
        #expect(await a.recorder.waitFor(.event(.dialFailed(peer, .connectionRefused))))
        #expect(await eventually { await a.loop.run { a.transport.queuedBytes(to: peer.id) } == 0 })
        await a.shutdown()
    }

    /// An oversized frame would make the caller close the link, which would fail all its other requests.
    @Test func oversizedResponseBecomesRemoteError() async throws {
        let recorder = Recorder { frame, _, reply in
            reply(Frame(frame.tag, [UInt8](repeating: 0, count: frame.tag == 1 ? Limits.frameBytes : 1)))
        }
        let target = try await TestNode.start("target", recorder: recorder)
        let a = try await TestNode.start("a")
        await a.link(to: target)
        guard
            case .failure(.refused(let remoteError)) = await a.request(Frame(1, []), to: target.id, within: .seconds(5))
        else { return #expect(Bool(false)) }
        #expect(remoteError.wasExecuted && remoteError.reason.contains("8388608 bytes"))
        #expect(try await a.request(Frame(2, []), to: target.id, within: .seconds(5)).get().body == [0])
        await a.shutdown()
        await target.shutdown()
    }

    @Test func peerThatDoesNotReadResponsesIsDisconnected() async throws {
        let big = [UInt8](repeating: 0, count: 1 << 20)
        let recorder = Recorder { frame, _, reply in reply(Frame(frame.tag, big)) }
        let target = try await TestNode.start("target", recorder: recorder) { $0.tuning.queueBytes = 4 << 20 }
        let peer = try nodeID("raw")
        let socket = try RawSocket.connect(to: target.address)
        try await socket.initiateHello(as: peer)
        do {
            for number in 1...60 as ClosedRange<UInt32> {
                try await socket.write(.request, number: number, Frame(1, []))
            }
        } catch is SocketFailure {
            // The target may close the link before the last request is written.
        }
        #expect(await recorder.waitFor(.event(.acceptedEnded(peer, .violation(.responsesNotRead)))))
        socket.close()
        await target.shutdown()
    }
}
