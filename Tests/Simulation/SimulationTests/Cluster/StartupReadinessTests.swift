import ApusMutator
import ApusPrimitives
import ApusService
import Testing

@testable import ApusSimulator

/// Tests the readiness that a newly started node reports while large results are under-replicated.
@Suite(.secondTier) struct StartupReadinessTests {
    /// Returns a three-node cluster with 600 large results, after its second node was replaced by one with an empty
    /// disk.
    private static func makeClusterWithReplacedNode(isProbed: Bool) throws -> ClusterFixture {
        var settings = WorldSettings(seed: 71, nodes: 3)
        settings.hasRedis = false
        settings.inlineResultBytes = 100
        let cluster = ClusterFixture(settings)
        #expect(cluster.waitUntilConverged())
        if isProbed { #expect(try cluster.call(at: 0) { [await $0.health.rollingRestartBlocker()] } == [nil]) }
        cluster.submit(600, to: 0, HandlerScript(milliseconds: 5, resultBytes: 200))
        cluster.world.run(for: .seconds(3))
        cluster.world.nodes[1].crash(.kill)
        cluster.world.addNode().start()
        #expect(cluster.waitUntilConverged())
        return cluster
    }

    @Test func newNodeIsReadyOnceLargeResultsAreReplicated() throws {
        let cluster = try Self.makeClusterWithReplacedNode(isProbed: true)
        func reason() throws -> String? { try cluster.call(at: 3) { [await $0.health.rollingRestartBlocker()] }[0] }
        #expect(try reason()?.contains("the cluster is re-replicating") == true)
        #expect(
            try cluster.call(at: 3) { [await $0.health.notReadyReason()] } == [nil],
            "the node accepts tasks in the meantime")
        for _ in 0..<60 where try reason() != nil { cluster.world.run(for: .seconds(1)) }
        #expect(try reason() == nil)

        // The next node can now be stopped safely.
        cluster.world.nodes[2].crash(.kill)
        #expect(cluster.waitUntilConverged())
        #expect(try reason() == nil, "a node that was ready stays ready")
        let warnings = try cluster.call(at: 0) { await $0.monitoring.clusterReport().warnings }
        #expect(!warnings.contains { $0.contains("considered lost") }, "\(warnings)")
    }

    @Test func nodeDoesNotWaitIfNoOtherNodeIsReady() throws {
        let cluster = try Self.makeClusterWithReplacedNode(isProbed: false)
        let isWaiting = try [0, 2, 3].map {
            try cluster.call(at: $0) { [await $0.health.rollingRestartBlocker()] } != [nil]
        }
        #expect(isWaiting == [true, true, false])
    }
}
