import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

/// Tests queue settings that apply across all nodes.
@Suite(.secondTier) struct QueueSettingsTests {
    private static func makeCluster(_ seed: UInt64, nodes: Int = 3) -> ClusterFixture {
        let cluster = ClusterFixture(WorldSettings(seed: seed, nodes: nodes))
        #expect(cluster.waitUntilConverged())
        return cluster
    }

    private static func changeQueueSettings(
        _ cluster: ClusterFixture, at node: Int, _ queue: String, _ fields: QueueField...
    ) throws {
        let outcome = cluster.response(from: node) { await $0.settings.changeSettings(.queue(queue, fields)) }
        guard case .applied? = outcome else {
            Issue.record("\(String(describing: outcome))")
            return
        }
    }

    private static func isPaused(_ cluster: ClusterFixture, at node: Int, _ queue: String) -> Bool? {
        cluster.response(from: node) { await $0.settings.currentSettings()?.queueSettings(named: queue).isPaused }
            ?? nil
    }

    @discardableResult
    private static func submit(
        _ cluster: ClusterFixture, at node: Int, _ count: Int, queue: String, milliseconds: UInt32 = 5,
        key: String? = nil,
        priority: Priority = .normal
    ) -> [TaskID] {
        let script = HandlerScript(milliseconds: milliseconds)
        let outcomes = cluster.response(from: node) {
            await $0.submission.submit(
                (0..<count).map { _ in
                    TaskSpec(
                        type: SimulatedHandler.taskType, payload: script.payload, priority: priority, queue: queue,
                        fairnessKey: key)
                })
        }
        return (outcomes ?? []).compactMap { if case .accepted(let task) = $0 { task.id } else { nil } }
    }

    private static func runs(_ cluster: ClusterFixture, of ids: [TaskID]) -> [ApusSimulator.Observations.HandlerRun] {
        let wanted = Set(ids)
        return cluster.world.observations.runs.filter { wanted.contains($0.task) }
    }

    @Test func pausedQueueStartsNoTasksUntilResumed() throws {
        let cluster = Self.makeCluster(31)
        try Self.changeQueueSettings(cluster, at: 2, "mail", .isPaused(true))
        var ids: [TaskID] = []
        for node in 0..<3 { ids += Self.submit(cluster, at: node, 5, queue: "mail") }
        let others = Self.submit(cluster, at: 1, 5, queue: "other")
        cluster.world.run(for: .seconds(5))
        #expect(ids.count == 15)
        #expect(Self.runs(cluster, of: ids).isEmpty)
        #expect(Self.runs(cluster, of: others).count == 5)
        let first = ids[0]
        guard
            case .success(let diagnosis)? = cluster.response(
                from: 2, { await $0.captureResult { try await $0.tasks.diagnosis(of: first) } })
        else {
            Issue.record("expected a diagnosis")
            return
        }
        #expect(diagnosis.explanation.reason == .queuePaused)
        // The queue stays paused after the node that owns some of its tasks fails.
        cluster.world.nodes[0].crash(.kill)
        cluster.world.run(for: .seconds(8))
        #expect(Self.runs(cluster, of: ids).isEmpty)
        try Self.changeQueueSettings(cluster, at: 1, "mail", .isPaused(false))
        #expect(cluster.waitUntil(timeout: .seconds(10)) { Set(Self.runs(cluster, of: ids).map(\.task)) == Set(ids) })
    }

    @Test func noNodeUsesOldSettingsAfterAChangeIsAcknowledged() throws {
        let cluster = Self.makeCluster(37)
        for node in 0..<3 {
            try Self.changeQueueSettings(cluster, at: node, "mail-\(node)", .isPaused(true))
            for other in 0..<3 { #expect(Self.isPaused(cluster, at: other, "mail-\(node)") == true) }
        }
        // A partitioned node that misses the change must have stopped using the old settings when the change is
        // acknowledged.
        for other in 0..<2 {
            cluster.world.network.cutPath(from: 2, to: other)
            cluster.world.network.cutPath(from: other, to: 2)
        }
        #expect(Self.isPaused(cluster, at: 2, "mail-0") == true)
        try Self.changeQueueSettings(cluster, at: 0, "mail-0", .isPaused(false))
        #expect(Self.isPaused(cluster, at: 1, "mail-0") == false)
        #expect(Self.isPaused(cluster, at: 2, "mail-0") == nil)
        cluster.world.network.healAll()
        #expect(cluster.waitUntil(timeout: .seconds(20)) { Self.isPaused(cluster, at: 2, "mail-0") == false })
    }

    @Test func rateLimitIsClusterWideAndSurvivesHomeFailure() throws {
        let cluster = Self.makeCluster(32)
        try Self.changeQueueSettings(cluster, at: 1, "mail", .rate(20_000))
        var ids: [TaskID] = []
        for node in 0..<3 { ids += Self.submit(cluster, at: node, 200, queue: "mail") }
        func countStarts(_ seconds: Int64) -> Int {
            let before = Self.runs(cluster, of: ids).count
            cluster.world.run(for: .seconds(seconds))
            return Self.runs(cluster, of: ids).count - before
        }
        cluster.world.run(for: .seconds(1))
        let steady = countStarts(8)
        #expect((152...162).contains(steady), "\(steady) of 160")
        let home = try #require(
            cluster.world.nodes[1].inspect {
                $0.view?.ledger($0.view?.shards[Int(KeyShard(of: "mail", in: .queue).rawValue)] ?? LedgerID(0))?.primary
                    .name
            } ?? nil)
        let index = try #require(cluster.world.nodes.firstIndex { $0.name == home })
        cluster.world.nodes[index].crash(.kill)
        let duringFailover = countStarts(2)
        #expect(duringFailover <= 44, "\(duringFailover) of 40 while the home is replaced")
        cluster.world.run(for: .seconds(6))
        let after = countStarts(5)
        #expect((95...102).contains(after), "\(after) of 100")
    }

    @Test func concurrencyLimitIsClusterWideAndSurvivesHomeFailure() throws {
        let cluster = Self.makeCluster(33)
        try Self.changeQueueSettings(cluster, at: 1, "mail", .concurrency(3))
        var ids: [TaskID] = []
        for node in 0..<3 { ids += Self.submit(cluster, at: node, 40, queue: "mail", milliseconds: 200) }
        var peakConcurrency = 0
        func trackConcurrency(_ seconds: Int64) {
            for _ in 0..<seconds * 100 {
                cluster.world.run(for: .milliseconds(10))
                peakConcurrency = max(peakConcurrency, Self.runs(cluster, of: ids).count { $0.end == nil })
            }
        }
        trackConcurrency(4)
        #expect(peakConcurrency == 3)
        let done = Self.runs(cluster, of: ids).count { $0.end == .completed }
        #expect(done >= 50, "\(done) of 60 in 4 s")
        cluster.world.nodes[0].crash(.kill)
        trackConcurrency(10)
        #expect(peakConcurrency == 3)
        #expect(
            cluster.waitUntil(timeout: .seconds(20)) {
                Set(Self.runs(cluster, of: ids).filter { $0.end == .completed }.map(\.task)).count == 120
            })
    }

    @Test func maxLengthIsClusterWide() throws {
        let cluster = Self.makeCluster(34)
        try Self.changeQueueSettings(cluster, at: 0, "mail", .maxLength(10), .isPaused(true))
        #expect(
            Self.submit(cluster, at: 1, 8, queue: "mail").count == 8,
            "the other nodes have capacity when this node has none")
        #expect(Self.submit(cluster, at: 2, 5, queue: "mail").count == 2)
        #expect(Self.submit(cluster, at: 0, 1, queue: "mail").isEmpty)
        #expect(Self.submit(cluster, at: 0, 3, queue: "other").count == 3)
    }

    @Test func floodingFairnessKeyDoesNotStarveAnother() throws {
        let cluster = Self.makeCluster(35)
        let flood = Self.submit(cluster, at: 0, 600, queue: "mail", milliseconds: 50, key: "flood")
        cluster.world.run(for: .milliseconds(300))
        let small = Self.submit(cluster, at: 0, 10, queue: "mail", milliseconds: 50, key: "small")
        #expect(
            cluster.waitUntil(timeout: .seconds(4)) {
                Self.runs(cluster, of: small).count { $0.end == .completed } == 10
            })
        #expect(Self.runs(cluster, of: flood).count < 400)
    }

    /// All slots on three nodes are busy, and each node has a backlog. Wherever an urgent task is submitted, at most
    /// one other task starts before it on the node that runs it.
    @Test(arguments: [0, 1, 2]) func urgentTaskWaitsForAtMostOneOtherStart(node: Int) throws {
        let cluster = Self.makeCluster(UInt64(36 + node))
        for node in 0..<3 {
            Self.submit(cluster, at: node, 60, queue: "default", milliseconds: 100, priority: .low)
        }
        cluster.world.run(for: .milliseconds(250))
        var worst = 0
        for _ in 0..<10 {
            let received = ResponseBox<(TaskID, Instant)>()
            let world = cluster.world
            world.nodes[node].callService({
                await $0.submission.submit([
                    TaskSpec(
                        type: SimulatedHandler.taskType, payload: HandlerScript(milliseconds: 100).payload,
                        priority: Priority(9) ?? .critical)
                ])
            }) { outcomes in
                if case .accepted(let task)? = outcomes?.first { received.value = (task.id, world.now) }
            }
            #expect(
                cluster.waitUntil(timeout: .seconds(5)) {
                    received.value.map { !Self.runs(cluster, of: [$0.0]).isEmpty } ?? false
                })
            let (id, accepted) = try #require(received.value)
            let own = Self.runs(cluster, of: [id])
            let run = try #require(own.first)
            // Handlers that get their slots in the same turn begin microseconds apart, in any order.
            let earlier = cluster.world.observations.runs.count {
                $0.node == run.node && $0.began > accepted && $0.began < run.began - .microseconds(100)
            }
            worst = max(worst, earlier)
            cluster.world.run(for: .milliseconds(37))
        }
        #expect(worst <= 1, "\(worst) starts were first at their node")
    }
}
