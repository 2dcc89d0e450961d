import ApusEventLoop
import ApusPeers
import ApusPrimitives
import Testing

/// A node that consists only of its peer links and their event loop.
struct TestNode {
    let id: NodeID
    let address: Address
    let loop: EventLoop
    let transport: PeerLinks
    let recorder: Recorder

    var peer: Peer { Peer(id: id, address: address) }

    static func start(
        _ name: String, generation: UInt64 = 1, recorder: Recorder = Recorder(),
        _ adjust: (inout PeerLinks.Settings) -> Void = { _ in }
    ) async throws -> TestNode {
        let id = try nodeID(name, generation)
        let loop = try EventLoop(name: "test")
        loop.start()
        var settings = PeerLinks.Settings(
            address: Address(host: "127.0.0.1", port: 0), clusterName: "test", node: id, cluster: nil, seed: generation)
        // The defaults can expire on a busy machine. A test of one of these timeouts shortens it.
        settings.tuning.connectTimeout = .seconds(60)
        settings.tuning.helloTimeout = .seconds(60)
        settings.tuning.silenceTimeout = .seconds(60)
        settings.tuning.exitProofWindow = .seconds(60)
        adjust(&settings)
        let transport = PeerLinks(settings, on: TestNetwork.current.make(on: loop), scheduler: loop)
        let address = try await transport.start(delegate: recorder)
        return TestNode(id: id, address: address, loop: loop, transport: transport, recorder: recorder)
    }

    /// Sets the peer list, and waits until the link to each peer is up.
    func link(to peers: TestNode...) async {
        await setPeers(peers.map(\.peer))
        for peer in peers {
            let isUp = await recorder.waitFor { $0.contains { call in isLinkUp(call, peer.id) } }
            #expect(isUp, "no link from \(id) to \(peer.id): \(recorder.calls)")
        }
    }

    func setPeers(_ peers: [Peer]) async { await loop.run { [transport] in transport.setPeers(peers) } }

    /// Sends a request and waits for its result. The checked continuation traps if the request completes twice.
    func request(
        _ frame: Frame, to peer: NodeID, within timeout: Duration = .seconds(30)
    ) async -> Result<Frame, PeerError> {
        await withCheckedContinuation { continuation in
            loop.execute { [transport] in
                transport.request(frame, to: peer, within: timeout) { continuation.resume(returning: $0) }
            }
        }
    }

    func request(
        _ frame: Frame, at address: Address, within timeout: Duration = .seconds(30)
    ) async -> Result<IdentifiedResponse, PeerError> {
        await withCheckedContinuation { continuation in
            loop.execute { [transport] in
                transport.request(frame, at: address, within: timeout) { continuation.resume(returning: $0) }
            }
        }
    }

    func shutdown() async { await transport.shutdown() }
}

extension EventLoop {
    /// Runs `body` on the loop and returns its result.
    func run<Value: Sendable>(_ body: @escaping @Sendable () -> Value) async -> Value {
        await withCheckedContinuation { continuation in
            execute { continuation.resume(returning: body()) }
        }
    }
}

func isLinkUp(_ call: DelegateCall, _ peer: NodeID) -> Bool {
    if case .linkUp(peer, _) = call { true } else { false }
}

/// Runs `body` with two nodes, and shuts them down afterwards even if `body` throws.
func withTwoNodes(
    _ a: TestNode, _ b: TestNode, _ body: (TestNode, TestNode) async throws -> Void
) async throws {
    do {
        try await body(a, b)
    } catch {
        await a.shutdown()
        await b.shutdown()
        throw error
    }
    await a.shutdown()
    await b.shutdown()
}

/// Polls `condition` until it holds or the timeout passes, for state changes that have no callback.
func eventually(within timeout: Duration = .seconds(30), _ condition: () async -> Bool) async -> Bool {
    let end = ContinuousClock.now + timeout
    while ContinuousClock.now < end {
        if await condition() { return true }
        // Cancellation is ignored, since the condition decides the result.
        try? await Task.sleep(for: .milliseconds(1))
    }
    return await condition()
}
