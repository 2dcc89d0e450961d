import ApusEventLoop
import ApusPrimitives
import ApusValueCollector
import Testing

@testable import ApusRegistry

@Suite(.needsRedis) struct RedisRegistryTests {
    let ours = ClusterID(high: 1, low: 2)
    let theirs = ClusterID(high: 3, low: 4)

    @Test func membersAreListedOnceRegistered() async throws {
        try await withRedis { server, fixture in
            let empty = try await fixture.call { $0.listMembers($1) }
            #expect(empty == MemberListing(members: []))
            for name in ["b", "a"] {
                let entry = try makeMember(name)
                try await fixture.call { $0.register(entry, ttl: .seconds(10), $1) }
            }
            let listing = try await fixture.call { $0.listMembers($1) }
            #expect(try listing == MemberListing(members: [makeMember("a"), makeMember("b")]))
            let shown = try server.cli("get", "apus:test:member:a")
            #expect(
                shown
                    == #"{"cluster":null,"generation":1,"gossip":"127.0.0.1:1","http":"127.0.0.1:3","name":"a","peer":"[::1]:2"}"#
            )
            let ttl = try #require(Int(try server.cli("pttl", "apus:test:member:a")))
            #expect((1...10_000).contains(ttl))
        }
    }

    /// Managed Redis often runs in cluster mode, where all keys of a command must be in one slot, and each slot is on
    /// one shard.
    @Test func clusterModeWorksThroughAnyShard() async throws {
        let shards = try [0, 1].map { _ in try RedisServer(arguments: ["--cluster-enabled", "yes"]) }
        defer { for shard in shards { shard.stop() } }
        for (shard, slots) in zip(shards, [("0", "8191"), ("8192", "16383")]) {
            try await shard.start()
            try shard.cli("cluster", "addslotsrange", slots.0, slots.1)
        }
        try shards[0].cli("cluster", "meet", "127.0.0.1", "\(shards[1].port)", "\(shards[1].busPort)")
        for shard in shards {
            while try !shard.cli("cluster", "info").contains("cluster_state:ok") { await Task.yield() }
        }
        for shard in shards {
            try await withRegistry(url: "redis://127.0.0.1:\(shard.port)") { fixture in
                try await fixture.waitForConnection()
                for name in ["a", "b"] {
                    let entry = try makeMember(name)
                    try await fixture.call { $0.register(entry, ttl: .seconds(10), $1) }
                }
                let listing = try await fixture.call { $0.listMembers($1) }
                #expect(try listing == MemberListing(members: [makeMember("a"), makeMember("b")]))
                let result = StoredResult(
                    id: TaskID(high: 1, low: UInt64(shard.port)), token: token(1, 1, 1), document: Array("{}".utf8),
                    ttl: .seconds(10))
                #expect(try await fixture.call { $0.writeResult(result, $1) } == .written)
            }
        }
        #expect(try shards.contains { try $0.cli("get", "apus:{test}:member:a").contains("127.0.0.1:1") })
    }

    @Test(arguments: [10, 900], [false, true])
    func keepingAResultOnlyPostponesItsExpiry(ttl: Int, isOldFormat: Bool) async throws {
        try await withRedis { server, fixture in
            let (id, unknown) = (TaskID(high: 1, low: 1), TaskID(high: 1, low: 2))
            let result = StoredResult(
                id: id, token: token(1, 1, 1), document: Array("{}".utf8), ttl: .seconds(ttl),
                isForPreviousRelease: isOldFormat)
            _ = try await fixture.call { $0.writeResult(result, $1) }
            for id in [id, unknown] { try await fixture.call { $0.keepResult(id, forAtLeast: .seconds(300), $1) } }
            for key in isOldFormat ? ["result", "token"] : ["result"] {
                let remaining = try #require(Int(try server.cli("ttl", "apus:test:\(key):\(id)")))
                #expect(remaining > max(ttl, 300) - 200)
                #expect(try server.cli("exists", "apus:test:\(key):\(unknown)") == "0")
            }
        }
    }

    @Test func rejectedWriteReportsRedisError() async throws {
        try await withRedis { server, fixture in
            try server.cli("config", "set", "maxmemory", "1")
            let entry = try makeMember("a")
            let error = await #expect(throws: RegistryError.self) {
                try await fixture.call { $0.register(entry, ttl: .seconds(10), $1) }
            }
            guard case .refused(let text) = error else { return failUnexpected(error as Any) }
            #expect(text.contains("OOM command not allowed when used memory > 'maxmemory'"))
        }
    }

    @Test func registrationExpiresAfterTTL() async throws {
        try await withRedis { server, fixture in
            let entry = try makeMember("a")
            try await fixture.call { $0.register(entry, ttl: .milliseconds(50), $1) }
            while try await fixture.call({ $0.listMembers($1) }).members != [] {}
        }
    }

    @Test func unregisterRemovesOnlyOwnGeneration() async throws {
        try await withRedis { server, fixture in
            let entry = try makeMember("a", generation: 1)
            let id = NodeID(name: entry.name, generation: entry.generation)
            try await fixture.call { $0.register(entry, ttl: .seconds(10), $1) }
            // Another process registers a later generation under the same name.
            let later = try MemberEntry.encode(try makeMember("a", generation: 2))
            try server.cli("set", "apus:test:member:a", String(decoding: later, as: UTF8.self))
            try await fixture.call { $0.unregister(id, $1) }
            #expect(try server.cli("exists", "apus:test:member:a") == "1")
            try await fixture.call { $0.register(entry, ttl: .seconds(10), $1) }
            try await fixture.call { $0.unregister(id, $1) }
            #expect(try server.cli("exists", "apus:test:member:a") == "0")
        }
    }

    @Test func foreignAndMalformedEntriesAreCounted() async throws {
        try await withRedis { server, fixture in
            let own = ours
            for (name, cluster) in [("a", ours), ("b", theirs)] {
                let entry = try makeMember(name, cluster: cluster)
                try await fixture.call { $0.register(entry, ttl: .seconds(10), $1) }
            }
            let fresh = try makeMember("c")
            try await fixture.call { $0.register(fresh, ttl: .seconds(10), $1) }
            let garbage = [
                "", "null", "{}", "[1]", "\u{1}\u{2}", #"{"cluster":null,"name":"g0"}"#,
                String(repeating: "[", count: 3000),
                String(repeating: "x", count: 10_000),
                #"{"cluster":"zz","generation":1,"gossip":"h:1","http":"h:1","name":"g8","peer":"h:1"}"#,
                #"{"cluster":null,"generation":-1,"gossip":"h:1","http":"h:1","name":"g9","peer":"h:1"}"#,
                #"{"cluster":null,"generation":1,"gossip":"h:99999","http":"h:1","name":"g10","peer":"h:1"}"#,
                #"{"cluster":null,"generation":1,"gossip":"h:1","http":"h:1","name":"other","peer":"h:1"}"#,
            ]
            for (number, text) in garbage.enumerated() {
                try server.cli("set", "apus:test:member:g\(number)", text)
                try server.cli("sadd", "apus:test:members", "g\(number)")
            }
            try server.cli("sadd", "apus:test:members", "NOT A NAME")
            // A key of the wrong type reads as missing, like an expired entry.
            try server.cli("lpush", "apus:test:member:list", "x")
            try server.cli("sadd", "apus:test:members", "list")
            // An entry that the members set does not list is never read.
            try server.cli("set", "apus:test:member:unnamed", "x")
            let before = try await fixture.call { $0.listMembers($1) }
            #expect(before.members.map(\.name.rawValue) == ["a", "b", "c"])
            _ = try await fixture.call { $0.confirmClusterID(own, $1) }
            let listing = try await fixture.call { $0.listMembers($1) }
            #expect(listing.members.map(\.name.rawValue) == ["a", "c"])
            #expect(listing.foreign == 1 && listing.malformed == garbage.count + 1)
        }
    }

    @Test func listingReadsEveryPage() async throws {
        try await withRedis { server, fixture in
            for number in 0..<600 {
                let entry = try makeMember("n\(number)")
                fixture.loop.execute { [registry = fixture.registry] in
                    registry.register(entry, ttl: .seconds(60)) { _ in }
                }
            }
            let listing = try await fixture.call { $0.listMembers($1) }
            #expect(listing.members.count == 600)
            #expect(listing.members == listing.members.sorted { $0.name < $1.name })
        }
    }

    @Test func concurrentBootstrapClaimsAgreeOnOneNode() async throws {
        let server = try RedisServer()
        defer { server.stop() }
        try await server.start()
        let results = ValueCollector<BootstrapClaim>()
        try await withThrowingTaskGroup(of: Void.self) { group in
            for number in 0..<8 {
                group.addTask { [port = server.port] in
                    try await withRegistry(url: "redis://127.0.0.1:\(port)") { fixture in
                        try await fixture.waitForConnection()
                        let name = try #require(NodeName("n\(number)"))
                        results.append(try await fixture.call { $0.claimBootstrap(by: name, $1) })
                    }
                }
            }
            try await group.waitForAll()
        }
        #expect(results.values.count == 8 && Set(results.values).count == 1)
    }

    @Test func confirmedClusterIDIsPermanent() async throws {
        try await withRedis { server, fixture in
            let (ours, theirs) = (ours, theirs)
            let none = try await fixture.call { $0.fetchClusterID($1) }
            #expect(none == nil)
            let (a, b) = (try #require(NodeName("a")), try #require(NodeName("b")))
            let founder = try await fixture.call { $0.claimBootstrap(by: a, $1) }
            #expect(try server.cli("ttl", "apus:test:founder") == "-1")
            let confirmed = try await fixture.call { $0.confirmClusterID(ours, $1) }
            let known = try await fixture.call { $0.fetchClusterID($1) }
            #expect(founder == .held(by: a) && confirmed == ours && known == ours)
            #expect(try server.cli("exists", "apus:test:founder") == "0")
            let late = try await fixture.call { $0.claimBootstrap(by: b, $1) }
            let stray = try await fixture.call { $0.confirmClusterID(theirs, $1) }
            #expect(late == .clusterExists(ours) && stray == ours)
            #expect(try server.cli("get", "apus:test:uuid") == ours.description)
            #expect(try server.cli("ttl", "apus:test:uuid") == "-1")
        }
    }

    @Test func bootstrapClaimStaysIfTheClusterIDCannotBeStored() async throws {
        try await withRedis { server, fixture in
            let name = try #require(NodeName("a"))
            _ = try await fixture.call { $0.claimBootstrap(by: name, $1) }
            try server.cli("config", "set", "maxmemory", "1")
            await #expect(throws: RegistryError.self) { _ = try await fixture.call { $0.confirmClusterID(ours, $1) } }
            #expect(try server.cli("get", "apus:test:founder") == "a")
        }
    }

    @Test func firstViewClaimWins() async throws {
        try await withRedis { server, fixture in
            let (a, b) = (try #require(NodeName("a")), try #require(NodeName("b")))
            let first = try await fixture.call { $0.claimTiebreak(viewNumber: 7, by: a, ttl: .seconds(30), $1) }
            let second = try await fixture.call { $0.claimTiebreak(viewNumber: 7, by: b, ttl: .seconds(30), $1) }
            let next = try await fixture.call { $0.claimTiebreak(viewNumber: 8, by: b, ttl: .seconds(30), $1) }
            #expect(first == a && second == a && next == b)
        }
    }

    /// The writes use the given formats in turn, because nodes change formats at different times.
    @Test(arguments: [[false], [true], [false, true], [true, false], [true, true, false]])
    func resultWithHighestTokenWins(areOldFormats: [Bool]) async throws {
        try await withRedis { server, fixture in
            let id = TaskID(high: 5, low: 6)
            func write(_ token: FencingToken, _ text: String) async throws -> WriteOutcome {
                let result = StoredResult(
                    id: id, token: token, document: Array(text.utf8), ttl: .seconds(60),
                    isForPreviousRelease: areOldFormats[Int(text.utf8.first ?? 0) % areOldFormats.count])
                return try await fixture.call { $0.writeResult(result, $1) }
            }
            let none = try await fixture.call { $0.readResult(id, $1) }
            #expect(none == nil)
            // The steps include terms beyond 53 bits, and token parts with different numbers of digits.
            let steps: [(FencingToken, String, WriteOutcome, String)] = [
                (token(1, 9, 9), "a", .written, "a"),
                (token(1, 9, 9), "b", .present, "a"),
                (token(1, 10, 1), "c", .written, "c"),
                (token(1, 9, 10), "d", .superseded, "c"),
                (token(1, (1 << 62) + 1, 1), "e", .written, "e"),
                (token(1, 1 << 62, 2), "f", .superseded, "e"),
                (token(1, .max, .max), "g", .written, "g"),
                (token(.max, 1, 1), "h", .written, "h"),
            ]
            for (token, text, outcome, present) in steps {
                #expect(try await write(token, text) == outcome)
                let read = try await fixture.call { $0.readResult(id, $1) }
                #expect(read == Array(present.utf8))
            }
            let isOld = areOldFormats[Int(UInt8(ascii: "h")) % areOldFormats.count]
            #expect(try server.cli("get", "apus:test:result:\(id)") == (isOld ? "h" : "4294967295.1.1 h"))
            if areOldFormats == [false] { #expect(try server.cli("exists", "apus:test:token:\(id)") == "0") }
            for key in isOld ? ["result", "token"] : ["result"] {
                let ttl = try #require(Int(try server.cli("pttl", "apus:test:\(key):\(id)")))
                #expect((1...60_000).contains(ttl))
            }
            // A result that Redis has evicted is written again.
            try server.cli("del", "apus:test:result:\(id)")
            #expect(try await write(token(1, 1, 1), "i") == .written)
        }
    }

    @Test func flushedScriptIsReloaded() async throws {
        try await withRedis { server, fixture in
            try server.cli("script", "flush")
            let result = StoredResult(
                id: TaskID(high: 1, low: 1), token: token(1, 1, 1), document: [1], ttl: .seconds(5))
            // Only a repeated write runs a script.
            for outcome in [WriteOutcome.written, .present] {
                #expect(try await fixture.call { $0.writeResult(result, $1) } == outcome)
            }
        }
    }

    @Test func binaryDocumentsRoundTripUpToLimit() async throws {
        try await withRedis { server, fixture in
            for size in [0, 1, 16_384, 1 << 20, Limits.registryDocumentBytes] {
                var document = Array(UInt8.min ... .max)
                while document.count < size { document += document }
                document.removeLast(document.count - size)
                let id = TaskID(high: 1, low: UInt64(size))
                let result = StoredResult(id: id, token: token(1, 1, 1), document: document, ttl: .seconds(60))
                let outcome = try await fixture.call { $0.writeResult(result, $1) }
                let read = try await fixture.call { $0.readResult(id, $1) }
                #expect(outcome == .written && read == document)
            }
            let over = StoredResult(
                id: TaskID(high: 1, low: 1), token: token(1, 1, 1),
                document: [UInt8](repeating: 0, count: Limits.registryDocumentBytes + 1), ttl: .seconds(60))
            await #expect(throws: RegistryError.self) { _ = try await fixture.call { $0.writeResult(over, $1) } }
        }
    }

    @Test func responsesArriveInCallOrder() async throws {
        try await withRedis { server, fixture in
            let order = ValueCollector<Int>()
            fixture.loop.execute { [registry = fixture.registry] in
                for number in 0..<2000 {
                    let result = StoredResult(
                        id: TaskID(high: 0, low: UInt64(number)), token: token(1, 1, 1),
                        document: [UInt8(number & 0xFF)],
                        ttl: .seconds(60))
                    registry.writeResult(result) { outcome in
                        if case .success(.written) = outcome { order.append(number) }
                    }
                }
            }
            let values = try await order.wait(count: 2000)
            #expect(values == Array(0..<2000))
        }
    }

    @Test func callsOverLimitFailImmediately() async throws {
        try await withRedis { server, fixture in
            let outcomes = ValueCollector<Bool>()
            fixture.loop.execute { [registry = fixture.registry] in
                for _ in 0..<Limits.registryCommands + 100 {
                    registry.readResult(TaskID(high: 0, low: 0)) { result in
                        if case .failure(.overloaded) = result { outcomes.append(false) } else { outcomes.append(true) }
                    }
                }
            }
            let values = try await outcomes.wait(count: Limits.registryCommands + 100)
            #expect((100...110).contains(values.filter { !$0 }.count))
            let large = ValueCollector<Bool>()
            fixture.loop.execute { [registry = fixture.registry] in
                let document = [UInt8](repeating: 0, count: Limits.registryDocumentBytes)
                for number in 0..<12 {
                    let id = TaskID(high: 1, low: UInt64(number))
                    let result = StoredResult(id: id, token: token(1, 1, 1), document: document, ttl: .seconds(60))
                    registry.writeResult(result) { result in
                        if case .failure(.overloaded) = result { large.append(false) } else { large.append(true) }
                    }
                }
            }
            let results = try await large.wait(count: 12)
            #expect(results.filter { $0 }.count == (Limits.registryBytes - 1) / Limits.registryDocumentBytes)
        }
    }

    /// Unexpected values under the registry's keys make calls fail, but leave the connection open.
    @Test func valuesOfWrongTypeCauseErrors() async throws {
        try await withRedis { server, fixture in
            let id = TaskID(high: 1, low: 1)
            let (ours, a) = (ours, try #require(NodeName("a")))
            try server.cli("lpush", "apus:test:result:\(id)", "x")
            try server.cli("lpush", "apus:test:token:\(id)", "x")
            try server.cli("set", "apus:test:founder", "no id")
            try server.cli("set", "apus:test:view:1", "NO NAME")
            await #expect(throws: RegistryError.self) { _ = try await fixture.call { $0.readResult(id, $1) } }
            await #expect(throws: RegistryError.self) {
                let result = StoredResult(id: id, token: token(1, 1, 1), document: [1], ttl: .seconds(5))
                _ = try await fixture.call { $0.writeResult(result, $1) }
            }
            await #expect(throws: RegistryError.self) {
                _ = try await fixture.call { $0.claimBootstrap(by: a, $1) }
            }
            await #expect(throws: RegistryError.self) {
                _ = try await fixture.call { $0.claimTiebreak(viewNumber: 1, by: a, ttl: .seconds(1), $1) }
            }
            for (command, value) in [("set", "no id"), ("lpush", "x")] {
                try server.cli("del", "apus:test:uuid")
                try server.cli(command, "apus:test:uuid", value)
                await #expect(throws: RegistryError.self) { _ = try await fixture.call { $0.fetchClusterID($1) } }
                await #expect(throws: RegistryError.self) {
                    _ = try await fixture.call { $0.confirmClusterID(ours, $1) }
                }
            }
            #expect(await fixture.run { $0.isConnected })
            #expect(fixture.events.values.filter(\.isDisconnection) == [])
        }
    }

    @Test func staticRegistryErrorSuggestsRedisOption() async throws {
        let loop = try EventLoop(name: "test")
        loop.start()
        let results = ValueCollector<String>()
        loop.execute {
            let registry = StaticRegistry(scheduler: loop)
            registry.listMembers { if case .failure(let error) = $0 { results.append(error.description) } }
            #expect(results.values == [])
        }
        let messages = try await results.wait(count: 1)
        #expect(messages[0].contains("--redis"))
        await loop.shutdown()
    }
}
