import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Tests that workers on any node lease tasks in one global order across all owners.
@Suite(.secondTier) struct LeaseOrderTests {
    /// Returns a converged cluster in which the task type "t" is known.
    private static func makeCluster(_ seed: UInt64, nodes: Int = 3) throws -> ClusterFixture {
        let cluster = ClusterFixture(WorldSettings(seed: seed, nodes: nodes))
        #expect(cluster.waitUntilConverged())
        #expect(try lease(cluster, at: 0).isEmpty)
        cluster.world.run(for: .seconds(1))
        return cluster
    }

    private static func lease(
        _ cluster: ClusterFixture, at node: Int, max: Int = 1, queues: [String] = [], wait: Duration = .zero
    ) throws -> [LeasedTask] {
        let worker = try #require(NodeName("worker-\(node)"))
        let request = LeaseRequest(worker: worker, taskTypes: ["t"], queues: NameSet(queues), limit: max, wait: wait)
        guard case .tasks(let tasks, _) = try cluster.call(at: node, { await $0.workers.leaseTasks(request) }) else {
            Issue.record("no task was leased")
            return []
        }
        return tasks
    }

    @discardableResult
    private static func submit(
        _ cluster: ClusterFixture, at node: Int, _ count: Int, key: String? = nil, priority: Priority = .normal,
        queue: String = "default"
    ) throws -> [TaskID] {
        let specs = (0..<count).map { _ in TaskSpec(type: "t", priority: priority, queue: queue, fairnessKey: key) }
        var ids: [TaskID] = []
        for start in stride(from: 0, to: count, by: 500) {
            let part = Array(specs[start..<min(count, start + 500)])
            let outcomes = try cluster.call(at: node) { await $0.submission.submit(part) }
            for case .accepted(let task) in outcomes { ids.append(task.id) }
        }
        #expect(ids.count == count)
        return ids
    }

    /// Leases tasks from three nodes in turn until all ten tasks with the fairness key "small" have started. Returns
    /// the number of lease requests.
    private static func countStartsUntilSmallTenantIsDone(_ cluster: ClusterFixture) throws -> Int {
        var (starts, small) = (0, 0)
        while small < 10, starts < 100 {
            small += try lease(cluster, at: starts % 3).count { $0.spec.fairnessKey == "small" }
            starts += 1
        }
        return starts
    }

    @Test func highestPriorityTaskIsLeasedFirstAcrossOwners() throws {
        let cluster = try Self.makeCluster(51)
        try Self.submit(cluster, at: 0, 200, priority: .low)
        for _ in 0..<5 { #expect(try Self.lease(cluster, at: 0).first?.spec.priority == .low) }
        for node in 1...2 {
            try Self.submit(cluster, at: node, 1, priority: .high)
            cluster.world.run(for: .milliseconds(150))
            #expect(try Self.lease(cluster, at: 0).first?.spec.priority == .high)
        }
    }

    /// The worker's node removes a task from its list when it selects the task, but the owner may lease an older task
    /// instead.
    @Test func selectedTaskKeepsItsPlaceWhenTheOwnerLeasesAReturnedTaskInstead() throws {
        let cluster = try Self.makeCluster(59)
        let ids = try [1, 1, 1, 2, 1].flatMap { owner in
            cluster.world.run(for: .seconds(1))
            return try Self.submit(cluster, at: owner, 1)
        }
        func leaseNext(at node: Int) throws -> WorkerLease {
            try #require(try Self.lease(cluster, at: node, wait: .seconds(10)).first).lease
        }
        let returned = try leaseNext(at: 1)
        #expect(try [returned.attempt.id, leaseNext(at: 0).attempt.id] == [ids[0], ids[1]])
        _ = try cluster.call(at: 1) { await $0.workers.reportOutcomes([(returned, .unstarted)]) }
        #expect(try (0..<4).map { _ in try leaseNext(at: 0).attempt.id } == [ids[0], ids[2], ids[3], ids[4]])
    }

    /// Ten tasks queued behind 3,000 tasks of another tenant must all start within 20 leases, plus two per node.
    @Test func smallTenantIsNotStarvedByLargeTenantOnOtherOwners() throws {
        let cluster = try Self.makeCluster(52)
        try Self.submit(cluster, at: 0, 2000, key: "large")
        try Self.submit(cluster, at: 1, 1000, key: "large")
        for _ in 0..<10 { _ = try Self.lease(cluster, at: 0) }
        try Self.submit(cluster, at: 2, 10, key: "small")
        cluster.world.run(for: .milliseconds(150))
        #expect(try Self.countStartsUntilSmallTenantIsDone(cluster) <= 20 + 2 * 3)
    }

    /// Several nodes may pick the same task of the small tenant. The owner must then grant other tasks of that tenant,
    /// not of the tenant that is next in its local order.
    @Test func smallTenantIsNotStarvedOnASharedOwner() throws {
        let cluster = try Self.makeCluster(58)
        for node in 0..<3 { try Self.submit(cluster, at: node, 100, key: "large") }
        try Self.submit(cluster, at: 2, 10, key: "small")
        #expect(try Self.countStartsUntilSmallTenantIsDone(cluster) <= 20 + 2 * 3)
    }

    /// With 50 owners, a node's information about the other owners is at most 250 ms old.
    @Test(.disabled(if: TestScale.isQuick, "runs only with --thorough"))
    func orderHoldsWithFiftyOwnersWhenOneIsSlow() throws {
        let cluster = try Self.makeCluster(57, nodes: 50)
        for node in 0..<50 { try Self.submit(cluster, at: node, 8, key: "large") }
        for _ in 0..<5 { _ = try Self.lease(cluster, at: 0) }
        var slow = PathSettings()
        slow.latency = .milliseconds(150)
        for node in 0..<49 { cluster.world.network.setPath(from: 49, to: node, slow) }
        let bound = Duration.milliseconds(300)
        for node in [1, 17, 33] {
            try Self.submit(cluster, at: node, 1, priority: .high)
            cluster.world.run(for: bound)
            let begin = cluster.world.now
            #expect(try Self.lease(cluster, at: 0).first?.spec.priority == .high, "node \(node)")
            #expect(cluster.world.now - begin < slow.latency, "the slow node does not delay the response")
        }
        try Self.submit(cluster, at: 25, 10, key: "small")
        cluster.world.run(for: bound)
        #expect(try Self.countStartsUntilSmallTenantIsDone(cluster) <= 20 + 2 * 3)
    }

    /// A request for many tasks is filled immediately, and fairly across fairness keys.
    @Test func aLargeRequestIsFilledFromAllOwners() throws {
        let cluster = try Self.makeCluster(53)
        try Self.submit(cluster, at: 0, 400, key: "large")
        try Self.submit(cluster, at: 1, 100, key: "b")
        try Self.submit(cluster, at: 2, 100, key: "c")
        let tasks = try Self.lease(cluster, at: 0, max: 300)
        #expect(tasks.count == 300)
        for key in ["large", "b", "c"] {
            #expect((99...101).contains(tasks.count { $0.spec.fairnessKey == key }), "\(key)")
        }
        #expect(try Self.lease(cluster, at: 1, max: 1000).count == 300)
    }

    /// A paused owner may delay leases only until it is detected as slow.
    @Test func slowOwnerDoesNotDelayLeases() throws {
        let cluster = try Self.makeCluster(54)
        try Self.submit(cluster, at: 0, 50)
        try Self.submit(cluster, at: 1, 50)
        cluster.world.nodes[2].pause()
        var slow = 0
        for _ in 0..<20 {
            let begin = cluster.world.now
            #expect(try Self.lease(cluster, at: 0).count == 1)
            if cluster.world.now - begin > .milliseconds(40) { slow += 1 }
        }
        #expect(slow <= 1)
        cluster.world.nodes[2].resume()
    }

    @Test func waitingWorkerGetsNewTasksFromAnyOwner() throws {
        let cluster = try Self.makeCluster(55)
        for node in [1, 0, 2, 1] {
            let received = ResponseBox<[LeasedTask]>()
            let worker = try #require(NodeName("waiting"))
            let request = LeaseRequest(worker: worker, taskTypes: ["t"], wait: .seconds(20))
            cluster.world.nodes[0].callService({ await $0.workers.leaseTasks(request) }) { response in
                if case .tasks(let tasks, _)? = response { received.value = tasks }
            }
            cluster.world.run(for: .seconds(2))
            #expect(received.value == nil)
            try Self.submit(cluster, at: node, 1)
            #expect(cluster.world.run(until: { received.value != nil }, atMost: .milliseconds(100)))
            #expect(received.value?.count == 1)
        }
    }

    /// The diagnosis counts the tasks that are ahead on all nodes, and they are indeed leased first.
    @Test func diagnosisNamesNodesWithTasksAhead() throws {
        let cluster = try Self.makeCluster(56)
        try Self.submit(cluster, at: 0, 9)
        try Self.submit(cluster, at: 2, 3)
        cluster.world.run(for: .milliseconds(500))
        let outcomes = try cluster.call(at: 1) { await $0.submission.submit([TaskSpec(type: "t")]) }
        guard case .accepted(let task)? = outcomes.first,
            case .success(let diagnosis) = try cluster.call(
                at: 2, { await $0.captureResult { try await $0.tasks.diagnosis(of: task.id) } })
        else {
            Issue.record("expected a diagnosis")
            return
        }
        let names = [0, 2].compactMap { cluster.world.nodes[$0].identity?.name }
        #expect(diagnosis.explanation.reason == .behind && diagnosis.explanation.ahead == 12)
        #expect(diagnosis.explanation.detail.hasSuffix("of the same type (9 on \(names[0]), 3 on \(names[1]))."))
        for _ in 0..<12 { #expect(try Self.lease(cluster, at: 1).first?.lease.attempt.id != task.id) }
        #expect(try Self.lease(cluster, at: 1).first?.lease.attempt.id == task.id)
    }
}
