import ApusEventLoop
import ApusPrimitives
import ApusValueCollector
import Glibc
import Synchronization
import Testing

@testable import ApusRegistry

/// Tests how registry calls behave when the connection or Redis fails.
@Suite(.needsRedis) struct ConnectionTests {
    /// These tests run in parallel and kill their servers. Among this many unreserved ports, two would almost always
    /// collide.
    @Test func testServersNeverShareAPort() throws {
        let servers = try (0..<200).map { _ in try RedisServer() }
        #expect(Set(servers.flatMap { [$0.port, $0.busPort] }).count == 400)
    }

    @Test func refusedConnectionIsReportedAndRetried() async throws {
        let server = try RedisServer()
        defer { server.stop() }
        try await withRegistry(url: "redis://127.0.0.1:\(server.port)") { fixture in
            let events = try await fixture.events.wait(count: 2)
            for event in events {
                guard case .disconnected(.unavailable(let reason)) = event else { return failUnexpected(event) }
                #expect(reason.contains("ECONNREFUSED") && reason.contains("\(server.port)"))
            }
            let error = await #expect(throws: RegistryError.self) {
                _ = try await fixture.call { $0.fetchClusterID($1) }
            }
            guard case .unavailable = error else { return failUnexpected(error as Any) }
            try await server.start()
            #expect(try await fixture.waitForConnection())
        }
    }

    @Test func maxClientsErrorIsReported() async throws {
        try await withRedis { server, fixture in
            #expect(try await fixture.waitForConnection())
            _ = try server.cli("CONFIG", "SET", "maxclients", "1")
            try await withRegistry(url: "redis://127.0.0.1:\(server.port)") { second in
                let events = try await second.events.wait(count: 1)
                guard case .disconnected(let reason) = events[0] else { return failUnexpected(events) }
                #expect("\(reason)".contains("max number of clients"), "\(reason)")
            }
        }
    }

    @Test func unresolvableHostIsReported() async throws {
        try await withRegistry(url: "redis://name.invalid:1") { fixture in
            let events = try await fixture.events.wait(count: 1)
            guard case .disconnected(.unavailable(let reason)) = events[0] else { return failUnexpected(events) }
            #expect(reason.contains("name.invalid"))
        }
    }

    @Test func hostNameIsResolved() async throws {
        let server = try RedisServer()
        defer { server.stop() }
        try await server.start()
        // The name may resolve to ::1 first, where the server does not listen.
        try await withRegistry(url: "redis://localhost:\(server.port)") { try await $0.waitForConnection() }
    }

    @Test func everyCallCompletesWhenRedisCrashesUnderLoad() async throws {
        try await withRedis { server, fixture in
            let load = LoadGenerator(fixture)
            fixture.loop.execute { load.start(callers: 200) }
            try await load.outcomes.wait { $0.count > 2000 }
            server.crash()
            try await fixture.events.wait { $0.contains(where: \.isDisconnection) }
            try await server.start()
            #expect(try await fixture.waitForConnection(2))
            let before = load.succeeded.load(ordering: .relaxed)
            try await load.outcomes.wait { _ in load.succeeded.load(ordering: .relaxed) > before + 1000 }
            try await load.stop()
            #expect(load.failed.load(ordering: .relaxed) > 0)
        }
    }

    /// After SIGSTOP, the kernel still accepts data for Redis, but Redis does not respond.
    @Test func frozenRedisTimesOut() async throws {
        try await withRedis(settings: shortTimeoutSettings) { server, fixture in
            let load = LoadGenerator(fixture)
            fixture.loop.execute { load.start(callers: 50) }
            try await load.outcomes.wait { $0.count > 500 }
            // On a busy machine, the short timeout may already have caused disconnections before the stop.
            let earlier = fixture.events.values.count
            server.signal(SIGSTOP)
            // Reconnection also fails while Redis is stopped: the kernel accepts the connection, but the handshake
            // times out.
            let events = try await fixture.events.wait { $0[earlier...].filter(\.isDisconnection).count >= 2 }
            for event in events[earlier...] where event.isDisconnection {
                guard case .disconnected(.timedOut) = event else { return failUnexpected(events) }
            }
            server.signal(SIGCONT)
            #expect(try await fixture.waitForConnection(events.filter(\.isConnection).count + 1) == false)
            let before = load.succeeded.load(ordering: .relaxed)
            try await load.outcomes.wait { _ in load.succeeded.load(ordering: .relaxed) > before + 100 }
            try await load.stop()
            #expect(load.failed.load(ordering: .relaxed) > 0)
        }
    }

    @Test func restartIsReportedAsFreshStore() async throws {
        try await withRedis { server, fixture in
            #expect(try await fixture.waitForConnection())
            server.crash()
            try await server.start()
            #expect(try await fixture.waitForConnection(2))
        }
    }

    /// The sentinel key is restored from disk, but the last writes may have been lost.
    @Test func restartFromDiskIsReportedAsFreshStore() async throws {
        try await withRedis { server, fixture in
            let sentinel = try server.cli("get", "apus:test:sentinel")
            try server.cli("save")
            server.crash()
            try await server.start()
            #expect(try await fixture.waitForConnection(2))
            #expect(try server.cli("get", "apus:test:sentinel") == sentinel)
        }
    }

    @Test func reconnectToSameStoreIsNotFresh() async throws {
        try await withRedis { server, fixture in
            try server.cli("client", "kill", "type", "normal")
            #expect(try await fixture.waitForConnection(2) == false)
        }
    }

    /// A failover or an operator can turn the server into a replica, which serves reads but rejects writes.
    @Test func readOnlyReplicaIsDisconnected() async throws {
        try await withRedis { server, fixture in
            try server.cli("replicaof", "127.0.0.1", "1")
            let events = try await fixture.events.wait { $0.contains(where: \.isDisconnection) }
            guard case .disconnected(.refused(let reason))? = events.first(where: \.isDisconnection) else {
                return failUnexpected(events)
            }
            #expect(reason.contains("read-only replica"))
            try server.cli("replicaof", "no", "one")
            #expect(try await fixture.waitForConnection(2) == false)
        }
    }

    @Test func evictionPolicyProducesWarning() async throws {
        let server = try RedisServer(arguments: ["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"])
        defer { server.stop() }
        try await server.start()
        try await withRegistry(url: "redis://127.0.0.1:\(server.port)") { fixture in
            try await fixture.waitForConnection()
            let warning = await fixture.run { $0.warning }
            #expect(warning?.contains("allkeys-lru") == true)
        }
    }

    /// The warning must come before Redis is full and starts to reject results.
    @Test func nearlyFullMemoryProducesWarning() async throws {
        let server = try RedisServer(arguments: ["--maxmemory", "1gb", "--maxmemory-policy", "noeviction"])
        defer { server.stop() }
        try await server.start()
        try await withRegistry(url: "redis://127.0.0.1:\(server.port)") { fixture in
            try await fixture.waitForConnection()
            #expect(await fixture.run { $0.warning } == nil)
            try server.cli("set", "filler", String(repeating: "x", count: 100_000))
            let used = try server.cli("info", "memory").split(whereSeparator: \.isNewline).first {
                $0.hasPrefix("used_memory:")
            }
            let bytes = try #require(used.flatMap { Int($0.dropFirst("used_memory:".count)) })
            try server.cli("config", "set", "maxmemory", "\(bytes * 10 / 9)")
            let deadline = ContinuousClock.now + .seconds(30)
            while await fixture.run({ $0.warning }) == nil, .now < deadline { await Task.yield() }
            #expect(await fixture.run { $0.warning }?.contains("result_ttl") == true)
        }
    }

    /// INFO is optional, because some hosting providers do not permit it.
    @Test func userWithoutINFOPermissionCanConnect() async throws {
        let server = try RedisServer()
        defer { server.stop() }
        try await server.start()
        try server.cli("acl", "setuser", "u", "on", ">p", "~*", "+@all", "-@dangerous")
        try await withRegistry(url: "redis://u:p@127.0.0.1:\(server.port)") { fixture in
            try await fixture.waitForConnection()
            #expect(await fixture.run { $0.warning } == nil)
            _ = try await fixture.call { $0.fetchClusterID($1) }
        }
    }

    @Test func everyRegistryDetectsFlush() async throws {
        try await withRedis { server, fixture in
            try await withRegistry(url: "redis://127.0.0.1:\(server.port)") { other in
                #expect(try await other.waitForConnection() == false)
                try server.cli("flushall")
                try await fixture.events.wait { $0.contains(.emptied) }
                try await other.events.wait { $0.contains(.emptied) }
                #expect(try server.cli("exists", "apus:test:sentinel") == "1")
            }
        }
    }

    @Test func invalidSentinelValueIsReplaced() async throws {
        try await withRedis { server, fixture in
            for command in ["set", "lpush"] {
                let before = fixture.events.values.filter { $0 == .emptied }.count
                try server.cli("del", "apus:test:sentinel")
                try server.cli(command, "apus:test:sentinel", "garbage")
                try await fixture.events.wait { $0.filter { $0 == .emptied }.count > before }
            }
            #expect(await fixture.run { $0.isConnected })
        }
    }

    @Test func passwordIsSentOnConnect() async throws {
        let server = try RedisServer(arguments: ["--requirepass", "s@cret"])
        defer { server.stop() }
        try await server.start()
        for credentials in [":s%40cret@", "default:s%40cret@"] {
            try await withRegistry(url: "redis://\(credentials)127.0.0.1:\(server.port)/2") { fixture in
                try await fixture.waitForConnection()
                let none = try await fixture.call { $0.fetchClusterID($1) }
                #expect(none == nil)
            }
        }
    }

    @Test(arguments: [(":wrong@", "password"), ("", "NOAUTH")])
    func wrongPasswordIsReported(credentials: String, reason: String) async throws {
        let server = try RedisServer(arguments: ["--requirepass", "secret"])
        defer { server.stop() }
        try await server.start()
        try await withRegistry(url: "redis://\(credentials)127.0.0.1:\(server.port)") { fixture in
            let events = try await fixture.events.wait(count: 1)
            guard case .disconnected(.refused(let text)) = events[0] else { return failUnexpected(events) }
            #expect(text.contains(reason) && !text.contains("wrong@"))
        }
    }

    @Test func missingDatabaseIsReported() async throws {
        let server = try RedisServer()
        defer { server.stop() }
        try await server.start()
        try await withRegistry(url: "redis://127.0.0.1:\(server.port)/99") { fixture in
            let events = try await fixture.events.wait(count: 1)
            guard case .disconnected(.refused(let text)) = events[0] else { return failUnexpected(events) }
            #expect(text.contains("99"))
        }
    }

    @Test func stopCompletesEveryCallOnce() async throws {
        try await withRedis { server, fixture in
            let outcomes = ValueCollector<RegistryError?>()
            server.signal(SIGSTOP)
            defer { server.signal(SIGCONT) }
            fixture.loop.execute { [registry = fixture.registry] in
                for _ in 0..<100 {
                    registry.fetchClusterID {
                        if case .failure(let error) = $0 { outcomes.append(error) } else { outcomes.append(nil) }
                    }
                }
                registry.stop()
                registry.stop()
                #expect(outcomes.values.isEmpty)
                registry.fetchClusterID { if case .failure(let error) = $0 { outcomes.append(error) } }
            }
            let values = try await outcomes.wait(count: 101)
            #expect(values.allSatisfy { $0 == .stopped })
            #expect(await fixture.run { $0.isConnected } == false)
            #expect(fixture.events.values.filter(\.isDisconnection) == [])
        }
    }

    @Test func unreferencedRegistryDoesNotBlockShutdown() async throws {
        let server = try RedisServer()
        defer { server.stop() }
        try await server.start()
        let loop = try EventLoop(name: "test")
        loop.start()
        let url = try RedisURL("redis://127.0.0.1:\(server.port)")
        let events = ValueCollector<RegistryEvent>()
        loop.execute { RedisRegistry(on: loop, url: url, cluster: "test").start { events.append($0) } }
        try await events.wait { $0.contains { $0.isConnection } }
        await loop.shutdown()
    }

    @Test func callsBeforeStartFail() async throws {
        try await withRegistry(url: "redis://127.0.0.1:1", start: false) { fixture in
            await #expect(throws: RegistryError.self) { _ = try await fixture.call { $0.fetchClusterID($1) } }
        }
    }

    /// Simulates callers that each write a result again as soon as their previous call completes.
    ///
    /// `@unchecked`: `isStopping` and `pendingCalls` are only accessed on the loop.
    private final class LoadGenerator: @unchecked Sendable {
        let outcomes = ValueCollector<Int>()
        let succeeded = Atomic<Int>(0)
        let failed = Atomic<Int>(0)
        private let fixture: RegistryFixture
        private let ended = ValueCollector<Int>()
        private var isStopping = false
        private var pendingCalls = 0

        init(_ fixture: RegistryFixture) { self.fixture = fixture }

        func start(callers: Int) { for number in 0..<callers { writeNextResult(UInt64(number)) } }

        private func writeNextResult(_ number: UInt64) {
            pendingCalls += 1
            let result = StoredResult(
                id: TaskID(high: 9, low: number), token: token(1, 1, 1), document: Array("{}".utf8), ttl: .seconds(60))
            let once = Atomic<Int>(0)
            fixture.registry.writeResult(result) { [self] result in
                #expect(once.add(1, ordering: .relaxed).newValue == 1)
                pendingCalls -= 1
                switch result {
                case .success:
                    succeeded.add(1, ordering: .relaxed)
                    outcomes.append(1)
                    if !isStopping { writeNextResult(number) }
                case .failure:
                    failed.add(1, ordering: .relaxed)
                    outcomes.append(0)
                    if !isStopping {
                        _ = fixture.loop.schedule(after: .milliseconds(5)) { [self] in writeNextResult(number) }
                    }
                }
                if isStopping, pendingCalls == 0 { ended.append(0) }
            }
        }

        /// Stops issuing calls, and waits for the pending ones to complete.
        func stop() async throws {
            let isIdle = await fixture.run { [self] _ in
                isStopping = true
                return pendingCalls == 0
            }
            if !isIdle { try await ended.wait(count: 1) }
        }
    }
}
