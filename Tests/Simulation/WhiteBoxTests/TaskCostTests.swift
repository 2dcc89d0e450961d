import ApusCOperationCounter
import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

/// Tests that the cost of a task does not grow with the number of types, keys, queues or workers.
///
/// The cost is the number of retains and allocations in the simulated nodes. That number is reproducible, and in a debug
/// build nearly every loop adds to it, so a new linear scan needs no instrumentation to be noticed.
@Suite(.secondTier) struct TaskCostTests {
    private static let measuredTasks = 40

    /// Expects at most logarithmic growth, in which the step from 10 to 100 times `usualSize` adds as much as the step before.
    /// With linear growth, it adds ten times as much.
    private func expectConstantCost(usualSize: Int, _ operationsPerTask: (Int) throws -> Int) throws {
        let costs = try [1, 10, 100].map { try operationsPerTask(usualSize * $0) }
        #expect(costs[0] > 100, "no operations were counted")
        #expect(costs[2] - costs[1] <= 2 * max(0, costs[1] - costs[0]) + costs[0] / 20, "operations per task: \(costs)")
        #expect(costs[2] < 2 * costs[0], "operations per task: \(costs)")
    }

    private func names(_ prefix: String, count: Int) -> [String] { (0..<count).map { "\(prefix)-\($0)" } }

    private func submit(_ specs: [TaskSpec], to cluster: APICluster) throws {
        let outcomes = try cluster.callService(onNodeAt: 0) { await $0.submission.submit(specs) }
        try #require(outcomes.allSatisfy { if case .accepted = $0 { true } else { false } })
    }

    private func register(_ types: NameSet, in cluster: APICluster) throws {
        let request = LeaseRequest(worker: try #require(NodeName("registrar")), taskTypes: types)
        _ = try cluster.callService(onNodeAt: 0) { await $0.workers.leaseTasks(request) }
    }

    /// Calls `completeTasks` for a warm-up, and then returns the operations per task of a second call.
    private func measure(_ completeTasks: (Int) throws -> Void) throws -> Int {
        try completeTasks(12)
        let before = apus_operation_count()
        try completeTasks(Self.measuredTasks)
        return Int(apus_operation_count() - before) / Self.measuredTasks
    }

    private func measureBacklog(for worker: PollingWorker, in cluster: APICluster) throws -> Int {
        try measure { count in
            let goal = worker.completedCount + count
            try #require(cluster.world.run(until: { worker.completedCount >= goal }, atMost: .seconds(5)))
        }
    }

    /// Submits each task when the previous one has completed, so the worker has to be notified every time.
    private func measureSingleTasks(for worker: PollingWorker, in cluster: APICluster) throws -> Int {
        // The measurement ends before the subscriptions of the waiting workers are renewed again.
        cluster.world.run(for: .milliseconds(1100))
        return try measure { count in
            for _ in 0..<count {
                let goal = worker.completedCount + 1
                try submit([TaskSpec(type: "work")], to: cluster)
                try #require(cluster.world.run(until: { worker.completedCount >= goal }, atMost: .seconds(5)))
            }
        }
    }

    private func makeCluster(nodes: Int = 1) throws -> APICluster {
        let cluster = try APICluster(nodes: nodes) { $0.verifiesEncoding = false }
        for node in cluster.world.nodes { node.disk.settings.syncLatency = .microseconds(100) }
        return cluster
    }

    /// Follows tasks as a library submits them, from the request to Redis. The budgets are 10% above the counts with Swift
    /// 6.3, so that new copying in any stage is noticed. An optimized build needs far fewer.
    @Test func retainsAndAllocationsPerTaskStayWithinTheirBudgets() throws {
        let cluster = try makeCluster(nodes: 2)
        let worker = try PollingWorker("w", at: cluster.world.nodes[0], prefetch: 100)
        func completeBatch(of count: Int) throws {
            let goal = worker.completedCount + count
            let tasks = (goal..<goal + count).map {
                #"{"task_type": "work", "payload": [1], "idempotency_key": "key-\#($0)-\#(goal)"}"#
            }
            try #require(
                try cluster.request("POST", "/api/tasks/batch", "[\(tasks.joined(separator: ","))]", at: 0).status
                    == 202)
            try #require(cluster.world.run(until: { cluster.world.redis?.writes.count == goal }, atMost: .seconds(5)))
        }
        try completeBatch(of: 20)
        cluster.world.run(for: .milliseconds(200))
        let before = (retains: apus_retain_count(), allocations: apus_allocation_count())
        try completeBatch(of: 200)
        #expect((1...31_700).contains((apus_retain_count() - before.retains) / 200))
        #expect((apus_allocation_count() - before.allocations) / 200 <= 1_240)
    }

    @Test func copyingASpecOrAViewCostsOneRetain() {
        #expect(
            [MemoryLayout<TaskSpec>.size, MemoryLayout<View>.size, MemoryLayout<ClusterSettings>.size] == [8, 8, 8])
    }

    @Test func readyTypes() throws {
        try expectConstantCost(usualSize: 9) { size in
            let (cluster, types) = (try makeCluster(), NameSet(names("type", count: size)))
            try register(types, in: cluster)
            try submit((0..<1000).map { TaskSpec(type: types[$0 % size]) }, to: cluster)
            return try measureBacklog(for: PollingWorker("w", at: cluster.world.nodes[0], types: types), in: cluster)
        }
    }

    @Test func readyTypesOfOtherWorkers() throws {
        try expectConstantCost(usualSize: 9) { size in
            let (cluster, types) = (try makeCluster(), NameSet(names("type", count: size)))
            try register(types, in: cluster)
            try submit(types.map { TaskSpec(type: $0) }, to: cluster)
            return try measureSingleTasks(for: PollingWorker("w", at: cluster.world.nodes[0]), in: cluster)
        }
    }

    @Test func servedTypes() throws {
        try expectConstantCost(usualSize: 9) { size in
            let (cluster, types) = (try makeCluster(), NameSet(["work"] + names("type", count: size)))
            let worker = try PollingWorker("w", at: cluster.world.nodes[0], types: types)
            return try measureSingleTasks(for: worker, in: cluster)
        }
    }

    @Test(arguments: ["key", "queue"]) func tenants(separatedBy field: String) throws {
        try expectConstantCost(usualSize: 10) { size in
            let (cluster, tenants) = (try makeCluster(), names("tenant", count: size))
            let specs = (0..<1000).map { tenants[$0 % size] }.map {
                field == "key" ? TaskSpec(type: "work", fairnessKey: $0) : TaskSpec(type: "work", queue: $0)
            }
            try submit(specs, to: cluster)
            return try measureBacklog(for: PollingWorker("w", at: cluster.world.nodes[0]), in: cluster)
        }
    }

    @Test func limitedQueues() throws {
        try expectConstantCost(usualSize: 2) { size in
            let (cluster, queues) = (try makeCluster(), names("tenant", count: size + 6))
            for queue in queues {
                try #require(try cluster.request("PATCH", "/api/queues/\(queue)", #"{"concurrency": 1}"#).status == 200)
            }
            try submit((0..<600).map { TaskSpec(type: "work", queue: queues[$0 % queues.count]) }, to: cluster)
            return try measureBacklog(for: PollingWorker("w", at: cluster.world.nodes[0]), in: cluster)
        }
    }

    @Test(arguments: ["queue", "type"], [0, 1]) func idleWorkers(ofOther field: String, atNode node: Int) throws {
        try expectConstantCost(usualSize: 2) { size in
            let cluster = try makeCluster(nodes: node + 1)
            for name in names("other", count: size) {
                _ = try PollingWorker(
                    name, at: cluster.world.nodes[node], types: [field == "type" ? name : "work"],
                    queues: field == "queue" ? [name] : [])
            }
            return try measureSingleTasks(for: PollingWorker("w", at: cluster.world.nodes[node]), in: cluster)
        }
    }
}
