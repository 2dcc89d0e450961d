import ApusMutator
import ApusPeers
import ApusPrimitives
import Testing

@testable import ApusSimulator

/// Virtual processes with peer transports, and the events that each one has received.
private final class TransportFixture: @unchecked Sendable {
    final class Endpoint: PeerDelegate, @unchecked Sendable {
        let process: VirtualProcess
        let transport: PeerLinks
        var events: [String] = []
        /// Unused. Requests with tag 9 never get a response, and all others do.
        var sendsReplies = true

        init(_ process: VirtualProcess, _ transport: PeerLinks) {
            self.process = process
            self.transport = transport
        }

        func received(request: Frame, from peer: NodeID, reply: @escaping PeerReply) {
            events.append("request \(request.tag) from \(peer.name)")
            if request.tag != 9 { reply(Frame(request.tag, request.body.reversed())) }
        }
        func received(message: Frame, from peer: NodeID) { events.append("message \(message.tag) from \(peer.name)") }
        func linkDidOpen(to peer: NodeID, protocolVersion: UInt16) { events.append("up \(peer.name)") }
        func linkDidClose(to peer: NodeID, reason: LinkEnd) { events.append("down \(peer.name) \(reason)") }
        func peerProcessExited(_ peer: NodeID) { events.append("gone \(peer.name)") }
        func handlePeerEvent(_ event: PeerEvent) {}
    }

    let timeline: Timeline
    let network: VirtualNetwork
    var endpoints: [Endpoint] = []
    private let seed: UInt64

    init(_ count: Int, seed: UInt64 = 1, path: PathSettings = PathSettings(), startAll: Bool = true) {
        self.seed = seed
        timeline = Timeline(seed: seed, trace: .hash, yieldChance: 0.2)
        var settings = NetworkSettings()
        settings.path = path
        network = VirtualNetwork(timeline: timeline, settings: settings, seed: seed)
        for index in 0..<count {
            network.addHost()
            endpoints.append(makeEndpoint(index, generation: 1))
            if startAll { start(index) }
        }
    }

    private func makeEndpoint(_ index: Int, generation: UInt64) -> Endpoint {
        let clock = VirtualClock(timeline: timeline, maxDrift: 0.01, seed: seed &+ UInt64(index))
        let process = VirtualProcess(
            timeline: timeline, clock: clock, index: index, seed: seed &+ UInt64(index) &+ generation << 8)
        let transport = PeerLinks(
            PeerLinks.Settings(
                address: network.peerAddress(index), clusterName: "c", node: id(index, generation),
                cluster: nil, seed: seed &+ UInt64(index)),
            on: VirtualStreamNetwork(on: index, process: process, network: network), scheduler: process)
        network.attachProcess(process, toNode: index)
        return Endpoint(process, transport)
    }

    func id(_ index: Int, _ generation: UInt64 = 1) -> NodeID {
        NodeID(name: name(index), generation: Generation(generation))
    }

    private func name(_ index: Int) -> NodeName {
        NodeName("n\(index)") ?? { preconditionFailure("invalid name") }()
    }

    func start(_ index: Int) {
        let endpoint = endpoints[index]
        Task.detached(executorPreference: endpoint.process.poolExecutor) {
            _ = try? await endpoint.transport.start(delegate: endpoint)
        }
        run(.milliseconds(1))
    }

    func link(_ from: Int, _ to: Int, generation: UInt64 = 1) {
        let peer = Peer(id: id(to, generation), address: network.peerAddress(to))
        withTransport(from) { $0.setPeers([peer]) }
        run(.milliseconds(20))
    }

    func withTransport(_ index: Int, _ body: @escaping @Sendable (PeerLinks) -> Void) {
        let transport = endpoints[index].transport
        endpoints[index].process.execute { body(transport) }
    }

    func queuedBytes(from index: Int, to peer: NodeID) -> Int {
        var bytes = 0
        let endpoint = endpoints[index]
        timeline.runInProcess(endpoint.process, isOnLoop: true) { bytes = endpoint.transport.queuedBytes(to: peer) }
        return bytes
    }

    func sendRequest(
        _ from: Int, _ to: Int, tag: UInt16 = 1, within limit: Duration = .seconds(1), _ results: EventRecorder
    ) {
        let timeline = timeline
        let target = id(to)
        withTransport(from) { transport in
            transport.request(Frame(tag, [1, 2]), to: target, within: limit) { result in
                switch result {
                case .success(let frame): results.add("\(frame.body)")
                case .failure(let error): results.add("\(error) at \(timeline.now.nanoseconds / 100_000_000)")
                }
            }
        }
    }

    func run(_ duration: Duration) { _ = timeline.run(until: timeline.now + duration) { false } }

    func kill(_ index: Int, isPowered: Bool = true) {
        endpoints[index].process.markDying()
        network.removeSocketsOfExitedProcess(onNode: index, isPowered: isPowered)
        timeline.runInProcess(endpoints[index].process, isOnLoop: true) { endpoints[index].transport.closeAllLinks() }
        endpoints[index].process.drainJobs()
        endpoints[index].process.markDead()
    }

    func restart(_ index: Int, generation: UInt64) {
        network.powerOn(index)
        endpoints[index] = makeEndpoint(index, generation: generation)
        start(index)
    }
}

@Suite(.secondTier) struct PeerTransportTests {
    @Test func requestsAndMessagesArriveInOrder() {
        for seed in UInt64(1)...20 {
            var path = PathSettings(latency: .microseconds(100), jitter: .milliseconds(2))
            path.loss = 0.2
            let fixture = TransportFixture(2, seed: seed, path: path)
            fixture.link(0, 1)
            fixture.run(.seconds(3))
            let results = EventRecorder()
            let target = fixture.id(1)
            fixture.withTransport(0) { transport in
                for number in UInt16(10)..<60 {
                    if number.isMultiple(of: 2) {
                        transport.send(Frame(number, []), to: target)
                    } else {
                        transport.request(Frame(number, [1, 2]), to: target, within: .seconds(60)) { result in
                            results.add((try? result.get().body == [2, 1]) == true ? "well" : "\(result)")
                        }
                    }
                }
            }
            fixture.run(.seconds(60))
            #expect(results.all == [String](repeating: "well", count: 25), "seed \(seed)")
            let expected = (10..<60).map { $0 % 2 == 0 ? "message \($0) from n0" : "request \($0) from n0" }
            #expect(fixture.endpoints[1].events.filter { !$0.hasPrefix("up") } == expected, "seed \(seed)")
        }
    }

    @Test func eachNodeOpensItsOwnLink() {
        let fixture = TransportFixture(2)
        fixture.link(0, 1)
        #expect(fixture.endpoints[0].events == ["up n1"])
        #expect(fixture.endpoints[1].events == [])
        fixture.link(1, 0)
        #expect(fixture.endpoints[1].events == ["up n0"])
        #expect(fixture.network.counters.connections == 2)
    }

    @Test func requestWithoutResponseTimesOut() {
        let fixture = TransportFixture(2)
        fixture.link(0, 1)
        let results = EventRecorder()
        fixture.sendRequest(0, 1, tag: 9, within: .milliseconds(500), results)
        fixture.run(.milliseconds(490))
        #expect(results.all == [])
        fixture.run(.milliseconds(30))
        #expect(results.all == ["timedOut(sent: true) at 5"])
    }

    /// A link lives for months, so the IDs of requests that never get a response must not be retained forever.
    @Test func requestsWithoutResponsesDoNotCloseTheLink() {
        let fixture = TransportFixture(2)
        fixture.link(0, 1)
        let results = EventRecorder()
        for _ in 0..<2 {
            for _ in 0..<10 {
                for _ in 0..<Limits.requestsInFlight / 12 {
                    fixture.sendRequest(0, 1, tag: 9, within: .milliseconds(100), results)
                }
                fixture.sendRequest(0, 1, results)
                fixture.run(.milliseconds(200))
            }
            fixture.run(Limits.requestTimeout)
        }
        fixture.sendRequest(0, 1, results)
        fixture.run(.milliseconds(100))
        #expect(fixture.endpoints[0].events == ["up n1"] && results.all.last == "[2, 1]")
    }

    @Test func requestToUnknownPeerFails() {
        let fixture = TransportFixture(2)
        let results = EventRecorder()
        fixture.sendRequest(0, 1, results)
        fixture.run(.milliseconds(10))
        #expect(results.all == ["unknownPeer at 0"])
    }

    @Test func killedProcessIsReportedGoneAndRequestsFailImmediately() {
        for seed in UInt64(1)...20 {
            let fixture = TransportFixture(2, seed: seed)
            fixture.link(0, 1)
            let results = EventRecorder()
            fixture.sendRequest(0, 1, tag: 9, within: .seconds(10), results)
            fixture.run(.milliseconds(80))
            fixture.kill(1)
            fixture.run(.milliseconds(10))
            #expect(results.all == ["linkLost(ApusPeers.LinkEnd.lost) at 1"], "seed \(seed)")
            #expect(fixture.endpoints[0].events == ["up n1", "down n1 lost", "gone n1"], "seed \(seed)")
            fixture.sendRequest(0, 1, within: .seconds(10), results)
            fixture.run(.milliseconds(10))
            #expect(results.all.last == "unreachable(ApusPeers.LinkEnd.connectionRefused) at 1", "seed \(seed)")
        }
    }

    @Test func gracefulShutdownIsNotReportedAsGone() {
        let fixture = TransportFixture(2)
        fixture.link(0, 1)
        let endpoint = fixture.endpoints[1]
        Task.detached(executorPreference: endpoint.process.poolExecutor) { await endpoint.transport.shutdown() }
        fixture.run(.milliseconds(10))
        fixture.kill(1)
        fixture.run(.seconds(5))
        #expect(fixture.endpoints[0].events == ["up n1", "down n1 goodbye"])
    }

    @Test func poweredOffHostIsSilentButNotReportedGone() {
        let fixture = TransportFixture(2)
        fixture.link(0, 1)
        fixture.kill(1, isPowered: false)
        fixture.run(.seconds(10))
        #expect(fixture.endpoints[0].events == ["up n1"])
        let results = EventRecorder()
        fixture.sendRequest(0, 1, within: .milliseconds(500), results)
        fixture.run(.seconds(6))
        // The link goes down after 3 s of silence, counted from the first request.
        #expect(results.all.count == 1)
        #expect(fixture.endpoints[0].events == ["up n1", "down n1 silent"])
        // Keep-alive closes an idle link to a powered-off host.
        let other = TransportFixture(2)
        other.link(0, 1)
        other.kill(1, isPowered: false)
        other.run(.seconds(70))
        #expect(other.endpoints[0].events == ["up n1", "down n1 lost"])
    }

    @Test func rebootedHostResetsStaleConnections() {
        let fixture = TransportFixture(2)
        fixture.link(0, 1)
        fixture.kill(1, isPowered: false)
        fixture.run(.seconds(1))
        fixture.restart(1, generation: 2)
        fixture.run(.seconds(31))
        #expect(Array(fixture.endpoints[0].events.prefix(2)) == ["up n1", "down n1 lost"])
        // The new process has another generation, so the link does not come back up.
        #expect(!fixture.endpoints[0].events.contains("gone n1"))
        #expect(fixture.endpoints[0].events.filter { $0 == "up n1" }.count == 1)
    }

    @Test func linkRequiresTheExpectedGeneration() {
        let fixture = TransportFixture(2)
        fixture.link(0, 1, generation: 2)
        fixture.run(.seconds(5))
        #expect(fixture.endpoints[0].events == [])
        fixture.link(0, 1)
        fixture.run(.seconds(5))
        #expect(fixture.endpoints[0].events == ["up n1"])
    }

    @Test func linksToOtherClustersAreRejected() {
        let fixture = TransportFixture(2)
        let (one, two) = (ClusterID(high: 1, low: 1), ClusterID(high: 2, low: 2))
        let ids = [fixture.id(0), fixture.id(1)]
        fixture.withTransport(0) { $0.setIdentity(ids[0], cluster: one) }
        fixture.withTransport(1) { $0.setIdentity(ids[1], cluster: two) }
        fixture.link(0, 1)
        fixture.run(.seconds(2))
        #expect(fixture.endpoints[0].events == [])
        // A link established before the cluster IDs were known is not re-established once both sides know them.
        let other = TransportFixture(2)
        other.link(0, 1)
        other.withTransport(0) { $0.setIdentity(ids[0], cluster: one) }
        other.run(.milliseconds(10))
        #expect(other.endpoints[0].events == ["up n1"])
        other.withTransport(1) { $0.setIdentity(ids[1], cluster: two) }
        other.run(.milliseconds(100))
        // The handshake carried no cluster ID, so the dialing node detects the mismatch only when it reconnects.
        other.withTransport(0) { $0.setPeers([]) }
        other.run(.milliseconds(100))
        other.link(0, 1)
        other.run(.seconds(1))
        #expect(other.endpoints[0].events == ["up n1", "down n1 closed"])
    }

    @Test func identityChangeReconnects() {
        let fixture = TransportFixture(2)
        fixture.link(0, 1)
        let renamed = fixture.id(0, 5)
        fixture.withTransport(0) { $0.setIdentity(renamed, cluster: nil) }
        fixture.run(.milliseconds(100))
        #expect(fixture.endpoints[0].events == ["up n1", "down n1 closed", "up n1"])
    }

    @Test func partitionIsDetectedOnlyAfterProlongedSilence() {
        let fixture = TransportFixture(2)
        fixture.link(0, 1)
        let results = EventRecorder()
        fixture.network.cutPath(from: 0, to: 1)
        fixture.network.cutPath(from: 1, to: 0)
        fixture.sendRequest(0, 1, within: .seconds(10), results)
        fixture.run(.seconds(1))
        #expect(results.all == [])
        fixture.network.healAll()
        fixture.run(.seconds(2))
        // TCP has retransmitted the request.
        #expect(results.all == ["[2, 1]"])
        fixture.network.cutPath(from: 0, to: 1)
        fixture.sendRequest(0, 1, within: .seconds(1), results)
        fixture.run(.seconds(2))
        #expect(results.all.last?.hasPrefix("timedOut(sent: true)") == true)
        #expect(fixture.endpoints[0].events == ["up n1"])
        fixture.run(.seconds(3))
        #expect(fixture.endpoints[0].events == ["up n1", "down n1 silent"])
        fixture.network.healAll()
        fixture.run(.seconds(3))
        #expect(fixture.endpoints[0].events == ["up n1", "down n1 silent", "up n1"])
    }

    @Test func oneWayPartitionBlocksBothDirections() {
        for (from, to) in [(0, 1), (1, 0)] {
            let fixture = TransportFixture(2)
            fixture.link(0, 1)
            fixture.network.cutPath(from: from, to: to)
            fixture.run(.seconds(1))
            let results = EventRecorder()
            fixture.sendRequest(0, 1, within: .seconds(1), results)
            fixture.run(.seconds(2))
            #expect(results.all.first?.hasPrefix("timedOut") == true)
            // New connections cannot be established either.
            let other = TransportFixture(2)
            other.network.cutPath(from: from, to: to)
            other.link(0, 1)
            other.run(.seconds(3))
            #expect(other.endpoints[0].events == [])
            other.network.healAll()
            other.run(.seconds(3))
            #expect(other.endpoints[0].events == ["up n1"])
        }
    }

    @Test func pausedProcessRespondsAfterResuming() {
        let fixture = TransportFixture(2)
        fixture.endpoints[1].process.pause(.stopped)
        fixture.link(0, 1)
        #expect(fixture.endpoints[0].events == [])
        let results = EventRecorder()
        fixture.sendRequest(0, 1, within: .seconds(30), results)
        fixture.run(.seconds(1))
        #expect(results.all == [])
        fixture.endpoints[1].process.resume()
        fixture.run(.seconds(1))
        #expect(fixture.endpoints[0].events == ["up n1"])
        #expect(results.all == ["[2, 1]"])
    }

    @Test func networkResetIsNotProofOfProcessExit() {
        let fixture = TransportFixture(2)
        fixture.link(0, 1)
        fixture.network.resetConnections(between: 0, and: 1)
        fixture.run(.seconds(2))
        #expect(fixture.endpoints[0].events == ["up n1", "down n1 lost", "up n1"])
    }

    @Test func requestByAddressReachesAnyListener() {
        let fixture = TransportFixture(2)
        let results = EventRecorder()
        func sendRequest(_ address: Address) {
            fixture.withTransport(0) { transport in
                transport.request(Frame(1, [7, 8]), at: address, within: .seconds(1)) { result in
                    switch result {
                    case .success(let response): results.add("\(response.peer.name) \(response.frame.body)")
                    case .failure(let error): results.add("\(error)")
                    }
                }
            }
            fixture.run(.seconds(2))
        }
        sendRequest(fixture.network.peerAddress(1))
        fixture.kill(1)
        sendRequest(fixture.network.peerAddress(1))
        sendRequest(fixture.network.peerAddress(0))
        #expect(
            results.all == [
                "n1 [8, 7]", "unreachable(ApusPeers.LinkEnd.connectionRefused)",
                "unreachable(ApusPeers.LinkEnd.refused(ApusPeers.HandshakeRejection.itself))",
            ])
    }

    @Test func framesAreQueuedWhileConnectingAndFailBetweenAttempts() {
        let fixture = TransportFixture(2, path: PathSettings(latency: .milliseconds(100), jitter: .zero))
        let results = EventRecorder()
        let peer = Peer(id: fixture.id(1), address: fixture.network.peerAddress(1))
        fixture.withTransport(0) { transport in
            transport.setPeers([peer])
            #expect(transport.send(Frame(4, []), to: peer.id))
        }
        fixture.sendRequest(0, 1, within: .seconds(5), results)
        fixture.run(.seconds(1))
        #expect(fixture.endpoints[0].events == ["up n1"])
        #expect(fixture.endpoints[1].events == ["message 4 from n0", "request 1 from n0"])
        #expect(results.all == ["[2, 1]"])
        // Between connection attempts, frames are rejected.
        fixture.kill(1)
        var isRejected = false
        for _ in 0..<100 where !isRejected {
            fixture.run(.milliseconds(20))
            let before = results.all.count
            let endpoints = fixture.endpoints
            fixture.withTransport(0) { transport in
                endpoints[0].events.append("\(transport.send(Frame(5, []), to: peer.id))")
            }
            fixture.sendRequest(0, 1, results)
            fixture.run(.milliseconds(2))
            isRejected = endpoints[0].events.last == "false" && results.all.count > before
        }
        #expect(isRejected)
        #expect(results.all.last?.hasPrefix("unreachable(ApusPeers.LinkEnd.connectionRefused)") == true)
    }

    @Test func sendQueueIsBoundedAndQueuedBytesAreCounted() {
        let fixture = TransportFixture(2)
        fixture.link(0, 1)
        fixture.link(1, 0)
        fixture.network.cutPath(from: 0, to: 1)
        let target = fixture.id(1)
        let results = EventRecorder()
        fixture.withTransport(0) { transport in
            let frame = Frame(3, [UInt8](repeating: 0, count: 4 << 20))
            for _ in 0..<20 { results.add(transport.send(frame, to: target) ? "taken" : "refused") }
            transport.request(frame, to: target, within: .seconds(1)) { result in
                if case .failure(.overloaded) = result { results.add("overloaded") }
            }
        }
        fixture.run(.milliseconds(100))
        #expect(results.all.filter { $0 == "taken" }.count == 15)
        #expect(results.all.last == "overloaded")
        #expect(fixture.queuedBytes(from: 0, to: target) == 15 * ((4 << 20) + 11))
        fixture.network.healAll()
        fixture.run(.seconds(1))
        #expect(fixture.queuedBytes(from: 0, to: target) == 0)
        #expect(fixture.endpoints[1].events.count { $0 == "message 3 from n0" } == 15)
    }
}
