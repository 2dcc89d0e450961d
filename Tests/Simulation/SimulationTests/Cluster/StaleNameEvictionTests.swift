import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Tests that nodes evict task types and node names that are no longer in use.
@Suite(.secondTier) struct StaleNameEvictionTests {
    private final class Responses: @unchecked Sendable {
        var types: [[String]] = []
        var flows: [NodeName] = []
    }

    private static func taskTypesByNode(_ cluster: ClusterFixture) -> [[String]] {
        let received = Responses()
        for node in cluster.world.runningNodes {
            node.callService({ service in service.taskTypes.names }) {
                if let types = $0 { received.types.append(types) }
            }
        }
        cluster.world.run(for: .milliseconds(10))
        return received.types
    }

    private static func serve(_ types: [String], _ cluster: ClusterFixture, at node: Int) throws {
        let worker = try #require(NodeName("worker"))
        let request = LeaseRequest(worker: worker, taskTypes: NameSet(types))
        cluster.world.nodes[node].callService({ await $0.workers.leaseTasks(request) }) { _ in }
    }

    @Test func typeWithoutWorkersOrTasksExpires() throws {
        var settings = WorldSettings(seed: 31, nodes: 3)
        settings.workerTypeRetention = .seconds(60)
        let cluster = ClusterFixture(settings)
        #expect(cluster.waitUntilConverged())
        try Self.serve(["idle", "wanted"], cluster, at: 0)
        cluster.world.run(for: .seconds(1))
        var spec = TaskSpec(type: "wanted")
        spec.delay = 3_600_000
        cluster.world.nodes[1].callService({ [spec] in await $0.submission.submit([spec]) }) { _ in }
        cluster.world.run(for: .seconds(50))
        #expect(Self.taskTypesByNode(cluster).allSatisfy { $0.contains("idle") && $0.contains("wanted") })
        cluster.world.run(for: .seconds(30))
        #expect(Self.taskTypesByNode(cluster).count == 3)
        #expect(Self.taskTypesByNode(cluster).allSatisfy { !$0.contains("idle") && $0.contains("wanted") })
        try Self.serve(["idle"], cluster, at: 2)
        #expect(
            cluster.waitUntil(timeout: .seconds(5)) { Self.taskTypesByNode(cluster).allSatisfy { $0.contains("idle") } }
        )
    }

    /// Containers get a new node name on every start, so per-node state must not accumulate.
    @Test func taskFlowsOfARemovedNodeAreEvicted() throws {
        let cluster = ClusterFixture(WorldSettings(seed: 32, nodes: 3))
        #expect(cluster.waitUntilConverged())
        cluster.submit(200, to: 2)
        let received = Responses()
        func flows() -> [NodeName] {
            cluster.world.nodes[0].callService({ await $0.monitoring.liveStats() }) {
                received.flows = $0?.nodes.values.flatMap(\.stolen).map(\.owner) ?? []
            }
            cluster.world.run(for: .seconds(1))
            return received.flows
        }
        let name = try #require(cluster.world.nodes[2].identity?.name)
        #expect(cluster.waitUntil(timeout: .seconds(20)) { flows().contains(name) })
        cluster.world.nodes[2].loseDisk()
        #expect(cluster.waitUntilConverged() && !flows().contains(name))
    }
}
