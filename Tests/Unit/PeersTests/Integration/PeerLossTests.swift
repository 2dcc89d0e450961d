import ApusPrimitives
import Testing

@testable import ApusPeers

@Suite struct PeerLossTests {
    /// Makes `a` dial a raw socket that acts as a peer, and completes the hello exchange.
    static func linkToRawPeer(_ a: TestNode) async throws -> (listener: RawSocket, link: RawSocket, Peer) {
        let listener = try RawSocket.listen()
        let peer = Peer(id: try nodeID("raw"), address: try listener.address())
        await a.setPeers([peer])
        let link = try await listener.accept()
        try await link.respondToHello(as: peer.id)
        #expect(await a.recorder.waitFor(.linkUp(peer.id, Format.current)))
        return (listener, link, peer)
    }

    enum Ending: CaseIterable { case reset, close }

    /// Simulates `kill -9`, after which the kernel closes the listener and the links.
    @Test(arguments: Ending.allCases) func killedProcessIsReportedGone(ending: Ending) async throws {
        let a = try await TestNode.start("a")
        let (listener, link, peer) = try await Self.linkToRawPeer(a)
        async let response = a.request(Frame(1, []), to: peer.id)
        _ = try await link.readEnvelope()
        listener.close()
        let start = ContinuousClock.now
        if ending == .reset { link.reset() } else { link.close() }
        #expect(await a.recorder.waitFor(.processGone(peer.id)))
        let elapsed = ContinuousClock.now - start
        #expect(elapsed < .seconds(2), "less than a millisecond, if the machine is not busy")
        #expect(await response == .failure(.linkLost(.lost)))
        let ends = a.recorder.calls.filter { [.linkDown(peer.id, .lost), .processGone(peer.id)].contains($0) }
        #expect(ends == [.linkDown(peer.id, .lost), .processGone(peer.id)])
        #expect(a.recorder.calls.count { $0 == .processGone(peer.id) } == 1)
        await a.shutdown()
    }

    /// The kernel may close the links of a dying process before its listener.
    @Test func exitIsDetectedWhenListenerClosesAfterLinks() async throws {
        let a = try await TestNode.start("a")
        let (listener, link, peer) = try await Self.linkToRawPeer(a)
        link.reset()
        let second = try await listener.accept()
        listener.close()
        second.reset()
        #expect(await a.recorder.waitFor(.processGone(peer.id)))
        await a.shutdown()
    }

    @Test func goodbyeIsNotReportedAsCrash() async throws {
        let a = try await TestNode.start("a")
        let (listener, link, peer) = try await Self.linkToRawPeer(a)
        try await link.write(.goodbye)
        listener.close()
        link.close()
        #expect(await a.recorder.waitFor(.linkDown(peer.id, .goodbye)))
        #expect(await a.recorder.waitFor(.event(.dialFailed(peer, .connectionRefused))))
        #expect(!a.recorder.calls.contains(.processGone(peer.id)))
        await a.shutdown()
    }

    @Test func shutdownSendsGoodbye() async throws {
        try await withTwoNodes(.start("a"), .start("b")) { a, b in
            await a.link(to: b)
            await b.link(to: a)
            await b.shutdown()
            #expect(await a.recorder.waitFor(.linkDown(b.id, .goodbye)))
            #expect(await a.recorder.waitFor(.event(.dialFailed(b.peer, .connectionRefused))))
            #expect(!a.recorder.calls.contains(.processGone(b.id)))
        }
    }

    @Test func resetWithLiveListenerOnlyLosesLink() async throws {
        let a = try await TestNode.start("a")
        let (listener, link, peer) = try await Self.linkToRawPeer(a)
        link.reset()
        #expect(await a.recorder.waitFor(.linkDown(peer.id, .lost)))
        let second = try await listener.accept()
        try await second.respondToHello(as: peer.id)
        #expect(await a.recorder.waitFor { $0.count { isLinkUp($0, peer.id) } == 2 })
        #expect(!a.recorder.calls.contains(.processGone(peer.id)))
        await a.shutdown()
    }

    @Test func refusedDialAfterProofWindowIsNotExitProof() async throws {
        let a = try await TestNode.start("a") { $0.tuning.exitProofWindow = .milliseconds(50) }
        let (listener, link, peer) = try await Self.linkToRawPeer(a)
        link.reset()
        let second = try await listener.accept()
        try await Task.sleep(for: .milliseconds(60))
        listener.close()
        second.reset()
        #expect(await a.recorder.waitFor(.event(.dialFailed(peer, .connectionRefused))))
        #expect(!a.recorder.calls.contains(.processGone(peer.id)))
        await a.shutdown()
    }

    @Test func silentLinkIsRedialed() async throws {
        let a = try await TestNode.start("a") { $0.tuning.silenceTimeout = .milliseconds(100) }
        let (listener, link, peer) = try await Self.linkToRawPeer(a)
        let response = await a.request(Frame(1, []), to: peer.id, within: .milliseconds(20))
        #expect(response == .failure(.timedOut(sent: true)))
        #expect(await a.recorder.waitFor(.linkDown(peer.id, .silent)))
        let second = try await listener.accept()
        try await second.respondToHello(as: peer.id)
        #expect(await a.recorder.waitFor { $0.count { isLinkUp($0, peer.id) } == 2 })
        link.close()
        await a.shutdown()
    }
}
