import ApusEventLoop
import ApusPrimitives
import Synchronization
import Testing

@testable import ApusPeers

@Suite struct LinkTests {
    @Test func requestReceivesResponse() async throws {
        try await withTwoNodes(.start("a"), .start("b")) { a, b in
            await a.link(to: b)
            #expect(await a.request(Frame(7, [1, 2, 3]), to: b.id) == .success(Frame(7, [1, 2, 3])))
            #expect(b.recorder.calls.contains(.request(Frame(7, [1, 2, 3]), a.id)))
        }
    }

    @Test func requestsWorkInBothDirections() async throws {
        try await withTwoNodes(.start("a"), .start("b")) { a, b in
            await a.link(to: b)
            await b.link(to: a)
            #expect(await a.request(Frame(1, [1]), to: b.id) == .success(Frame(1, [1])))
            #expect(await b.request(Frame(2, [2]), to: a.id) == .success(Frame(2, [2])))
        }
    }

    @Test func requestsWaitForFirstDial() async throws {
        try await withTwoNodes(.start("a"), .start("b")) { a, b in
            let response = await withCheckedContinuation { continuation in
                a.loop.execute {
                    a.transport.setPeers([b.peer])
                    a.transport.request(Frame(1, [1]), to: b.id, within: .seconds(5)) {
                        continuation.resume(returning: $0)
                    }
                }
            }
            #expect(response == .success(Frame(1, [1])))
        }
    }

    @Test func concurrentRequestsReceiveMatchingResponses() async throws {
        let held = Mutex<[@Sendable () -> Void]>([])
        let recorder = Recorder { frame, _, reply in
            let all = held.withLock { held -> [@Sendable () -> Void] in
                held.append { reply(Frame(frame.tag &+ 1, frame.body)) }
                return held.count == 500 ? held : []
            }
            // Respond in reverse order, since responses need not follow the order of the requests.
            for response in all.reversed() { response() }
        }
        try await withTwoNodes(.start("a"), .start("b", recorder: recorder)) { a, b in
            await a.link(to: b)
            await withTaskGroup(of: Bool.self) { group in
                for index in 0..<500 {
                    group.addTask {
                        let body = [UInt8](repeating: UInt8(index % 251), count: index)
                        return await a.request(Frame(UInt16(index), body), to: b.id)
                            == .success(Frame(UInt16(index) + 1, body))
                    }
                }
                for await isCorrect in group { #expect(isCorrect) }
            }
        }
    }

    @Test func requestsAndMessagesArriveInOrder() async throws {
        try await withTwoNodes(.start("a"), .start("b")) { a, b in
            await a.link(to: b)
            await a.loop.run {
                for index in 0..<1000 as Range<UInt16> {
                    if index % 3 == 0 {
                        a.transport.request(Frame(index, []), to: b.id, within: .seconds(5)) { _ in }
                    } else {
                        let isQueued = a.transport.send(Frame(index, []), to: b.id)
                        #expect(isQueued)
                    }
                }
            }
            #expect(await a.request(Frame(1000, []), to: b.id) == .success(Frame(1000, [])))
            let tags = b.recorder.calls.compactMap { call -> UInt16? in
                switch call {
                case .request(let frame, a.id), .message(let frame, a.id): frame.tag
                default: nil
                }
            }
            #expect(tags == Array(0...1000))
        }
    }

    @Test func onlyFirstResponseIsSent() async throws {
        let recorder = Recorder { frame, _, reply in
            reply(Frame(1, frame.body))
            reply(Frame(2, frame.body))
        }
        try await withTwoNodes(.start("a"), .start("b", recorder: recorder)) { a, b in
            await a.link(to: b)
            for index in 0..<10 as Range<UInt8> {
                #expect(await a.request(Frame(0, [index]), to: b.id) == .success(Frame(1, [index])))
            }
            #expect(await a.transport.counters().lateResponses == 0)
        }
    }

    @Test(arguments: [20, 100]) func requestWithoutResponseTimesOutAtDeadline(limit: Int) async throws {
        try await withTwoNodes(.start("a"), .start("b", recorder: Recorder { _, _, _ in })) { a, b in
            await a.link(to: b)
            let start = ContinuousClock.now
            let response = await a.request(Frame(1, []), to: b.id, within: .milliseconds(limit))
            let elapsed = ContinuousClock.now - start
            #expect(response == .failure(.timedOut(sent: true)))
            #expect(elapsed >= .milliseconds(limit))
            #expect(elapsed < .seconds(2), "5 ms late at most, if the machine is not busy")
        }
    }

    @Test func requestThatExpiresBeforeLinkIsUpIsNotSent() async throws {
        let a = try await TestNode.start("a")
        let listener = try RawSocket.listen()
        let peer = Peer(id: try nodeID("raw"), address: try listener.address())
        await a.setPeers([peer])
        let link = try await listener.accept()
        let early = await a.request(Frame(1, [1]), to: peer.id, within: .milliseconds(20))
        #expect(early == .failure(.timedOut(sent: false)))
        try await link.respondToHello(as: peer.id)
        async let response = a.request(Frame(2, [2]), to: peer.id)
        let envelope = try await link.readEnvelope()
        #expect(envelope.frame == Frame(2, [2]))
        try await link.write(.response, number: envelope.number, Frame(3, []))
        #expect(await response == .success(Frame(3, [])))
        #expect(await a.loop.run { a.transport.queuedBytes(to: peer.id) } == 0)
        link.close()
        listener.close()
        await a.shutdown()
    }

    @Test func lateResponseIsCountedAndDropped() async throws {
        let held = Mutex<PeerReply?>(nil)
        let recorder = Recorder { frame, _, reply in
            if frame.tag == 1 { held.withLock { $0 = reply } } else { reply(frame) }
        }
        try await withTwoNodes(.start("a"), .start("b", recorder: recorder)) { a, b in
            await a.link(to: b)
            #expect(
                await a.request(Frame(1, []), to: b.id, within: .milliseconds(20)) == .failure(.timedOut(sent: true)))
            // The timeout does not imply that the peer has read the request.
            #expect(await b.recorder.waitFor(.request(Frame(1, []), a.id)))
            b.loop.execute { held.withLock { $0 }?(Frame(1, [1])) }
            #expect(await a.request(Frame(2, []), to: b.id) == .success(Frame(2, [])))
            #expect(await eventually { await a.transport.counters().lateResponses == 1 })
        }
    }

    @Test func oversizedFrameIsRejectedBySender() async throws {
        let longest = Limits.frameBytes - 7
        try await withTwoNodes(.start("a"), .start("b")) { a, b in
            await a.link(to: b)
            await b.link(to: a)
            let tooLong = Frame(1, [UInt8](repeating: 0, count: longest + 1))
            #expect(await a.request(tooLong, to: b.id) == .failure(.tooLarge(bytes: longest + 1)))
            #expect(await a.loop.run { !a.transport.send(tooLong, to: b.id) })
            let fits = Frame(1, [UInt8](repeating: 3, count: longest))
            #expect(await a.request(fits, to: b.id) == .success(fits))
        }
    }

    @Test func onlyListedPeersAreReachable() async throws {
        try await withTwoNodes(.start("a"), .start("b")) { a, b in
            #expect(await a.request(Frame(1, []), to: b.id) == .failure(.unknownPeer))
            await a.link(to: b)
            await a.setPeers([b.peer])
            #expect(await a.request(Frame(1, []), to: b.id) == .success(Frame(1, [])))
            await a.setPeers([])
            #expect(await a.recorder.waitFor(.linkDown(b.id, .closed)))
            #expect(await b.recorder.waitFor(.event(.acceptedEnded(a.id, .goodbye))))
            #expect(await a.request(Frame(1, []), to: b.id) == .failure(.unknownPeer))
            #expect(await a.loop.run { !a.transport.send(Frame(1, []), to: b.id) })
            let ups = a.recorder.calls.count { isLinkUp($0, b.id) }
            #expect(ups == 1, "listing a peer again must not dial again")
        }
    }

    @Test func requestToUnreachablePeerFailsImmediatelyBetweenDials() async throws {
        let vacant = try RawSocket.bindWithoutListening()
        let address = try vacant.address()
        let a = try await TestNode.start("a")
        let b = try nodeID("b")
        await a.setPeers([Peer(id: b, address: address)])
        #expect(
            await a.recorder.waitFor(.event(.dialFailed(Peer(id: b, address: address), .connectionRefused))))
        let response = await a.request(Frame(1, []), to: b, within: .seconds(60))
        #expect(response == .failure(.unreachable(.connectionRefused)))
        #expect(!a.recorder.calls.contains(.processGone(b)), "the peer was never running, so it did not exit")
        vacant.close()
        await a.shutdown()
    }

    @Test func requestByAddressReturnsPeerIdentity() async throws {
        let cluster = ClusterID(high: 1, low: 2)
        try await withTwoNodes(.start("a"), .start("b") { $0.cluster = cluster }) { a, b in
            let response = await a.request(Frame(3, [4]), at: b.address)
            #expect(response == .success(IdentifiedResponse(peer: b.id, cluster: cluster, frame: Frame(3, [4]))))
            #expect(await b.recorder.waitFor(.event(.acceptedEnded(a.id, .goodbye))))
            #expect(await a.request(Frame(3, [4]), at: a.address) == .failure(.unreachable(.refused(.itself))))
            let nowhere = Address(host: "nowhere", port: 1)
            guard case .failure(.unreachable(.unreachable)) = await a.request(Frame(3, []), at: nowhere) else {
                Issue.record("a host name is not an address")
                return
            }
        }
    }

    @Test func shutdownFailsPendingAndNewRequests() async throws {
        try await withTwoNodes(.start("a"), .start("b", recorder: Recorder { _, _, _ in })) { a, b in
            await a.link(to: b)
            async let response = a.request(Frame(1, []), to: b.id)
            #expect(await b.recorder.waitFor(.request(Frame(1, []), a.id)))
            await a.shutdown()
            #expect(await response == .failure(.linkLost(.closed)))
            #expect(await a.request(Frame(1, []), to: b.id) == .failure(.shutDown))
            #expect(await a.request(Frame(1, []), at: b.address) == .failure(.shutDown))
            #expect(await a.transport.counters().accepted == 0)
            await a.shutdown()
        }
    }

    @Test func addressInUseIsReported() async throws {
        let taken = try RawSocket.listen()
        let address = try taken.address()
        let loop = try EventLoop(name: "test")
        loop.start()
        let settings = PeerLinks.Settings(
            address: address, clusterName: "test", node: try nodeID("a"), cluster: nil, seed: 1)
        let transport = PeerLinks(settings, on: TCPNetwork(on: loop, keepAlive: nil), scheduler: loop)
        let failure = await #expect(throws: PeerError.self) { try await transport.start(delegate: Recorder()) }
        guard case .cannotListen(address, _) = failure else {
            Issue.record("\(String(describing: failure))")
            return
        }
        await transport.shutdown()
    }

    /// Sends more frames than the node processes in one batch, and closes the connection right after them.
    @Test func framesReceivedBeforeCloseAreDelivered() async throws {
        let target = try await TestNode.start("target")
        let socket = try RawSocket.connect(to: target.address)
        try await socket.initiateHello(as: try nodeID("raw"))
        var bytes: [UInt8] = []
        for index in 0..<500 as Range<UInt16> {
            bytes.appendEncodedFrame(kind: .message, requestNumber: 0, Frame(index, [1]))
        }
        try await socket.write(bytes)
        socket.close()
        #expect(await target.recorder.waitFor(.event(.acceptedEnded(try nodeID("raw"), .lost))))
        let tags = target.recorder.calls.compactMap { if case .message(let frame, _) = $0 { frame.tag } else { nil } }
        #expect(tags == Array(0..<500))
        await target.shutdown()
    }
}
