import ApusEventLoop
import ApusPrimitives
import Testing

@testable import ApusSecurity

/// A key policy that a test can change, and that records rejections. `@unchecked`: only accessed on the loop.
final class TestPolicy: LinkKeyPolicy, @unchecked Sendable {
    var dialled: ClusterKey?
    var accepted: [KeyID: ClusterKey]
    var acceptsPlain: Bool
    var rejections: [LinkRejection] = []

    init(_ keys: ClusterKey..., acceptsPlain: Bool = false) {
        dialled = keys.first
        accepted = Dictionary(uniqueKeysWithValues: keys.map { ($0.id, $0) })
        self.acceptsPlain = acceptsPlain
    }

    func key(toDial address: Address) -> ClusterKey? { dialled }
    func acceptedKey(withID id: KeyID) -> ClusterKey? { accepted[id] }
    func reportRejectedLink(peer: Address?, reason: LinkRejection) { rejections.append(reason) }
}

/// One end of a connection, which records and validates its delegate callbacks. `@unchecked`: only accessed on the
/// loop.
final class StreamEndpoint: ByteStreamDelegate, @unchecked Sendable {
    var stream: (any ByteStream)?
    var isConnected = false
    var bytes: [UInt8] = []
    var hasEnded = false
    var drains = 0
    var failure: SystemError?
    /// Whether to stop reading after each received chunk.
    var pausesAfterRead = false
    private var isWanted = false
    private var isCalling = false

    func withStream(_ body: (any ByteStream) -> Void) {
        isCalling = true
        if let stream { body(stream) }
        isCalling = false
    }

    func read(_ isWanted: Bool) {
        self.isWanted = isWanted
        withStream { $0.setReading(isWanted) }
    }

    func write(_ bytes: [UInt8]) { withStream { $0.write(bytes) } }

    private func expectValidCallback() {
        #expect(!isCalling && failure == nil, "notified from inside a call, or after closing")
    }

    func didConnect() {
        expectValidCallback()
        isConnected = true
    }

    func didReceive(_ part: UnsafeRawBufferPointer) {
        expectValidCallback()
        #expect(isWanted && !hasEnded)
        bytes += part
        if pausesAfterRead { read(false) }
    }

    func remoteDidFinish() {
        expectValidCallback()
        #expect(isWanted)
        hasEnded = true
    }

    func didDrain() {
        expectValidCallback()
        #expect(stream?.queuedBytes == 0)
        drains += 1
    }

    func didFail(_ error: SystemError) {
        expectValidCallback()
        failure = error
    }
}

/// An event loop with a TCP network and the connections that it has accepted. `@unchecked`: only accessed on the loop.
final class NetworkFixture: @unchecked Sendable {
    let loop: EventLoop
    let tcp: TCPNetwork
    var accepted: [StreamEndpoint] = []

    private init() throws {
        loop = try EventLoop(name: "test")
        tcp = TCPNetwork(on: loop, keepAlive: nil)
        loop.start()
    }

    static func with(_ body: (NetworkFixture) async throws -> Void) async throws {
        let fixture = try NetworkFixture()
        do {
            try await body(fixture)
        } catch {
            await fixture.loop.shutdown()
            throw error
        }
        await fixture.loop.shutdown()
    }

    func run<Value: Sendable>(_ body: @escaping @Sendable () -> Value) async -> Value {
        await withCheckedContinuation { continuation in
            loop.execute { continuation.resume(returning: body()) }
        }
    }

    /// Polls `condition` on the loop until it holds. Returns false after 30 seconds.
    func waitFor(_ condition: @escaping @Sendable () -> Bool) async -> Bool {
        let end = ContinuousClock.now + .seconds(30)
        while ContinuousClock.now < end {
            if await run(condition) { return true }
            // Cancellation is ignored, since the condition decides the result.
            try? await Task.sleep(for: .milliseconds(1))
        }
        return false
    }

    func makeSecureNetwork(_ policy: TestPolicy) -> SecureNetwork {
        SecureNetwork(sharedKeysOver: tcp, policy: policy, scheduler: loop)
    }

    func listen(on network: any StreamNetwork) async throws -> Address {
        try await run { [self] in
            Result { () throws(SystemError) in
                try network.listen(
                    at: Address(host: "127.0.0.1", port: 0),
                    onAccept: { [self] stream, _ in
                        let end = StreamEndpoint()
                        end.stream = stream
                        stream.setDelegate(end)
                        accepted.append(end)
                    }, onFailure: { Issue.record("\($0)") }
                ).localAddress
            }
        }.get()
    }

    func dial(_ address: Address, on network: any StreamNetwork) async -> StreamEndpoint {
        await run {
            let end = StreamEndpoint()
            end.stream = network.connect(to: address, delegate: end)
            return end
        }
    }

    /// Establishes a connection and returns both of its ends.
    func connect(_ address: Address, on network: any StreamNetwork) async throws -> (
        dialler: StreamEndpoint, acceptor: StreamEndpoint
    ) {
        let before = await run { self.accepted.count }
        let dialler = await dial(address, on: network)
        try #require(await waitFor { dialler.isConnected && self.accepted.count > before })
        return (dialler, await run { self.accepted[before] })
    }
}

/// Returns bytes with a long, prime period, so that reordered or duplicated chunks are detected.
func makeTestBytes(_ count: Int) -> [UInt8] {
    let pattern = (0..<65_521).map { UInt8(truncatingIfNeeded: $0 ^ ($0 >> 8)) }
    var bytes: [UInt8] = []
    while bytes.count < count { bytes += pattern.prefix(count - bytes.count) }
    return bytes
}
