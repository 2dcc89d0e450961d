import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// A worker learns promptly that an attempt is over, wherever it is in its cycle of lease requests. Node 0 owns the tasks.
@Suite(.secondTier) struct StopNotificationTests {
    private let cluster: APICluster

    init() throws { cluster = try APICluster(nodes: 3) }

    @Test(arguments: [0, 1]) func aCancellationBetweenTwoPollsEndsTheNextPollAtOnce(node: Int) throws {
        let id = try cluster.submit(at: 0)
        let held = try poll(at: node, holding: []).leased
        try cancel(id)
        cluster.world.run(for: .milliseconds(50))
        let next = try poll(at: node, holding: held)
        #expect(next.stopped == [.cancelled] && next.duration < .milliseconds(100))
    }

    @Test func aTimeoutBetweenTwoPollsEndsTheNextPollAtOnce() throws {
        try cluster.submit(#""timeout": 1, "max_retries": 0"#, at: 0)
        let held = try poll(at: 1, holding: []).leased
        cluster.world.run(for: .milliseconds(1200))
        let next = try poll(at: 1, holding: held)
        #expect(next.stopped == [.timeout] && next.duration < .milliseconds(100))
    }

    @Test func aCancellationDuringAPollThatLeasesAnotherTaskIsNotLost() throws {
        for delay in stride(from: 0, to: 10_000, by: 500) {
            let id = try #require(TaskID(try cluster.submit(at: 0)))
            var held = try poll(at: 1, holding: []).leased
            try cluster.submit(at: 2)
            cluster.world.nodes[0].callService({ try? await $0.tasks.cancel(id) }) { _ in }
            cluster.world.run(for: .microseconds(delay))
            let first = try poll(at: 1, holding: held)
            held += first.leased
            let last = try first.stopped.isEmpty ? poll(at: 1, holding: held) : first
            #expect(last.stopped == [.cancelled] && last.duration < .milliseconds(200), "after \(delay) µs")
            for lease in held { try cluster.reportOutcome(lease, .completed(Array("1".utf8))) }
        }
    }

    /// Behind a load balancer, the owner notifies a node that the worker has already left.
    @Test func aWorkerThatAlternatesBetweenNodesIsNotifiedWhenTheCachedLeasesExpire() throws {
        let id = try cluster.submit(at: 0)
        let held = try poll(at: 1, holding: []).leased
        _ = try poll(at: 2, holding: held, wait: .zero)
        try cancel(id)
        let next = try poll(at: 1, holding: held)
        #expect(next.stopped == [.cancelled] && next.duration < .milliseconds(2100))
    }

    private func cancel(_ id: String) throws {
        try #require(try cluster.request("DELETE", "/api/tasks/\(id)", at: 0).status == 202)
    }

    private func poll(at node: Int, holding: [WorkerLease], wait: Duration = .seconds(15)) throws
        -> (leased: [WorkerLease], stopped: [StoppedLease.Reason], duration: Duration)
    {
        let request = LeaseRequest(
            worker: try #require(NodeName("poller")), taskTypes: [APICluster.workType], limit: 4, wait: wait,
            heldLeases: holding)
        let start = cluster.world.now
        guard
            case .tasks(let tasks, let stopped) = try cluster.callService(
                onNodeAt: node, { await $0.workers.leaseTasks(request) })
        else {
            throw APICluster.Failure("the lease request was rejected")
        }
        return (tasks.map(\.lease), stopped.map(\.reason), cluster.world.now - start)
    }
}
