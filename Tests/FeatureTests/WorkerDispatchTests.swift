import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Tests which waiting worker gets a task, how soon, and at what cost in messages and commits.
@Suite struct WorkerDispatchTests {
    /// A worker that polls in a loop. It completes each task at once, unless it is slow.
    ///
    /// `@unchecked`: used only on the simulation thread.
    private final class Worker: @unchecked Sendable {
        let node: SimulatedNode
        var request: LeaseRequest
        var isSlow = false
        var received: [LeasedTask] = []
        var completedCount = 0

        init(_ name: String, at node: SimulatedNode, queues: [String] = [], prefetch: Int = 0, isSlow: Bool = false)
            throws
        {
            self.node = node
            self.isSlow = isSlow
            request = LeaseRequest(
                worker: try #require(NodeName(name)), taskTypes: ["work"], queues: queues, limit: 4, wait: .seconds(20),
                heldLeases: [])
            request.prefetch = prefetch
            poll(reporting: [])
        }

        private func poll(reporting leases: [WorkerLease]) {
            node.callService { [self, request] service -> [LeasedTask] in
                if !leases.isEmpty {
                    let outcomes = leases.map { ($0, LeaseOutcome.completed([0x31])) }
                    let (verdicts, tasks) = await service.workers.reportOutcomes(outcomes, andLease: request)
                    completedCount += verdicts.count { $0 == .settled(isRecorded: true, status: .completed, next: nil) }
                    if !tasks.isEmpty { return tasks }
                }
                guard case .tasks(let tasks, _) = await service.workers.leaseTasks(request) else { return [] }
                return tasks
            } _: { [self] tasks in
                guard let tasks else { return }
                received += tasks
                if isSlow { request.heldLeases = received.map(\.lease) }
                if tasks.contains(where: \.isPrefetched), isSlow { return }
                poll(reporting: isSlow ? [] : tasks.map(\.lease))
            }
        }
    }

    private func total(of metric: String, in cluster: APICluster) throws -> Double {
        try cluster.world.nodes.indices.reduce(0) { total, node in
            let line = try cluster.request("GET", "/metrics", at: node).text.split(separator: "\n").first {
                $0.hasPrefix(metric + " ")
            }
            return total + (try #require(line.flatMap { Double($0.dropFirst(metric.count + 1)) }))
        }
    }

    /// Submits 100 tasks to node 0, one after another, and returns the increase of a metric per task.
    private func costPerTask(_ metric: String, in cluster: APICluster, workers: [Worker]) throws -> Double {
        for node in cluster.world.nodes { node.disk.settings.syncLatency = .microseconds(200) }
        cluster.world.run(for: .seconds(2))
        try cluster.submit(at: 0)
        let before = try total(of: metric, in: cluster)
        for _ in 0..<100 {
            try cluster.submit(at: 0)
            cluster.world.run(for: .milliseconds(1))
        }
        #expect(
            cluster.world.run(
                until: { workers.reduce(0) { $0 + $1.completedCount } == 101 }, atMost: .milliseconds(100)))
        return (try total(of: metric, in: cluster) - before) / 100
    }

    @Test(arguments: [3, 12]) func aRemoteWorkerCostsAtMostTwelveMessagesPerTask(nodes: Int) throws {
        let cluster = try APICluster(nodes: nodes)
        let workers = try (1...2).map { try Worker("w\($0)", at: cluster.world.nodes[$0]) }
        #expect(try costPerTask("apus_peer_messages_total", in: cluster, workers: workers) <= 12)
    }

    @Test func aLocalWorkerSharesTheCommitsOfSubmissions() throws {
        let cluster = try APICluster(nodes: 3)
        let workers = try (0...2).map { try Worker("w\($0)", at: cluster.world.nodes[$0], prefetch: 8) }
        let commits = try costPerTask("apus_replication_seconds_count", in: cluster, workers: workers)
        #expect(commits < 1.5)
    }

    @Test func quickTasksStayWithFewOfManyWorkers() throws {
        let cluster = try APICluster(nodes: 3)
        let workers = try (0..<20).map { try Worker("w\($0)", at: cluster.world.nodes[0], prefetch: 8) }
        _ = try costPerTask("apus_turns_total", in: cluster, workers: workers)
        #expect(workers.count { !$0.received.isEmpty } <= 2)
    }

    @Test func slowTasksAreSpreadOverTheWorkersOfAllNodes() throws {
        let cluster = try APICluster(nodes: 3)
        let workers = try (0..<3).map { try Worker("w\($0)", at: cluster.world.nodes[$0], isSlow: true) }
        for _ in 0..<6 {
            cluster.world.run(for: .milliseconds(100))
            try cluster.submit(at: 0)
        }
        cluster.world.run(for: .milliseconds(100))
        #expect(workers.allSatisfy { !$0.received.isEmpty } && workers.flatMap(\.received).count == 6)
    }

    @Test(arguments: [0, 1]) func anUrgentTaskDoesNotWaitForAWorkerThatIsStuckWithPrefetchedTasks(node: Int) throws {
        let cluster = try APICluster(nodes: 3)
        try cluster.post(
            "/api/tasks/batch",
            "[" + Array(repeating: #"{"task_type": "work"}"#, count: 6).joined(separator: ",") + "]", at: 0)
        let stuck = try Worker("stuck", at: cluster.world.nodes[0], prefetch: 8, isSlow: true)
        #expect(cluster.world.run(until: { stuck.received.count == 6 }, atMost: .seconds(1)))
        #expect(stuck.received.map(\.isPrefetched) == [false, false, false, false, true, true])
        let other = try Worker("other", at: cluster.world.nodes[node])
        try cluster.submit(#""priority": 10"#, at: 0)
        #expect(cluster.world.run(until: { other.completedCount == 1 }, atMost: .milliseconds(60)))
    }

    @Test func aBacklogInAnotherQueueDoesNotDelayAWorker() throws {
        let cluster = try APICluster(nodes: 3)
        try cluster.submit(#""queue": "other""#, at: 0)
        let worker = try Worker("w", at: cluster.world.nodes[1], queues: ["default"])
        for count in 1...3 {
            cluster.world.run(for: .milliseconds(4300))
            try cluster.submit(at: 0)
            #expect(cluster.world.run(until: { worker.received.count == count }, atMost: .milliseconds(50)))
        }
    }

    @Test func manyRemoteWorkersAreWokenByOneBatch() throws {
        let cluster = try APICluster(nodes: 3)
        let workers = try (0..<10).map { try Worker("w\($0)", at: cluster.world.nodes[1], isSlow: true) }
        cluster.world.run(for: .milliseconds(1100))
        try cluster.post(
            "/api/tasks/batch",
            "[" + Array(repeating: #"{"task_type": "work"}"#, count: 40).joined(separator: ",") + "]", at: 0)
        #expect(cluster.world.run(until: { workers.flatMap(\.received).count == 40 }, atMost: .milliseconds(300)))
    }
}
