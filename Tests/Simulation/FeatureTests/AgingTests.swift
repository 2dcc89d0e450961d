import ApusMutator
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire
import Testing

@testable import ApusSimulator

/// Restarts, replacements and scaling leave a cluster that holds data as good as a new one.
@Suite(.secondTier) struct AgingTests {
    private func submitBatch(_ count: Int, in cluster: APICluster, at node: Int = 0, fields: (Int) -> String) throws {
        let tasks = (0..<count).map { #"{"task_type": "work", \#(fields($0))}"# }
        let response = try cluster.request("POST", "/api/tasks/batch", "[\(tasks.joined(separator: ","))]", at: node)
        try #require(response.status == 202, "\(response.text)")
    }

    private func storedKeyCount(in cluster: APICluster) -> Int {
        cluster.world.runningNodes.flatMap { $0.inspect(\.allCopies) ?? [] }.reduce(0) { $0 + $1.state.keys.count }
    }

    @Test func restartsAndReplacementsAddNoLedgersAndMoveNoKeys() throws {
        let cluster = try APICluster(nodes: 3)
        try cluster.wait(for: "settled shards") { try cluster.newestView.moves.isEmpty }
        let before = try cluster.newestView
        try cluster.age(rounds: 4)
        cluster.world.nodes[0].crash(.kill)
        cluster.world.run(for: .seconds(20))
        cluster.world.addNode(seeds: [1, 2]).start()
        try cluster.wait(for: "the new node") { try cluster.newestView.members.count == 3 }
        try cluster.waitUntilReplicated()
        let after = try cluster.newestView
        #expect(after.nextLedger == before.nextLedger && after.shards == before.shards && after.moves.isEmpty)
        #expect(try cluster.backlogs().owned.reduce(0, +) == 40)
    }

    /// A node that has just started does not know the earlier primaries, and would wait two seconds for them.
    @Test func aLedgerThatIsTakenBackAcceptsTasksAtOnce() throws {
        let cluster = try APICluster(nodes: 3)
        cluster.world.run(for: .seconds(3))
        try cluster.restartGracefully(1)
        let start = cluster.world.now
        try cluster.submit(at: 1)
        #expect(cluster.world.now - start < .milliseconds(200))
    }

    @Test func addedNodesGetIdempotencyKeysDespitePinnedShardsAndLeaveNoCopies() throws {
        let cluster = try APICluster(nodes: 3) {
            ($0.shardMoveDelay, $0.initialFeatureLevel, $0.rollbackPeriod) = (
                .seconds(5), Limits.baseFeatureLevel, .seconds(86_400)
            )
        }
        try submitBatch(1200, in: cluster) { #""delay": 86400, "unique": "o\#($0)""# }
        try submitBatch(400, in: cluster) { #""delay": 86400, "idempotency_key": "k\#($0)""# }
        #expect(try cluster.newestView.settings.featureLevel < Limits.featureLevel)
        let added = cluster.world.addNode()
        added.start()
        try cluster.wait(for: "the new node's share") {
            let view = try cluster.newestView
            return view.ledgers.count == 4 && view.shards(of: LedgerID(4)).count { !$0.isOrdering } == 64
        }
        added.leave()
        try cluster.wait(for: "the shards to return") { try !cluster.newestView.shards.contains(LedgerID(4)) }
        try cluster.wait(for: "two copies of each key", upTo: .seconds(60)) { storedKeyCount(in: cluster) == 2 * 400 }
        let backup = String(decoding: try cluster.exportBackup(), as: UTF8.self)
        #expect(backup.split(separator: "\n").count { $0.hasPrefix(#"{"kind":"key""#) } == 400)
        try submitBatch(400, in: cluster) { #""delay": 86400, "idempotency_key": "k\#($0)""# }
        #expect(try cluster.backlogs().owned.reduce(0, +) == 1600)
    }

    /// Returns a cluster with one replica of each task, in which copying the first node's tasks takes many seconds.
    private func makeSlowCluster(_ configure: (inout WorldSettings) -> Void = { _ in }) throws -> APICluster {
        let cluster = try APICluster(nodes: 3) {
            $0.copies = 1
            configure(&$0)
        }
        let payload = String(repeating: "x", count: 50_000)
        for _ in 0..<6 { try submitBatch(25, in: cluster) { _ in #""delay": 86400, "payload": "\#(payload)""# } }
        cluster.world.network.streamBytesPerSecond = 1_000_000
        return cluster
    }

    @Test func aStoppingNodeKeepsCopyingItsLastReplica() throws {
        let cluster = try makeSlowCluster()
        let (node, start) = (cluster.world.nodes[0], cluster.world.now)
        node.leave(within: .seconds(3))
        try cluster.wait(for: "the exit", upTo: .seconds(120)) { !node.isUp }
        #expect(node.handoverFailure == nil && cluster.world.now - start > .seconds(5))
        #expect(try cluster.backlogs().owned.reduce(0, +) == 150)
    }

    @Test func aNodeThatCannotHandOverItsTasksFailsAndNamesItsDirectory() throws {
        let cluster = try makeSlowCluster()
        let node = cluster.world.nodes[0]
        for peer in cluster.world.nodes.dropFirst() { peer.disk.settings.capacity = peer.disk.usedBytes }
        node.leave(within: .seconds(3))
        try cluster.wait(for: "the exit", upTo: .seconds(120)) { !node.isUp }
        #expect(node.handoverFailure?.contains("keep its data directory") == true)
    }

    @Test func aWholeClusterStopsWithoutCopying() throws {
        let cluster = try makeSlowCluster()
        for node in cluster.world.nodes { node.leave() }
        try cluster.wait(for: "all exits", upTo: .seconds(4)) { cluster.world.runningNodes.isEmpty }
        #expect(cluster.world.nodes.allSatisfy { $0.handoverFailure == nil })
    }

    @Test func aNewNodeIsReadyOnceTheTasksAreReplicatedAgain() throws {
        let cluster = try makeSlowCluster { $0.copies = 2 }
        try cluster.wait(for: "ready nodes") { try (0..<3).allSatisfy(cluster.isReady) }
        let ledger = try #require(cluster.newestView.ledgers.first { $0.primary.name == cluster.world.nodes[0].name })
        let node = try #require(cluster.world.nodes.first { $0.name == ledger.secondaries[0].name })
        node.loseDisk()
        node.start()
        try cluster.wait(for: "the start") { node.isUp }
        try cluster.wait(for: "readiness", upTo: .seconds(120)) {
            let serving = try cluster.request("GET", "/readyz", at: 0)
            try #require(serving.status == 200, "a serving node stays ready: \(serving.text)")
            return try cluster.isReady(node.index)
        }
        let view = try cluster.newestView
        #expect(view.ledgers.allSatisfy { $0.replicas.count { view.member($0.name)?.replica == $0 } >= 2 })
    }
}
