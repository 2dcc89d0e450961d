import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Tests how a stream of quick tasks accumulates at a saturated owner, for a worker at its node (0) or another node (1), and which
/// tasks must not wait for that.
@Suite(.secondTier) struct TaskAccumulationTests {
    private let cluster: APICluster

    init() throws {
        cluster = try APICluster(nodes: 3)
        cluster.world.nodes[0].process?.load = 0.67
        for node in cluster.world.nodes { node.disk.settings.syncLatency = .microseconds(200) }
        cluster.world.run(for: .seconds(2))
    }

    private func submitStream(of count: Int, _ fields: String = "", pause: Duration = .milliseconds(1)) throws {
        for _ in 0..<count {
            try cluster.submit(fields, at: 0)
            cluster.world.run(for: pause)
        }
    }

    /// Returns a worker that has just been served, so that the next tasks would wait for most of a lease interval.
    private func startAccumulating(at node: Int) throws -> PollingWorker {
        let worker = try PollingWorker("quick", at: cluster.world.nodes[node], prefetch: 50)
        try submitStream(of: 30)
        let grantCount = worker.grantCount
        for _ in 0..<70 where worker.grantCount == grantCount { try submitStream(of: 1) }
        return worker
    }

    private func receives(_ id: String, _ worker: PollingWorker, withinMilliseconds limit: Int) -> Bool {
        cluster.world.run(
            until: { worker.received.contains { "\($0.lease.attempt.id)" == id } }, atMost: .milliseconds(limit))
    }

    @Test(arguments: [0, 1]) func aStreamSharesFewLeaseRequests(node: Int) throws {
        let worker = try startAccumulating(at: node)
        let grantCount = worker.grantCount
        try submitStream(of: 100)
        #expect(worker.grantCount - grantCount <= 20)
    }

    @Test(arguments: [0, 1]) func theLastTaskOfAStreamWaitsForOneInterval(node: Int) throws {
        let worker = try startAccumulating(at: node)
        let id = try cluster.submit(at: 0)
        #expect(!receives(id, worker, withinMilliseconds: 8))
        #expect(receives(id, worker, withinMilliseconds: 22))
    }

    @Test(arguments: [0, 1]) func theIntervalGrowsWithTheLoad(node: Int) throws {
        cluster.world.nodes[0].process?.load = 1
        let worker = try startAccumulating(at: node)
        let id = try cluster.submit(at: 0)
        #expect(!receives(id, worker, withinMilliseconds: 28))
        #expect(receives(id, worker, withinMilliseconds: 22))
    }

    @Test(arguments: [0, 1]) func infrequentTasksDoNotWait(node: Int) throws {
        let worker = try PollingWorker("quick", at: cluster.world.nodes[node], prefetch: 50)
        for _ in 0..<20 {
            cluster.world.run(for: .milliseconds(20))
            #expect(receives(try cluster.submit(at: 0), worker, withinMilliseconds: 5))
        }
    }

    @Test(arguments: [0, 1]) func aNodeWithSpareTimeDelaysNoTask(node: Int) throws {
        cluster.world.nodes[0].process?.load = 0.49
        let worker = try startAccumulating(at: node)
        for _ in 0..<20 { #expect(receives(try cluster.submit(at: 0), worker, withinMilliseconds: 5)) }
    }

    @Test(arguments: [0, 1]) func aRaisedPriorityEndsTheDelay(node: Int) throws {
        let worker = try startAccumulating(at: node)
        #expect(receives(try cluster.submit(#""priority": 6"#, at: 0), worker, withinMilliseconds: 8))
    }

    @Test(arguments: [0, 1]) func aWaitingClientEndsTheDelay(node: Int) throws {
        _ = try startAccumulating(at: node)
        let id = try #require(TaskID(try cluster.submit(at: 0)))
        let start = cluster.world.now
        _ = try cluster.callService(onNodeAt: 0) { await $0.tasks.task(id, wait: .seconds(5)) }
        #expect(try cluster.get("\(id)")["status"] == "completed")
        #expect(cluster.world.now - start < .milliseconds(12))
    }

    @Test(arguments: [0, 1], [#""ordering_key": "a""#, #""delivery": "at_most_once""#])
    func tasksThatCannotShareALeaseRequestDoNotPileUp(node: Int, fields: String) throws {
        let worker = try PollingWorker("quick", at: cluster.world.nodes[node], prefetch: 50)
        try submitStream(of: 100, fields, pause: .milliseconds(fields.contains("ordering") ? 5 : 1))
        #expect(worker.received.count >= 85)
    }

    @Test(arguments: [0, 1]) func aPollThatDoesNotWaitGetsAnAccumulatedTask(node: Int) throws {
        _ = try startAccumulating(at: node)
        let id = try cluster.submit(at: 0)
        #expect(try cluster.leaseReadyTasks(at: node).contains { "\($0.lease.attempt.id)" == id })
    }

    @Test(arguments: [0, 1]) func anAccumulatedTaskCanBeCancelledOrExpire(node: Int) throws {
        let worker = try startAccumulating(at: node)
        let ids = [try cluster.submit(#""expires_in": 0.005"#, at: 0), try cluster.submit(at: 0)]
        #expect(try cluster.request("DELETE", "/api/tasks/\(ids[1])", at: 0)["status"] == "cancelled")
        #expect(!ids.contains { receives($0, worker, withinMilliseconds: 100) })
        try cluster.wait(for: ids[0], toBe: "expired")
    }

    @Test(arguments: [0, 1]) func accumulatedTasksSurviveTheLossOfTheWorkersNode(node: Int) throws {
        _ = try startAccumulating(at: node)
        let id = try cluster.submit(at: 0)
        cluster.world.nodes[node].crash(.kill)
        let other = try PollingWorker("other", at: cluster.world.nodes[2])
        #expect(receives(id, other, withinMilliseconds: 1000))
    }
}
