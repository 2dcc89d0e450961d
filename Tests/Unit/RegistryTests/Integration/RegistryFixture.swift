import ApusEventLoop
import ApusPrimitives
import ApusValueCollector
import Testing

@testable import ApusRegistry

/// A registry on an event loop, with the events that it has reported.
struct RegistryFixture {
    let loop: EventLoop
    let registry: RedisRegistry
    let events: ValueCollector<RegistryEvent>

    /// Waits for connection number `count`, and returns whether that connection found a fresh store.
    @discardableResult
    func waitForConnection(_ count: Int = 1) async throws -> Bool {
        let events = try await events.wait { $0.filter(\.isConnection).count >= count }
        return events.filter(\.isConnection)[count - 1] == .connected(isFresh: true)
    }

    /// Makes a registry call on the loop and returns its result. Checks that the completion runs on the loop, after the
    /// call has returned.
    func call<Value: Sendable>(
        _ make: @escaping @Sendable (RedisRegistry, @escaping RegistryCompletion<Value>) -> Void
    ) async throws -> Value {
        try await withCheckedThrowingContinuation { continuation in
            loop.execute { [loop, registry] in
                let hasReturned = ValueCollector<Bool>()
                make(registry) { result in
                    #expect(loop.isCurrent && hasReturned.values == [true])
                    continuation.resume(with: result)
                }
                hasReturned.append(true)
            }
        }
    }

    func run<Value: Sendable>(_ body: @escaping @Sendable (RedisRegistry) -> Value) async -> Value {
        await withCheckedContinuation { continuation in
            loop.execute { [registry] in continuation.resume(returning: body(registry)) }
        }
    }
}

extension RegistryEvent {
    var isConnection: Bool { if case .connected = self { true } else { false } }
    var isDisconnection: Bool { if case .disconnected = self { true } else { false } }
}

let fastRetrySettings = RedisRegistry.Settings(
    timeout: .seconds(10), probeInterval: .milliseconds(100), initialBackoff: .milliseconds(10),
    maxBackoff: .milliseconds(100))

/// Settings for tests in which Redis stops responding.
let shortTimeoutSettings = RedisRegistry.Settings(
    timeout: .milliseconds(800), probeInterval: .milliseconds(100), initialBackoff: .milliseconds(10),
    maxBackoff: .milliseconds(100))

/// Runs `body` with a registry, and shuts down its loop and connection afterwards.
func withRegistry(
    url: String, cluster: String = "test", settings: RedisRegistry.Settings = fastRetrySettings, start: Bool = true,
    _ body: (RegistryFixture) async throws -> Void
) async throws {
    let loop = try EventLoop(name: "test")
    loop.start()
    let registry = RedisRegistry(on: loop, url: try RedisURL(url), cluster: cluster, settings: settings)
    let fixture = RegistryFixture(loop: loop, registry: registry, events: ValueCollector())
    if start {
        loop.execute {
            registry.start { event in
                #expect(loop.isCurrent)
                fixture.events.append(event)
            }
        }
    }
    let result: Result<Void, any Error>
    do { result = .success(try await body(fixture)) } catch { result = .failure(error) }
    await loop.shutdown()
    try result.get()
}

/// Runs `body` with a dedicated redis-server and a registry that is connected to it.
func withRedis(
    arguments: [String] = [], settings: RedisRegistry.Settings = fastRetrySettings,
    _ body: (RedisServer, RegistryFixture) async throws -> Void
) async throws {
    let server = try RedisServer(arguments: arguments)
    defer { server.stop() }
    try await server.start()
    try await withRegistry(url: "redis://127.0.0.1:\(server.port)", settings: settings) { fixture in
        try await fixture.waitForConnection()
        try await body(server, fixture)
    }
}

func makeMember(_ name: String, cluster: ClusterID? = nil, generation: UInt64 = 1) throws -> RegisteredMember {
    RegisteredMember(
        cluster: cluster, name: try #require(NodeName(name)), generation: Generation(generation),
        gossip: Address(host: "127.0.0.1", port: 1), peer: Address(host: "::1", port: 2),
        http: Address(host: "127.0.0.1", port: 3))
}

func token(_ run: UInt32, _ term: UInt64, _ attempt: UInt32) -> FencingToken {
    FencingToken(run: run, term: Term(term), attempt: attempt)
}

/// Records a test failure that shows the unexpected value.
func failUnexpected(_ found: Any, sourceLocation: SourceLocation = #_sourceLocation) {
    Issue.record("found \(found)", sourceLocation: sourceLocation)
}
