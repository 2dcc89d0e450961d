import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Tests nodes whose slots serve only some queues.
@Suite(.secondTier) struct NodeQueueFilterTests {
    private static func makeCluster(_ seed: UInt64, _ queues: [Int: [String]]) -> ClusterFixture {
        var settings = WorldSettings(seed: seed, nodes: 3)
        settings.queues = queues
        let cluster = ClusterFixture(settings)
        #expect(cluster.waitUntilConverged())
        cluster.world.run(for: .seconds(2))
        return cluster
    }

    private static func submit(
        _ cluster: ClusterFixture, at node: Int, _ count: Int, to queue: String, milliseconds: UInt32 = 20
    ) throws -> [TaskID] {
        let payload = HandlerScript(milliseconds: milliseconds).payload
        let specs = (0..<count).map { _ in TaskSpec(type: SimulatedHandler.taskType, payload: payload, queue: queue) }
        return try cluster.call(at: node) { await $0.submission.submit(specs) }.compactMap {
            if case .accepted(let task) = $0 { task.id } else { nil }
        }
    }

    @Test func tasksRunOnlyOnNodesThatServeTheirQueue() throws {
        let cluster = Self.makeCluster(61, [0: ["a"], 1: ["a", "b"]])
        var ids: [String: [TaskID]] = [:]
        for node in 0..<3 {
            for queue in ["a", "b", "c"] {
                ids[queue, default: []] += try Self.submit(cluster, at: node, 40, to: queue)
            }
        }
        cluster.world.run(for: .seconds(5))
        for (queue, servingNodes) in ["a": [0, 1, 2], "b": [1, 2], "c": [2]] {
            let executors = (ids[queue] ?? []).flatMap { cluster.world.observations.runs(of: $0).map(\.node) }
            #expect(
                executors.count == 120 && Set(executors).isSubset(of: servingNodes), "\(queue) at \(Set(executors))")
        }
    }

    @Test func backlogInOtherQueuesDelaysNeitherOwnerNorThief() throws {
        let cluster = Self.makeCluster(62, [1: ["mail"], 2: ["reports"]])
        for node in 0..<2 { _ = try Self.submit(cluster, at: node, 500, to: "bulk", milliseconds: 60_000) }
        for node in 0..<2 {
            let id = try #require(try Self.submit(cluster, at: node, 1, to: "mail").first)
            cluster.world.run(for: .milliseconds(10))
            #expect(cluster.world.observations.runs(of: id).map(\.node) == [1], "node \(node)")
        }
    }
}
