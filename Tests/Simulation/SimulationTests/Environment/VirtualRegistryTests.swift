import ApusMutator
import ApusPrimitives
import ApusRegistry
import Testing

@testable import ApusSimulator

private final class RegistryFixture: @unchecked Sendable {
    let timeline: Timeline
    let redis: VirtualRedis
    var processes: [VirtualProcess] = []
    var registries: [VirtualRegistry] = []
    let events = EventRecorder()

    init(_ count: Int, seed: UInt64 = 1) {
        timeline = Timeline(seed: seed, trace: .hash, yieldChance: 0.1)
        redis = VirtualRedis(timeline: timeline, seed: seed)
        for index in 0..<count {
            let clock = VirtualClock(timeline: timeline, maxDrift: 0.01, seed: seed &+ UInt64(index))
            let process = VirtualProcess(timeline: timeline, clock: clock, index: index, seed: seed &+ UInt64(index))
            let registry = VirtualRegistry(redis, on: index, process: process, seed: seed &+ UInt64(index))
            processes.append(process)
            registries.append(registry)
            let events = events
            process.execute {
                registry.start { event in
                    switch event {
                    case .connected(let isFresh): events.add("\(index) connected\(isFresh ? ", fresh" : "")")
                    case .emptied, .shardDisconnected: events.add("\(index) emptied")
                    case .disconnected(let error): events.add("\(index) \(Self.caseName(error))")
                    }
                }
            }
        }
    }

    static func caseName(_ error: RegistryError) -> String {
        switch error {
        case .unavailable: "unavailable"
        case .overloaded: "overloaded"
        case .timedOut: "timedOut"
        case .disconnected: "disconnected"
        case .refused: "refused"
        case .malformed: "malformed"
        case .unsupported: "unsupported"
        case .stopped: "stopped"
        }
    }

    func withRegistry(_ index: Int, _ body: @escaping @Sendable (VirtualRegistry) -> Void) {
        let registry = registries[index]
        processes[index].execute { body(registry) }
        run(.milliseconds(10))
    }

    func run(_ duration: Duration) { _ = timeline.run(until: timeline.now + duration) { false } }

    func name(_ text: String) -> NodeName { NodeName(text) ?? { preconditionFailure("invalid name") }() }

    func member(_ text: String, generation: UInt64 = 1, cluster: ClusterID? = nil) -> RegisteredMember {
        let address = Address(host: "10.0.0.1", port: 1)
        return RegisteredMember(
            cluster: cluster, name: name(text), generation: Generation(generation), gossip: address, peer: address,
            http: address)
    }

    /// Records the value or the error of a registry call.
    func record<Value>(_ result: Result<Value, RegistryError>) {
        switch result {
        case .success(let value): events.add("\(value)")
        case .failure(let error): events.add(Self.caseName(error))
        }
    }
}

@Suite(.secondTier) struct VirtualRegistryTests {
    @Test func onlyTheFirstClientFindsAFreshStore() {
        let fixture = RegistryFixture(3)
        fixture.run(.seconds(1))
        #expect(fixture.events.all.filter { $0.hasSuffix("fresh") }.count == 1)
        #expect(fixture.events.all.count == 3)
    }

    @Test func registrationExpiresAndOnlyItsGenerationCanRemoveIt() {
        let fixture = RegistryFixture(2)
        fixture.run(.seconds(1))
        fixture.events.all = []
        let (old, new) = (fixture.member("a"), fixture.member("a", generation: 2))
        fixture.withRegistry(0) { $0.register(old, ttl: .seconds(3)) { _ in } }
        fixture.withRegistry(1) { $0.register(new, ttl: .seconds(3)) { _ in } }
        fixture.withRegistry(0) { $0.unregister(NodeID(name: old.name, generation: old.generation)) { _ in } }
        fixture.withRegistry(0) { $0.listMembers { fixture.record($0.map { $0.members.map(\.generation.rawValue) }) } }
        fixture.run(.seconds(3))
        fixture.withRegistry(0) { $0.listMembers { fixture.record($0.map(\.members.count)) } }
        #expect(fixture.events.all == ["[2]", "0"])
    }

    @Test func bootstrapClaimIsExclusiveAndConfirmedClusterIsPermanent() throws {
        let fixture = RegistryFixture(2)
        fixture.run(.seconds(1))
        fixture.events.all = []
        let (one, two) = (ClusterID(high: 1, low: 1), ClusterID(high: 2, low: 2))
        let (a, b) = (try #require(NodeName("a")), try #require(NodeName("b")))
        fixture.withRegistry(0) { $0.claimBootstrap(by: a) { fixture.record($0.map { $0 == .held(by: a) }) } }
        fixture.withRegistry(1) { $0.claimBootstrap(by: b) { fixture.record($0.map { $0 == .held(by: a) }) } }
        fixture.run(.seconds(60))
        fixture.withRegistry(1) { $0.claimBootstrap(by: b) { fixture.record($0.map { $0 == .held(by: a) }) } }
        fixture.withRegistry(1) { $0.confirmClusterID(two) { fixture.record($0.map { $0 == two }) } }
        fixture.withRegistry(0) { $0.claimBootstrap(by: b) { fixture.record($0.map { $0 == .clusterExists(two) }) } }
        fixture.withRegistry(0) { $0.fetchClusterID { fixture.record($0.map { $0 == two }) } }
        // Once a cluster is confirmed, registrations of other clusters are omitted.
        let (ours, foreign) = (fixture.member("a", cluster: two), fixture.member("b", cluster: one))
        fixture.withRegistry(0) { $0.register(ours, ttl: .seconds(9)) { _ in } }
        fixture.withRegistry(0) { $0.register(foreign, ttl: .seconds(9)) { _ in } }
        fixture.withRegistry(1) { $0.listMembers { fixture.record($0.map { "\($0.members.count) \($0.foreign)" }) } }
        #expect(fixture.events.all == [String](repeating: "true", count: 6) + ["1 1"])
    }

    @Test func firstClaimOnAViewWins() {
        let fixture = RegistryFixture(2)
        fixture.run(.seconds(1))
        fixture.events.all = []
        let (a, b) = (fixture.name("a"), fixture.name("b"))
        fixture.withRegistry(0) { $0.claimTiebreak(viewNumber: 7, by: a, ttl: .seconds(60)) { fixture.record($0) } }
        fixture.withRegistry(1) { $0.claimTiebreak(viewNumber: 7, by: b, ttl: .seconds(60)) { fixture.record($0) } }
        fixture.withRegistry(1) { $0.claimTiebreak(viewNumber: 8, by: b, ttl: .seconds(60)) { fixture.record($0) } }
        fixture.run(.seconds(60))
        fixture.withRegistry(1) { $0.claimTiebreak(viewNumber: 7, by: b, ttl: .seconds(60)) { fixture.record($0) } }
        #expect(fixture.events.all == ["a", "a", "b", "b"])
    }

    @Test func resultWithTheHighestTokenWins() {
        let fixture = RegistryFixture(1)
        fixture.run(.seconds(1))
        fixture.events.all = []
        let id = TaskID(high: 1, low: 1)
        for attempt in [2, 2, 1, 3] as [UInt32] {
            let result = StoredResult(
                id: id, token: FencingToken(run: 0, term: .first, attempt: attempt), document: [UInt8(attempt)],
                ttl: .seconds(5))
            fixture.withRegistry(0) { $0.writeResult(result) { fixture.record($0) } }
        }
        fixture.withRegistry(0) { $0.readResult(id) { fixture.record($0.map { $0 ?? [] }) } }
        fixture.run(.seconds(6))
        fixture.withRegistry(0) { $0.readResult(id) { fixture.record($0.map { $0 ?? [] }) } }
        #expect(fixture.events.all == ["written", "present", "superseded", "written", "[3]", "[]"])
    }

    @Test func redisRestartIsDetected() {
        for isEmpty in [false, true] {
            let fixture = RegistryFixture(1)
            fixture.run(.seconds(1))
            let id = ClusterID(high: 1, low: 1)
            fixture.withRegistry(0) { $0.confirmClusterID(id) { _ in } }
            fixture.events.all = []
            fixture.redis.stop()
            fixture.withRegistry(0) { $0.fetchClusterID { fixture.record($0.map { $0 == id }) } }
            fixture.run(.seconds(1))
            #expect(fixture.events.all.prefix(2) == ["disconnected", "0 disconnected"])
            #expect(fixture.events.all.dropFirst(2).allSatisfy { $0 == "0 unavailable" })
            fixture.withRegistry(0) { $0.fetchClusterID { fixture.record($0) } }
            #expect(fixture.events.all.last == "unavailable")
            fixture.redis.start(empty: isEmpty)
            fixture.run(.seconds(6))
            #expect(fixture.events.all.last == "0 connected, fresh")
            fixture.withRegistry(0) { $0.fetchClusterID { fixture.record($0.map { $0 == id }) } }
            #expect(fixture.events.all.last == (isEmpty ? "false" : "true"))
        }
    }

    @Test func allClientsDetectAFlushWithinAboutASecond() {
        let fixture = RegistryFixture(2)
        fixture.run(.milliseconds(1300))
        fixture.events.all = []
        fixture.redis.flushAll()
        fixture.run(.milliseconds(1100))
        #expect(Set(fixture.events.all) == ["0 emptied", "1 emptied"])
        #expect(fixture.events.all.count == 2)
    }

    @Test func slowRedisTimesOutAndIsRetried() {
        let fixture = RegistryFixture(1)
        fixture.run(.seconds(1))
        fixture.events.all = []
        fixture.redis.latency = .seconds(5)
        fixture.withRegistry(0) { $0.fetchClusterID { fixture.record($0) } }
        fixture.run(.milliseconds(1900))
        #expect(fixture.events.all == [])
        fixture.run(.milliseconds(200))
        #expect(fixture.events.all == ["timedOut", "0 timedOut"])
        fixture.run(.seconds(3))
        fixture.redis.latency = .microseconds(100)
        fixture.run(.seconds(10))
        #expect(fixture.events.all.last == "0 connected")
    }

    @Test func partitionedClientTimesOutAndReconnects() {
        let fixture = RegistryFixture(2)
        fixture.run(.milliseconds(1200))
        fixture.events.all = []
        fixture.redis.setReachable(false, from: 0)
        fixture.run(.seconds(4))
        #expect(fixture.events.all.first == "0 timedOut")
        #expect(fixture.events.all.allSatisfy { $0.hasPrefix("0 ") })
        fixture.redis.setReachable(true, from: 0)
        fixture.run(.seconds(10))
        #expect(fixture.events.all.last == "0 connected")
    }

    @Test func stoppedRegistryFailsCallsAndEmitsNoEvents() {
        let fixture = RegistryFixture(1)
        fixture.run(.seconds(1))
        fixture.events.all = []
        fixture.withRegistry(0) { registry in
            registry.fetchClusterID { fixture.record($0) }
            registry.stop()
            registry.fetchClusterID { fixture.record($0) }
        }
        fixture.redis.stop()
        fixture.run(.seconds(5))
        #expect(fixture.events.all == ["stopped", "stopped"])
    }
}
