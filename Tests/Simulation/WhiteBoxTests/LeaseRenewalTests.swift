import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusNodeCore
@testable import ApusSimulator

/// A worker that keeps polling keeps its leases, however its node spends the time of a request.
@Suite(.secondTier) struct LeaseRenewalTests {
    private func request(holding held: [WorkerLease], limit: Int = 1, wait: Duration = .zero) throws -> LeaseRequest {
        LeaseRequest(
            worker: try #require(NodeName("w")), taskTypes: ["work"], limit: limit, wait: wait,
            leaseDuration: .seconds(5), heldLeases: held)
    }

    /// Polls the first node, expects that the worker has lost no lease, and returns the new leases.
    @discardableResult
    private func poll(_ cluster: APICluster, _ request: LeaseRequest) throws -> [WorkerLease] {
        let response = try cluster.callService(onNodeAt: 0) { await $0.workers.leaseTasks(request) }
        guard case .tasks(let tasks, let stopped) = response else { throw APICluster.Failure("\(response)") }
        #expect(stopped.isEmpty && tasks.allSatisfy { $0.lease.attempt.token.attempt == 1 })
        return tasks.map(\.lease)
    }

    private func submitTask(to node: Int, of cluster: APICluster) throws {
        try #require(cluster.request("POST", "/api/tasks", #"{"task_type": "work"}"#, at: node).status == 202)
    }

    private func leaseLocalTask(in cluster: APICluster) throws -> [WorkerLease] {
        try submitTask(to: 0, of: cluster)
        return [try #require(try poll(cluster, request(holding: [])).first)]
    }

    @Test func aSlowResponseDoesNotMakeItsRenewalLookRecent() throws {
        let cluster = try APICluster(nodes: 3)
        let held = try leaseLocalTask(in: cluster)
        cluster.world.run(for: Limits.leaseCacheTTL)
        cluster.world.network.setPath(from: 2, to: 0, PathSettings(latency: .milliseconds(1500)))
        for pause in [0, 1500, 3000] {
            cluster.world.run(for: .milliseconds(pause))
            try poll(cluster, request(holding: held))
        }
    }

    @Test func wakeupsWithoutATaskDoNotPostponeTheRenewal() throws {
        let cluster = try APICluster(nodes: 1)
        let longPoll = try request(holding: leaseLocalTask(in: cluster), limit: 2, wait: .seconds(10))
        for second in 1...9 {
            cluster.world.schedule(after: .seconds(second)) {
                cluster.world.nodes[0].inspect { $0.context.workerRequests.onLoop { $0.wakeWorker(longPoll.worker) } }
            }
        }
        try poll(cluster, longPoll)
    }

    @Test func aHeldLeaseIsRenewedWhileTheRequestWaitsForAnotherOwner() throws {
        let cluster = try APICluster(nodes: 3)
        let held = try leaseLocalTask(in: cluster)
        try submitTask(to: 1, of: cluster)
        cluster.world.nodes[1].disk.settings.syncLatency = .seconds(4)
        cluster.world.run(for: .milliseconds(1600))
        let more = try poll(cluster, request(holding: held, limit: 2))
        cluster.world.run(for: .seconds(1))
        try poll(cluster, request(holding: held + more))
    }

    @Test func aNewLeaseDoesNotExpireWhileTheRequestAsksOtherOwners() throws {
        let cluster = try APICluster(nodes: 5)
        try poll(cluster, request(holding: []))
        for node in 1...4 { try submitTask(to: node, of: cluster) }
        cluster.world.network.setAllPaths(PathSettings(latency: .milliseconds(200)))
        for node in cluster.world.nodes { node.disk.settings.syncLatency = .seconds(1) }
        let leases = try poll(cluster, request(holding: [], limit: 4))
        #expect(!leases.isEmpty)
        try poll(cluster, request(holding: leases))
    }
}
