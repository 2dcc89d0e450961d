import ApusEventLoop
import ApusPrimitives
import Testing

@testable import ApusSecurity

/// Keys that a test changes, and what was refused. `@unchecked`: only touched on the loop.
final class TestPolicy: LinkKeyPolicy, @unchecked Sendable {
    var dialled: ClusterKey?
    var accepted: [KeyID: ClusterKey]
    var acceptsPlain: Bool
    var refusals: [LinkRejection] = []

    init(_ keys: ClusterKey..., acceptsPlain: Bool = false) {
        dialled = keys.first
        accepted = Dictionary(uniqueKeysWithValues: keys.map { ($0.id, $0) })
        self.acceptsPlain = acceptsPlain
    }

    func key(toDial address: Address) -> ClusterKey? { dialled }
    func key(accepting id: KeyID) -> ClusterKey? { accepted[id] }
    func handleRejection(_ peer: Address?, _ reason: LinkRejection) { refusals.append(reason) }
}

/// One end of a connection, and all that it was told. `@unchecked`: only touched on the loop.
final class End: ByteStreamDelegate, @unchecked Sendable {
    var stream: (any ByteStream)?
    var isConnected = false
    var bytes: [UInt8] = []
    var hasEnded = false
    var drains = 0
    var failure: SystemError?
    /// Stops reading after each part.
    var pauses = false
    private var isWanted = false
    private var isCalling = false

    func call(_ body: (any ByteStream) -> Void) {
        isCalling = true
        if let stream { body(stream) }
        isCalling = false
    }

    func read(_ isWanted: Bool) {
        self.isWanted = isWanted
        call { $0.setReading(isWanted) }
    }

    func write(_ bytes: [UInt8]) { call { $0.write(bytes) } }

    private func told() { #expect(!isCalling && failure == nil, "told from within a call, or after the end") }

    func didConnect() {
        told()
        isConnected = true
    }

    func didReceive(_ part: UnsafeRawBufferPointer) {
        told()
        #expect(isWanted && !hasEnded)
        bytes += part
        if pauses { read(false) }
    }

    func remoteDidFinish() {
        told()
        #expect(isWanted)
        hasEnded = true
    }

    func didDrain() {
        told()
        #expect(stream?.queuedBytes == 0)
        drains += 1
    }

    func didFail(_ error: SystemError) {
        told()
        failure = error
    }
}

/// A loop with a port. `@unchecked`: only touched on the loop.
final class Bench: @unchecked Sendable {
    let loop: EventLoop
    let tcp: TCPNetwork
    var accepted: [End] = []

    private init() throws {
        loop = try EventLoop(name: "test")
        tcp = TCPNetwork(on: loop, keepAlive: nil)
        loop.start()
    }

    static func with(_ body: (Bench) async throws -> Void) async throws {
        let bench = try Bench()
        do {
            try await body(bench)
        } catch {
            await bench.loop.shutdown()
            throw error
        }
        await bench.loop.shutdown()
    }

    func run<Value: Sendable>(_ body: @escaping @Sendable () -> Value) async -> Value {
        await withCheckedContinuation { continuation in
            loop.execute { continuation.resume(returning: body()) }
        }
    }

    /// Waits until `condition` holds on the loop.
    func sees(_ condition: @escaping @Sendable () -> Bool) async -> Bool {
        let end = ContinuousClock.now + .seconds(30)
        while ContinuousClock.now < end {
            if await run(condition) { return true }
            // A cancelled test fails by its condition.
            try? await Task.sleep(for: .milliseconds(1))
        }
        return false
    }

    func network(_ policy: TestPolicy) -> SecureNetwork {
        SecureNetwork(sharedKeysOver: tcp, policy: policy, scheduler: loop)
    }

    func listen(on network: any StreamNetwork) async throws -> Address {
        try await run { [self] in
            Result { () throws(SystemError) in
                try network.listen(
                    at: Address(host: "127.0.0.1", port: 0),
                    onAccept: { [self] stream, _ in
                        let end = End()
                        end.stream = stream
                        stream.setDelegate(end)
                        accepted.append(end)
                    }, onFailure: { Issue.record("\($0)") }
                ).localAddress
            }
        }.get()
    }

    func dial(_ address: Address, on network: any StreamNetwork) async -> End {
        await run {
            let end = End()
            end.stream = network.connect(to: address, delegate: end)
            return end
        }
    }

    /// Both ends of a connection that is there.
    func connect(_ address: Address, on network: any StreamNetwork) async throws -> (dialler: End, acceptor: End) {
        let before = await run { self.accepted.count }
        let dialler = await dial(address, on: network)
        try #require(await sees { dialler.isConnected && self.accepted.count > before })
        return (dialler, await run { self.accepted[before] })
    }
}

/// Bytes in which no part looks like another.
func sample(_ count: Int) -> [UInt8] {
    let pattern = (0..<65_521).map { UInt8(truncatingIfNeeded: $0 ^ ($0 >> 8)) }
    var bytes: [UInt8] = []
    while bytes.count < count { bytes += pattern.prefix(count - bytes.count) }
    return bytes
}
