import ApusPrimitives
import Testing

@testable import ApusRegistry

/// Tests the registry against real Redis Cluster and Valkey servers.
@Suite(.needsRedis, .timeLimit(.minutes(1))) struct RedisClusterTests {
    /// Runs `body` with a cluster whose first server owns all slots, or half of them if the second is to have the rest.
    private func withCluster(
        of count: Int, hasTwoShards: Bool = false, program: String = RedisServer.redis, arguments: [String] = [],
        _ body: ([RedisServer]) async throws -> Void
    ) async throws {
        let common = ["--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0"]
        let servers = try (0..<count).map { _ in try RedisServer(program: program, arguments: common + arguments) }
        defer { for server in servers { server.stop() } }
        for server in servers { try await server.start() }
        try servers[0].cli("cluster", "addslotsrange", "0", hasTwoShards ? "8191" : "16383")
        if hasTwoShards { try servers[1].cli("cluster", "addslotsrange", "8192", "16383") }
        for server in servers.dropFirst() {
            try server.cli("cluster", "meet", "127.0.0.1", "\(servers[0].port)", "\(servers[0].busPort)")
        }
        for server in servers { try await waitUntil { try server.cli("cluster", "info").contains("cluster_state:ok") } }
        try await body(servers)
    }

    /// Polls until `condition` holds. The suite's time limit serves as the timeout.
    private func waitUntil(_ condition: () async throws -> Bool) async throws {
        while try await !condition() { try await Task.sleep(for: .milliseconds(20)) }
    }

    private func writeResult(_ number: UInt64, to fixture: RegistryFixture, isOldFormat: Bool = false) async throws
        -> WriteOutcome
    {
        let result = StoredResult(
            id: TaskID(high: 1, low: number), token: token(1, 1, 1), document: Array("{}".utf8), ttl: .seconds(60),
            isForPreviousRelease: isOldFormat)
        return try await fixture.call { $0.writeResult(result, $1) }
    }

    private func expectResultsAreStored(through server: RedisServer, login: String = "") async throws {
        try await withRegistry(url: "redis://\(login)127.0.0.1:\(server.port)") { fixture in
            let first = try await fixture.events.wait(count: 1)[0]
            try #require(first.isConnection, "\(first)")
            #expect(try await writeResult(UInt64(server.port), to: fixture) == .written)
        }
    }

    @Test(.enabled(if: RedisServer.valkey != nil, "needs valkey-server, which --thorough installs"))
    func valkeyInClusterModeStoresResults() async throws {
        try await withCluster(of: 2, program: try #require(RedisServer.valkey)) { servers in
            for server in servers { try await expectResultsAreStored(through: server) }
        }
    }

    @Test func clusterModeIsDetectedWithoutINFO() async throws {
        try await withCluster(of: 2) { servers in
            for (user, keys) in [("wide", "~*"), ("narrow", "~apus:{test}:*")] {
                for server in servers {
                    try server.cli("acl", "setuser", user, "on", ">p", keys, "+@all", "-info", "-cluster")
                }
                try servers[0].cli("flushall")
                for server in servers { try await expectResultsAreStored(through: server, login: "\(user):p@") }
            }
        }
    }

    /// The commands are those of the ACL in SecurityReference.md.
    @Test func resultsAreSpreadOverTheShardsIfTheACLAllowsIt() async throws {
        let commands = "-@all +get +set +mget +del +exists +pttl +pexpire +sadd +srem +smembers +eval +evalsha"
        try await withCluster(of: 2, hasTwoShards: true) { servers in
            for (user, keys, shardCount) in [
                ("narrow", "~apus:{test}:*", 1), ("wide", "~apus:{test}:* ~apus:test:*", 2),
            ] {
                let rules = "on >p \(keys) \(commands)".split(separator: " ").map(String.init)
                for server in servers {
                    for rule in rules { try server.cli("acl", "setuser", user, rule) }
                    try server.cli("flushall")
                }
                try await withRegistry(url: "redis://\(user):p@127.0.0.1:\(servers[0].port)") { fixture in
                    try await fixture.waitForConnection()
                    for number in 0..<8 as Range<UInt64> {
                        for outcome in [WriteOutcome.written, .present] {
                            #expect(try await writeResult(number, to: fixture, isOldFormat: number == 0) == outcome)
                        }
                        let id = TaskID(high: 1, low: number)
                        try await fixture.call { $0.keepResult(id, forAtLeast: .seconds(900), $1) }
                        #expect(try await fixture.call { $0.readResult(id, $1) } == Array("{}".utf8))
                    }
                }
                let stored = try servers.map { try $0.cli("keys", "*:result:*").split(separator: "\n") }
                #expect(stored.count { !$0.isEmpty } == shardCount && stored.joined().count == 8, "\(stored)")
                for (server, keys) in zip(servers, stored) {
                    for key in keys { #expect(Int(try server.cli("ttl", String(key))) ?? 0 > 60) }
                }
            }
        }
    }

    @Test func aLostShardIsReportedAndUsedAgainWhenItReturns() async throws {
        try await withCluster(of: 2, hasTwoShards: true) { servers in
            let taggedSlot = try #require(Int(try servers[0].cli("cluster", "keyslot", "{test}")))
            let other = servers[taggedSlot < 8192 ? 1 : 0]
            let number = try #require(
                (0..<100 as Range<UInt64>).first {
                    let slot = RedisSharding.hashSlot(
                        ofUntaggedKey: Array("apus:test:result:\(TaskID(high: 1, low: $0))".utf8))
                    return (slot < 8192) != (taggedSlot < 8192)
                })
            try await withRegistry(url: "redis://127.0.0.1:\(servers[0].port)") { fixture in
                try await fixture.waitForConnection()
                #expect(try await writeResult(number, to: fixture) == .written)
                other.crash()
                try await fixture.events.wait { $0.contains(.shardDisconnected) }
                let error = await #expect(throws: RegistryError.self) { try await writeResult(number, to: fixture) }
                guard case .refused? = error else { return failUnexpected(error as Any) }
                try await other.start()
                try await waitUntil { (try? await writeResult(number, to: fixture)) == .written }
            }
        }
    }

    /// The first value is the example of the Redis Cluster specification.
    @Test(arguments: [("123456789", 0x31C3), ("foo", 12_182), ("", 0)] as [(String, UInt16)])
    func hashSlotsAreThoseOfRedis(key: String, slot: UInt16) {
        #expect(RedisSharding.hashSlot(ofUntaggedKey: Array(key.utf8)) == slot)
    }

    @Test func redirectWithoutHostIsFollowed() async throws {
        try await withCluster(of: 2, arguments: ["--cluster-preferred-endpoint-type", "unknown-endpoint"]) { servers in
            try await expectResultsAreStored(through: servers[1])
        }
    }

    @Test(
        arguments: [
            ("MOVED 5718 10.0.0.7:6381", "10.0.0.7"), ("MOVED 5718 ::1:6381", "::1"), ("MOVED 5718 [::1]:6381", "::1"),
            ("MOVED 5718 :6381", "10.0.0.1"), ("MOVED 5718 redis-2.example:6381", "redis-2.example"),
            ("MOVED 5718 ?:6381", nil), ("MOVED 5718 host:0", nil), ("MOVED 5718 host", nil),
            ("ASK 5718 host:6381", nil),
        ] as [(String, String?)])
    func redirectsAreParsed(error: String, host: String?) {
        let address = RedisSharding.redirectAddress(inError: error, from: Address(host: "10.0.0.1", port: 6379))
        #expect(address == host.map { Address(host: $0, port: 6381) })
    }

    @Test func failoverOfConfiguredServerIsFollowed() async throws {
        try await withCluster(of: 2) { servers in
            let (primary, replica) = (servers[0], servers[1])
            try replica.cli("cluster", "replicate", try primary.cli("cluster", "myid"))
            // Redis lists a replica only after it has replicated something.
            try await waitUntil {
                try primary.cli("incr", "counter")
                return try primary.cli("cluster", "slots").split(separator: "\n").contains("\(replica.port)")
            }
            try await withRegistry(url: "redis://127.0.0.1:\(primary.port)") { fixture in
                try await fixture.waitForConnection()
                #expect(try await writeResult(1, to: fixture) == .written)
                primary.crash()
                try replica.cli("cluster", "failover", "takeover")
                try await fixture.waitForConnection(2)
                #expect(try await writeResult(2, to: fixture) == .written)
            }
        }
    }

    @Test func resultsAreStoredAgainAfterTheSlotHasMigrated() async throws {
        try await withCluster(of: 2) { servers in
            let (source, target) = (servers[0], servers[1])
            let slot = try source.cli("cluster", "keyslot", "{test}")
            let (sourceID, targetID) = (try source.cli("cluster", "myid"), try target.cli("cluster", "myid"))
            try await withRegistry(url: "redis://127.0.0.1:\(source.port)") { fixture in
                try await fixture.waitForConnection()
                try await waitUntil { try target.cli("cluster", "setslot", slot, "importing", sourceID) == "OK" }
                try await waitUntil { try source.cli("cluster", "setslot", slot, "migrating", targetID) == "OK" }
                await #expect(throws: RegistryError.self) { try await writeResult(1, to: fixture, isOldFormat: true) }
                try source.cli("migrate", "127.0.0.1", "\(target.port)", "apus:{test}:sentinel", "0", "5000")
                for server in [target, source] { try server.cli("cluster", "setslot", slot, "node", targetID) }
                try await fixture.waitForConnection(2)
                #expect(try await writeResult(1, to: fixture, isOldFormat: true) == .written)
            }
        }
    }

    @Test func sentinelIsRejectedWithExplanation() async throws {
        let server = try RedisServer(arguments: ["--sentinel"])
        defer { server.stop() }
        try await server.start()
        try await withRegistry(url: "redis://127.0.0.1:\(server.port)") { fixture in
            let events = try await fixture.events.wait(count: 1)
            guard case .disconnected(.refused(let text)) = events[0] else { return failUnexpected(events) }
            #expect(text.contains("Sentinel, which is not supported"))
        }
    }
}
