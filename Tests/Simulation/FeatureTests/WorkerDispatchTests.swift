import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Tests which waiting worker gets a task, how soon, and at what cost in messages and commits.
@Suite(.secondTier) struct WorkerDispatchTests {
    private func total(of metric: String, in cluster: APICluster) throws -> Double {
        try cluster.world.nodes.indices.reduce(0) { total, node in
            let line = try cluster.request("GET", "/metrics", at: node).text.split(separator: "\n").first {
                $0.hasPrefix(metric + " ")
            }
            return total + (try #require(line.flatMap { Double($0.dropFirst(metric.count + 1)) }))
        }
    }

    /// Submits 100 tasks to node 0, one after another, and returns the increase of a metric per task.
    private func costPerTask(_ metric: String, in cluster: APICluster, workers: [PollingWorker]) throws -> Double {
        for node in cluster.world.nodes { node.disk.settings.syncLatency = .microseconds(200) }
        cluster.world.run(for: .seconds(2))
        try cluster.submit(at: 0)
        let (before, start) = (try total(of: metric, in: cluster), cluster.world.now)
        for _ in 0..<100 {
            try cluster.submit(at: 0)
            cluster.world.run(for: .milliseconds(1))
        }
        #expect(
            cluster.world.run(
                until: { workers.reduce(0) { $0 + $1.completedCount } == 101 }, atMost: .milliseconds(150)))
        let (increase, duration) = (try total(of: metric, in: cluster) - before, cluster.world.now - start)
        // Idle nodes exchange bursts of messages at the same points of every second.
        cluster.world.run(for: .seconds(1) - duration)
        let idle = try total(of: metric, in: cluster)
        cluster.world.run(for: duration)
        return (increase - (try total(of: metric, in: cluster) - idle)) / 100
    }

    @Test(arguments: [3, 12]) func aRemoteWorkerCostsAtMostTwelveMessagesPerTask(nodes: Int) throws {
        let cluster = try APICluster(nodes: nodes)
        let workers = try (1...2).map { try PollingWorker("w\($0)", at: cluster.world.nodes[$0]) }
        let cost = try costPerTask("apus_peer_messages_total", in: cluster, workers: workers)
        #expect(cost <= 12)
    }

    @Test func aLocalWorkerSharesTheCommitsOfSubmissions() throws {
        let cluster = try APICluster(nodes: 3) { $0.busyNodes = [0] }
        let workers = try (0...2).map { try PollingWorker("w\($0)", at: cluster.world.nodes[$0], prefetch: 8) }
        let commits = try costPerTask("apus_replication_seconds_count", in: cluster, workers: workers)
        #expect(commits < 1.15)
    }

    @Test(arguments: [0, 1]) func quickTasksStayWithOneOfManyWorkers(node: Int) throws {
        let cluster = try APICluster(nodes: 3) { $0.busyNodes = [0] }
        let workers = try (0..<20).map { try PollingWorker("w\($0)", at: cluster.world.nodes[node], prefetch: 30) }
        for node in cluster.world.nodes { node.disk.settings.syncLatency = .microseconds(200) }
        for count in 0..<130 {
            // A second worker may be woken until the owner has recognized the stream.
            if count == 30 { for worker in workers { worker.received = [] } }
            try cluster.submit(at: 0)
            cluster.world.run(for: .milliseconds(1))
        }
        #expect(workers.count { !$0.received.isEmpty } == 1)
    }

    @Test func aWorkerThatOnlyRenewsItsPollDoesNotDisplaceAnActiveWorker() throws {
        let cluster = try APICluster()
        let active = try PollingWorker("active", at: cluster.world.nodes[0])
        try cluster.wait(for: cluster.submit(), toBe: "completed")
        let idle = try PollingWorker("idle", at: cluster.world.nodes[0])
        cluster.world.run(for: .seconds(1))
        try cluster.wait(for: cluster.submit(), toBe: "completed")
        #expect(active.received.count == 2 && idle.received.isEmpty)
    }

    @Test func slowTasksAreSpreadOverTheWorkersOfAllNodes() throws {
        let cluster = try APICluster(nodes: 3)
        let workers = try (0..<3).map { try PollingWorker("w\($0)", at: cluster.world.nodes[$0], isSlow: true) }
        for _ in 0..<6 {
            cluster.world.run(for: .milliseconds(100))
            try cluster.submit(at: 0)
        }
        cluster.world.run(for: .milliseconds(100))
        #expect(workers.allSatisfy { !$0.received.isEmpty } && workers.flatMap(\.received).count == 6)
    }

    @Test(arguments: [0, 1], [true, false])
    func aTaskDoesNotWaitForAWorkerThatIsStuckWithPrefetchedTasks(node: Int, isBusy: Bool) throws {
        let cluster = try APICluster(nodes: 3) { $0.busyNodes = isBusy ? [0] : [] }
        try cluster.post(
            "/api/tasks/batch",
            "[" + Array(repeating: #"{"task_type": "work"}"#, count: 6).joined(separator: ",") + "]", at: 0)
        let stuck = try PollingWorker("stuck", at: cluster.world.nodes[0], prefetch: 8, isSlow: true)
        #expect(cluster.world.run(until: { stuck.received.count == 6 }, atMost: .seconds(1)))
        #expect(stuck.received.map(\.isPrefetched) == [false, false, false, false, true, true])
        let other = try PollingWorker("other", at: cluster.world.nodes[node])
        try cluster.submit(#""priority": 10"#, at: 0)
        #expect(cluster.world.run(until: { other.completedCount == 1 }, atMost: .milliseconds(isBusy ? 100 : 20)))
    }

    /// A limit above the slots includes a lease whose outcome is in transit.
    @Test(arguments: [(1, 2, 1), (1, 1, 1), (3, 4, 3), (3, 3, 3), (3, 2, 2), (nil, 2, 2)] as [(UInt32?, Int, Int)])
    func aLeaseThatEndsFreesItsSlotOnlyOnce(slots: UInt32?, limit: Int, expected: Int) throws {
        let cluster = try APICluster(nodes: 3)
        var request = LeaseRequest(
            worker: try #require(NodeName("w")), taskTypes: ["work"], wait: .seconds(20), heldLeases: [])
        request.info = WorkerInfo(slots: slots)
        func startPoll() -> () throws -> [LeasedTask] {
            let response = cluster.startCall(at: 0) { [request] in await $0.workers.leaseTasks(request) }
            cluster.world.run(for: .milliseconds(100))
            return {
                try cluster.wait(for: "the response") { response.value != nil }
                return if case .tasks(let tasks, _) = response.value { tasks } else { [] }
            }
        }
        try cluster.submit(at: 0)
        let finished = try #require(try startPoll()().first).lease
        (request.limit, request.heldLeases) = (limit, [finished])
        let grantedTasks = startPoll()
        _ = try cluster.callService(onNodeAt: 0) { await $0.workers.reportOutcomes([(finished, .completed([0x31]))]) }
        try cluster.post(
            "/api/tasks/batch",
            "[" + Array(repeating: #"{"task_type": "work"}"#, count: 6).joined(separator: ",") + "]", at: 0)
        #expect(try grantedTasks().count == expected)
    }

    @Test func aBacklogInAnotherQueueDoesNotDelayAWorker() throws {
        let cluster = try APICluster(nodes: 3)
        try cluster.submit(#""queue": "other""#, at: 0)
        let worker = try PollingWorker("w", at: cluster.world.nodes[1], queues: ["default"])
        for count in 1...3 {
            cluster.world.run(for: .milliseconds(4300))
            try cluster.submit(at: 0)
            #expect(cluster.world.run(until: { worker.received.count == count }, atMost: .milliseconds(50)))
        }
    }

    /// No submission announces these tasks, and the subscriptions are not due for renewal.
    @Test(arguments: [0, 1], ["resumed queue", "type limit", "queue limit", "delay"])
    func aWaitingWorkerIsWokenWhenAnOlderTaskBecomesStartable(node: Int, cause: String) throws {
        let cluster = try APICluster(nodes: 3)
        let setting = [
            "resumed queue": ("queues/default", #"{"paused": true}"#),
            "type limit": ("task-types/work", #"{"concurrency_per_node": 1}"#),
            "queue limit": ("queues/default", #"{"concurrency": 1}"#),
        ][cause]
        if let (path, body) = setting { try #require(try cluster.request("PATCH", "/api/\(path)", body).status == 200) }
        var running: [LeasedTask] = []
        if cause.hasSuffix("limit") {
            try cluster.submit(at: 0)
            let first = try PollingWorker("first", at: cluster.world.nodes[0], isSlow: true)
            try cluster.wait(for: "the first task") { first.received.count == 1 }
            running = first.received
            cluster.world.nodes[0].callService { [name = first.request.worker] in
                await $0.workers.leaseTasks(LeaseRequest(worker: name, taskTypes: ["work"], limit: 0))
            } _: { _ in
            }
            first.request.limit = 0
        }
        let worker = try PollingWorker("w", at: cluster.world.nodes[node], queues: ["default"])
        try cluster.submit(cause == "delay" ? #""delay": 0.32"# : "", at: 0)
        cluster.world.run(for: .milliseconds(300))
        #expect(worker.received.isEmpty)
        if cause == "resumed queue" { _ = try cluster.request("PATCH", "/api/queues/default", #"{"paused": false}"#) }
        for task in running { try cluster.reportOutcome(task.lease, .completed([0x31])) }
        #expect(cluster.world.run(until: { worker.received.count == 1 }, atMost: .milliseconds(100)))
    }

    @Test func aTaskWakesNoWorkerOfAnotherQueue() throws {
        func messagesPerTask(idleWorkers: Int) throws -> Double {
            let cluster = try APICluster(nodes: 3)
            for number in 0..<idleWorkers {
                _ = try PollingWorker("idle\(number)", at: cluster.world.nodes[1], queues: ["other\(number)"])
            }
            let worker = try PollingWorker("w", at: cluster.world.nodes[1], queues: ["default"])
            return try costPerTask("apus_peer_messages_total", in: cluster, workers: [worker])
        }
        #expect(try messagesPerTask(idleWorkers: 20) < 1.1 * messagesPerTask(idleWorkers: 0))
    }

    @Test func manyRemoteWorkersAreWokenByOneBatch() throws {
        let cluster = try APICluster(nodes: 3)
        let workers = try (0..<10).map { try PollingWorker("w\($0)", at: cluster.world.nodes[1], isSlow: true) }
        cluster.world.run(for: .milliseconds(1100))
        try cluster.post(
            "/api/tasks/batch",
            "[" + Array(repeating: #"{"task_type": "work"}"#, count: 40).joined(separator: ",") + "]", at: 0)
        #expect(cluster.world.run(until: { workers.flatMap(\.received).count == 40 }, atMost: .milliseconds(300)))
    }
}
