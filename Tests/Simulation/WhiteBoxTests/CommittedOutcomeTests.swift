import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire
import Testing

@testable import ApusNodeCore
@testable import ApusSimulator

/// Tests that no response reveals an outcome before it is committed (rule R5).
///
/// The latency between nodes is high, so a task that runs on its owner finishes long before its outcome is committed.
@Suite(.secondTier) struct CommittedOutcomeTests {
    private static func makeHighLatencyCluster() -> ClusterFixture {
        let cluster = ClusterFixture(WorldSettings(seed: 5, nodes: 3))
        #expect(cluster.waitUntilConverged())
        cluster.world.network.setAllPaths(PathSettings(latency: .milliseconds(50)))
        return cluster
    }

    /// Returns the first node's response, and whether the task's state on that node is fully committed at that moment.
    private static func call<Value: Sendable>(
        _ cluster: ClusterFixture, about id: TaskID, _ request: @escaping @Sendable (NodeService) async -> Value
    ) throws -> (response: Value, isCommitted: Bool) {
        let received = ResponseBox<Value>()
        cluster.world.nodes[0].callService({ service in
            guard let service = service as? NodeService else {
                preconditionFailure("expected a call that the node serves")
            }
            return await request(service)
        }) { received.value = $0 }
        cluster.world.run(until: { received.value != nil }, atMost: .seconds(15))
        return (try #require(received.value), isCommitted(cluster, id))
    }

    private static func isCommitted(_ cluster: ClusterFixture, _ id: TaskID) -> Bool {
        cluster.world.nodes[0].inspect { core in
            core.context.queue.onLoop { queue in
                queue.owner.task(id).map { queue.owner.isVisible($0) } ?? true
            }
        } ?? true
    }

    @Test func acceptanceDoesNotRevealAnUncommittedOutcome() {
        let cluster = Self.makeHighLatencyCluster()
        cluster.submit(1, to: 0, HandlerScript(milliseconds: 5))
        cluster.world.run(until: { !cluster.accepted.isEmpty }, atMost: .seconds(5))
        #expect(cluster.world.observations.runs.map(\.end) == [.completed])
        #expect(cluster.accepted.map(\.status) == [.pending])
    }

    /// The cancellation arrives either just after or just before the task finishes.
    @Test(arguments: [(5, CancelDecision.finished), (30, .requested)] as [(UInt32, CancelDecision)])
    func cancellationWaitsUntilTheOutcomeIsCommitted(_ milliseconds: UInt32, _ decision: CancelDecision) throws {
        let cluster = Self.makeHighLatencyCluster()
        cluster.submit(1, to: 0, HandlerScript(milliseconds: milliseconds, outcome: .ignoresCancellation))
        cluster.world.run(for: .milliseconds(20))
        let id = try #require(cluster.world.observations.runs.first).task
        let (reply, isCommitted) = try Self.call(cluster, about: id) { service in
            try? await service.node.rpc.call(.cancel, id, at: service.node.name, within: .seconds(5)).get()
        }
        #expect(reply?.decision == decision)
        #expect(reply?.record?.status == .completed)
        #expect(isCommitted)
    }

    /// The long poll expires before the task finishes, or while its outcome is being committed.
    @Test(arguments: [(5, TaskStatus.processing), (40, .completed), (70, .completed)])
    func expiringLongPollWaitsForTheCommit(_ milliseconds: Int, _ status: TaskStatus) throws {
        let cluster = Self.makeHighLatencyCluster()
        cluster.submit(1, to: 0, HandlerScript(milliseconds: 40))
        cluster.world.run(for: .milliseconds(20))
        let id = try #require(cluster.world.observations.runs.first).task
        let (lookup, isCommitted) = try Self.call(cluster, about: id) {
            await $0.tasks.task(id, wait: .milliseconds(milliseconds))
        }
        #expect(try lookup.requireSnapshot().status == status)
        #expect(isCommitted)
    }

    @Test func retryReturnsOnlyCommittedState() throws {
        let cluster = Self.makeHighLatencyCluster()
        cluster.submit(1, to: 0, HandlerScript(milliseconds: 5, outcome: .failsPermanently))
        cluster.world.run(for: .seconds(2))
        let id = try #require(cluster.accepted.first).id
        let (outcome, isCommitted) = try Self.call(cluster, about: id) {
            await $0.captureResult { try await $0.tasks.applyChange(.retry, to: id) }
        }
        guard case .success(.applied(let task?)) = outcome else {
            Issue.record("\(outcome)")
            return
        }
        #expect(task.run == 2)
        #expect(isCommitted)
    }

    @Test func listShowsPreviousStateUntilOutcomeIsCommitted() throws {
        let cluster = Self.makeHighLatencyCluster()
        cluster.submit(1, to: 0, HandlerScript(milliseconds: 5))
        cluster.world.run(for: .milliseconds(20))
        let id = try #require(cluster.world.observations.runs.first).task
        #expect(!Self.isCommitted(cluster, id))
        let received = ResponseBox<[TaskRecord]>()
        cluster.world.nodes[0].inspect { core in
            core.context.queue.onLoop { queue in
                queue.listTasks(ListRequest(TaskQuery(limit: 10), limit: 10)) { received.value = $0.tasks }
            }
        }
        let tasks = try #require(received.value)
        #expect(tasks.map(\.id) == [id] && tasks.map(\.status) == [.pending])
    }

    /// Limits the journal syncs per task. `scripts/bench cost` measures the same on real nodes.
    @Test func shortTaskNeedsFewSyncsAndIsAcceptedAsPending() {
        let cluster = ClusterFixture(WorldSettings(seed: 5, nodes: 3))
        #expect(cluster.waitUntilConverged())
        func journalGroupCount() -> UInt64 {
            cluster.world.nodes[0].inspect { $0.context.ledgerWriter.onLoop { $0.status.groups } } ?? 0
        }
        let before = journalGroupCount()
        for _ in 0..<100 {
            cluster.submit(1, to: 0, HandlerScript(milliseconds: 1))
            cluster.world.run(for: .milliseconds(20))
        }
        // The simulator briefly delays every second handler, so its outcome is written in a separate journal group.
        #expect((100..<180).contains(journalGroupCount() - before))
        #expect(cluster.accepted.count == 100 && cluster.accepted.allSatisfy { !$0.status.isFinal })
    }

    /// While an outcome waits to be written to the registry, the task may be retried and finish again.
    @Test func registryReceivesOnlyCommittedOutcomes() throws {
        let cluster = Self.makeHighLatencyCluster()
        let redis = try #require(cluster.world.redis)
        cluster.submit(1, to: 0, HandlerScript(milliseconds: 5))
        cluster.world.run(for: .milliseconds(20))
        let id = try #require(cluster.world.observations.runs.first).task
        let isEnqueued = cluster.world.nodes[0].inspect { core in
            guard let record = core.context.queue.onLoop({ $0.owner.task(id) }), record.status == .completed else {
                return false
            }
            core.context.registryActor.onLoop { $0.outcomes.enqueue(record) }
            return true
        }
        #expect(isEnqueued == true)
        cluster.world.run(for: .milliseconds(10))
        #expect(!Self.isCommitted(cluster, id))
        #expect(!redis.results.keys.contains(id))
        #expect(cluster.waitUntil(timeout: .seconds(5)) { redis.results.keys.contains(id) })
        #expect(Self.isCommitted(cluster, id))
    }
}
