import ApusEventLoop
import ApusPrimitives
import Glibc
import Synchronization
import Testing

@testable import ApusRegistry

/// What happens to calls when the connection, or Redis, does not behave.
struct ConnectionTests {
    /// These tests run side by side, and kill their servers. Of so many ports that are not held, two are nearly always the same.
    @Test func noTwoServersOfTheseTestsShareAPort() throws {
        let servers = try (0..<200).map { _ in try RedisServer() }
        #expect(Set(servers.flatMap { [$0.port, $0.busPort] }).count == 400)
    }

    @Test func aRefusedConnectionIsReportedAndTriedAgain() async throws {
        let server = try RedisServer()
        defer { server.end() }
        try await withRegistry(url: "redis://127.0.0.1:\(server.port)") { fixture in
            let events = try await fixture.events.wait(count: 2)
            for event in events {
                guard case .disconnected(.unavailable(let reason)) = event else { return unexpected(event) }
                #expect(reason.contains("ECONNREFUSED") && reason.contains("\(server.port)"))
            }
            let error = await #expect(throws: RegistryError.self) { _ = try await fixture.call { $0.clusterID($1) } }
            guard case .unavailable = error else { return unexpected(error as Any) }
            try await server.start()
            #expect(try await fixture.connected())
        }
    }

    @Test func aRedisWithoutRoomForAnotherClientIsQuoted() async throws {
        try await withRedis { server, fixture in
            #expect(try await fixture.connected())
            _ = try server.cli("CONFIG", "SET", "maxclients", "1")
            try await withRegistry(url: "redis://127.0.0.1:\(server.port)") { second in
                let events = try await second.events.wait(count: 1)
                guard case .disconnected(let reason) = events[0] else { return unexpected(events) }
                #expect("\(reason)".contains("max number of clients"), "\(reason)")
            }
        }
    }

    @Test func aNameThatDoesNotResolveIsReported() async throws {
        try await withRegistry(url: "redis://name.invalid:1") { fixture in
            let events = try await fixture.events.wait(count: 1)
            guard case .disconnected(.unavailable(let reason)) = events[0] else { return unexpected(events) }
            #expect(reason.contains("name.invalid"))
        }
    }

    @Test func namesAreResolved() async throws {
        let server = try RedisServer()
        defer { server.end() }
        try await server.start()
        // ::1 may come first, where nobody listens.
        try await withRegistry(url: "redis://localhost:\(server.port)") { try await $0.connected() }
    }

    @Test func aCrashUnderLoadLeavesNoCallWithoutAnEnd() async throws {
        try await withRedis { server, fixture in
            let load = Load(fixture)
            fixture.loop.execute { load.begin(callers: 200) }
            try await load.outcomes.wait { $0.count > 2000 }
            server.crash()
            try await fixture.events.wait { $0.contains(where: \.isDisconnection) }
            try await server.start()
            #expect(try await fixture.connected(2))
            let before = load.responded.load(ordering: .relaxed)
            try await load.outcomes.wait { _ in load.responded.load(ordering: .relaxed) > before + 1000 }
            try await load.end()
            #expect(load.failed.load(ordering: .relaxed) > 0)
        }
    }

    /// SIGSTOP: the kernel still accepts what is sent, and nothing answers.
    @Test func aRedisThatStandsStillIsGivenUp() async throws {
        try await withRedis(settings: impatient) { server, fixture in
            let load = Load(fixture)
            fixture.loop.execute { load.begin(callers: 50) }
            try await load.outcomes.wait { $0.count > 500 }
            // On a busy machine an impatient client may have given up before the stop, too.
            let earlier = fixture.events.values.count
            server.signal(SIGSTOP)
            // Attempts during the stop fail as well: connections are accepted, greetings are not answered.
            let events = try await fixture.events.wait { $0[earlier...].filter(\.isDisconnection).count >= 2 }
            for event in events[earlier...] where event.isDisconnection {
                guard case .disconnected(.timedOut) = event else { return unexpected(events) }
            }
            server.signal(SIGCONT)
            #expect(try await fixture.connected(events.filter(\.isConnection).count + 1) == false)
            let before = load.responded.load(ordering: .relaxed)
            try await load.outcomes.wait { _ in load.responded.load(ordering: .relaxed) > before + 100 }
            try await load.end()
            #expect(load.failed.load(ordering: .relaxed) > 0)
        }
    }

    @Test func aRestartIsSeenAsAnotherStore() async throws {
        try await withRedis { server, fixture in
            #expect(try await fixture.connected())
            server.crash()
            try await server.start()
            #expect(try await fixture.connected(2))
        }
    }

    /// The sentinel comes back from the disk, but the last writes may not have got there.
    @Test func aRestartFromDiskIsSeenAsAnotherStore() async throws {
        try await withRedis { server, fixture in
            let sentinel = try server.cli("get", "apus:test:sentinel")
            try server.cli("save")
            server.crash()
            try await server.start()
            #expect(try await fixture.connected(2))
            #expect(try server.cli("get", "apus:test:sentinel") == sentinel)
        }
    }

    @Test func aBrokenConnectionToTheSameStoreIsNotFresh() async throws {
        try await withRedis { server, fixture in
            try server.cli("client", "kill", "type", "normal")
            #expect(try await fixture.connected(2) == false)
        }
    }

    /// A failover, or an operator: what answers can be read, and takes nothing.
    @Test func aReplicaIsLeft() async throws {
        try await withRedis { server, fixture in
            try server.cli("replicaof", "127.0.0.1", "1")
            let events = try await fixture.events.wait { $0.contains(where: \.isDisconnection) }
            guard case .disconnected(.refused(let reason))? = events.first(where: \.isDisconnection) else {
                return unexpected(events)
            }
            #expect(reason.contains("read-only replica"))
            try server.cli("replicaof", "no", "one")
            #expect(try await fixture.connected(2) == false)
        }
    }

    @Test func aStoreThatMakesRoomByItselfIsNamed() async throws {
        let server = try RedisServer(arguments: ["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"])
        defer { server.end() }
        try await server.start()
        try await withRegistry(url: "redis://127.0.0.1:\(server.port)") { fixture in
            try await fixture.connected()
            let caution = await fixture.run { $0.warning }
            #expect(caution?.contains("allkeys-lru") == true)
        }
    }

    /// Before it is: then results cannot be written any more.
    @Test func aStoreThatIsNearlyFullIsNamed() async throws {
        let server = try RedisServer(arguments: ["--maxmemory", "1gb", "--maxmemory-policy", "noeviction"])
        defer { server.end() }
        try await server.start()
        try await withRegistry(url: "redis://127.0.0.1:\(server.port)") { fixture in
            try await fixture.connected()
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

    /// INFO is a help, and no need: some hosts keep it from their customers.
    @Test func aUserWithoutInfoIsServed() async throws {
        let server = try RedisServer()
        defer { server.end() }
        try await server.start()
        try server.cli("acl", "setuser", "u", "on", ">p", "~*", "+@all", "-@dangerous")
        try await withRegistry(url: "redis://u:p@127.0.0.1:\(server.port)") { fixture in
            try await fixture.connected()
            #expect(await fixture.run { $0.warning } == nil)
            _ = try await fixture.call { $0.clusterID($1) }
        }
    }

    @Test func everyRegistrySeesThatTheStoreWasEmptied() async throws {
        try await withRedis { server, fixture in
            try await withRegistry(url: "redis://127.0.0.1:\(server.port)") { other in
                #expect(try await other.connected() == false)
                try server.cli("flushall")
                try await fixture.events.wait { $0.contains(.emptied) }
                try await other.events.wait { $0.contains(.emptied) }
                #expect(try server.cli("exists", "apus:test:sentinel") == "1")
            }
        }
    }

    @Test func garbageAtTheSentinelIsReplaced() async throws {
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

    @Test func thePasswordIsGiven() async throws {
        let server = try RedisServer(arguments: ["--requirepass", "s@cret"])
        defer { server.end() }
        try await server.start()
        for credentials in [":s%40cret@", "default:s%40cret@"] {
            try await withRegistry(url: "redis://\(credentials)127.0.0.1:\(server.port)/2") { fixture in
                try await fixture.connected()
                let none = try await fixture.call { $0.clusterID($1) }
                #expect(none == nil)
            }
        }
    }

    @Test(arguments: [(":wrong@", "password"), ("", "NOAUTH")])
    func aWrongPasswordIsSaid(credentials: String, reason: String) async throws {
        let server = try RedisServer(arguments: ["--requirepass", "secret"])
        defer { server.end() }
        try await server.start()
        try await withRegistry(url: "redis://\(credentials)127.0.0.1:\(server.port)") { fixture in
            let events = try await fixture.events.wait(count: 1)
            guard case .disconnected(.refused(let text)) = events[0] else { return unexpected(events) }
            #expect(text.contains(reason) && !text.contains("wrong@"))
        }
    }

    @Test func aDatabaseThatIsNotThereIsSaid() async throws {
        let server = try RedisServer()
        defer { server.end() }
        try await server.start()
        try await withRegistry(url: "redis://127.0.0.1:\(server.port)/99") { fixture in
            let events = try await fixture.events.wait(count: 1)
            guard case .disconnected(.refused(let text)) = events[0] else { return unexpected(events) }
            #expect(text.contains("99"))
        }
    }

    @Test func aStopEndsEveryCallOnce() async throws {
        try await withRedis { server, fixture in
            let outcomes = Record<RegistryError?>()
            server.signal(SIGSTOP)
            defer { server.signal(SIGCONT) }
            fixture.loop.execute { [registry = fixture.registry] in
                for _ in 0..<100 {
                    registry.clusterID {
                        if case .failure(let error) = $0 { outcomes.append(error) } else { outcomes.append(nil) }
                    }
                }
                registry.stop()
                registry.stop()
                #expect(outcomes.values.isEmpty)
                registry.clusterID { if case .failure(let error) = $0 { outcomes.append(error) } }
            }
            let values = try await outcomes.wait(count: 101)
            #expect(values.allSatisfy { $0 == .stopped })
            #expect(await fixture.run { $0.isConnected } == false)
            #expect(fixture.events.values.filter(\.isDisconnection) == [])
        }
    }

    @Test func aRegistryThatNobodyHoldsDoesNotHoldTheShutdownUp() async throws {
        let server = try RedisServer()
        defer { server.end() }
        try await server.start()
        let loop = try EventLoop(name: "test")
        loop.start()
        let url = try RedisURL("redis://127.0.0.1:\(server.port)")
        let events = Record<RegistryEvent>()
        loop.execute { RedisRegistry(on: loop, url: url, cluster: "test").start { events.append($0) } }
        try await events.wait { $0.contains { $0.isConnection } }
        await loop.shutdown()
    }

    @Test func callsAreRefusedBeforeTheStart() async throws {
        try await withRegistry(url: "redis://127.0.0.1:1", start: false) { fixture in
            await #expect(throws: RegistryError.self) { _ = try await fixture.call { $0.clusterID($1) } }
        }
    }

    /// Callers that call again as soon as they are answered.
    ///
    /// `@unchecked`: `isEnding` and `waiting` are only touched on the loop.
    private final class Load: @unchecked Sendable {
        let outcomes = Record<Int>()
        let responded = Atomic<Int>(0)
        let failed = Atomic<Int>(0)
        private let fixture: Fixture
        private let ended = Record<Int>()
        private var isEnding = false
        private var waiting = 0

        init(_ fixture: Fixture) { self.fixture = fixture }

        func begin(callers: Int) { for number in 0..<callers { call(UInt64(number)) } }

        private func call(_ number: UInt64) {
            waiting += 1
            let result = StoredResult(
                id: TaskID(high: 9, low: number), token: token(1, 1, 1), document: Array("{}".utf8), ttl: .seconds(60))
            let once = Atomic<Int>(0)
            fixture.registry.writeResult(result) { [self] result in
                #expect(once.add(1, ordering: .relaxed).newValue == 1)
                waiting -= 1
                switch result {
                case .success:
                    responded.add(1, ordering: .relaxed)
                    outcomes.append(1)
                    if !isEnding { call(number) }
                case .failure:
                    failed.add(1, ordering: .relaxed)
                    outcomes.append(0)
                    if !isEnding { _ = fixture.loop.schedule(after: .milliseconds(5)) { [self] in call(number) } }
                }
                if isEnding, waiting == 0 { ended.append(0) }
            }
        }

        /// Lets every call come to its end.
        func end() async throws {
            let isIdle = await fixture.run { [self] _ in
                isEnding = true
                return waiting == 0
            }
            if !isIdle { try await ended.wait(count: 1) }
        }
    }
}
