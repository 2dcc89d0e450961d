import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Tests dead letter operations, task changes and diagnoses on nodes that do not own the tasks.
@Suite(.secondTier) struct TaskChangeTests {
    /// Returns a three-node cluster whose first node owns `count` failed tasks.
    private static func makeClusterWithDeadLetters(_ count: Int) -> ClusterFixture {
        let cluster = ClusterFixture(WorldSettings(seed: 11, nodes: 3))
        #expect(cluster.waitUntilConverged())
        cluster.submit(count, to: 0, HandlerScript(milliseconds: 5, outcome: .failsPermanently))
        #expect(
            cluster.waitUntil(timeout: .seconds(20)) {
                cluster.accepted.count == count && cluster.world.observations.runs.count == count
            })
        cluster.world.run(for: .seconds(1))
        return cluster
    }

    /// Submits a task to the first node that is due in 10 minutes.
    private static func submitDelayedTask(to cluster: ClusterFixture) -> AcceptedTask? {
        let script = HandlerScript(milliseconds: 5)
        let submitted = cluster.response(from: 0) {
            await $0.submission.submit([
                TaskSpec(type: SimulatedHandler.taskType, payload: script.payload, delay: 600_000)
            ])
        }
        guard case .accepted(let task)? = submitted?.first else { return nil }
        return task
    }

    @Test func deadLetterIsRetriedFromAnyNodeAndKeepsItsHistory() throws {
        let cluster = Self.makeClusterWithDeadLetters(1)
        let id = try #require(cluster.accepted.first).id
        let page = cluster.response(from: 1) {
            await $0.tasks.tasks(matching: TaskQuery(statuses: [.failed], error: "scripted"))
        }
        #expect(page?.tasks.map(\.id) == [id])
        let none = cluster.response(from: 1) {
            await $0.tasks.tasks(matching: TaskQuery(statuses: [.failed], age: .seconds(3600)))
        }
        #expect(none?.tasks == [])
        guard
            case .success(.applied(let snapshot?))? = cluster.response(
                from: 2, { await $0.captureResult { try await $0.tasks.applyChange(.retry, to: id) } })
        else {
            Issue.record("the task was not retried")
            return
        }
        #expect(snapshot.run == 2)
        #expect(cluster.waitUntil(timeout: .seconds(10)) { cluster.world.observations.runs.count == 2 })
        cluster.world.run(for: .seconds(1))
        guard
            case .success(let diagnosis)? = cluster.response(
                from: 1, { await $0.captureResult { try await $0.tasks.diagnosis(of: id) } })
        else {
            Issue.record("expected a diagnosis")
            return
        }
        let kinds = diagnosis.transitions.map(\.kind)
        #expect(kinds.first == .accepted && kinds.count { $0 == .failed } == 2 && kinds.count { $0 == .retried } == 1)
        #expect(diagnosis.transitions.map(\.run) == diagnosis.transitions.map(\.run).sorted())
        #expect(diagnosis.transitions.first?.node == cluster.world.nodes[0].name)
        #expect(diagnosis.explanation.reason == .ended)
    }

    @Test func bulkChangeReachesEveryNodeAndStatusCountsDeadLetters() throws {
        let cluster = Self.makeClusterWithDeadLetters(20)
        cluster.submit(5, to: 1, HandlerScript(milliseconds: 5, outcome: .failsPermanently))
        cluster.world.run(for: .seconds(3))
        let report = cluster.response(from: 2) { await $0.monitoring.clusterReport() }
        #expect(report?.deadLetters.count == 25)
        #expect(report?.deadLetters.oldest != nil)
        let purged = cluster.response(from: 2) {
            await $0.deadLetters.changeDeadLetters(DeadLetterChange(isPurge: true, error: "another error"))
        }
        #expect(purged == DeadLetterChangeDocument(isPurge: true))
        let retried = cluster.response(from: 2) {
            await $0.deadLetters.changeDeadLetters(DeadLetterChange(isPurge: false, error: "scripted"))
        }
        #expect(retried?.count == 25 && retried?.left == 0 && retried?.missing == [])
        #expect(retried?.id.flatMap(RetryID.init)?.count == 25)
        #expect(cluster.waitUntil(timeout: .seconds(10)) { cluster.world.observations.runs.count == 50 })
        cluster.world.run(for: .seconds(1))
        let all = cluster.response(from: 0) { await $0.deadLetters.changeDeadLetters(DeadLetterChange(isPurge: true)) }
        #expect(all?.count == 25)
        let after = cluster.response(from: 1) { await $0.monitoring.clusterReport() }
        #expect(after?.deadLetters.count == 0)
    }

    @Test func delayedTaskIsDiagnosedAndChangedFromAnotherNode() throws {
        let cluster = ClusterFixture(WorldSettings(seed: 12, nodes: 3))
        #expect(cluster.waitUntilConverged())
        let task = try #require(Self.submitDelayedTask(to: cluster), "the task was not accepted")
        guard
            case .success(let diagnosis)? = cluster.response(
                from: 1, { await $0.captureResult { try await $0.tasks.diagnosis(of: task.id) } })
        else {
            Issue.record("expected a diagnosis")
            return
        }
        #expect(diagnosis.explanation.reason == .notDue)
        #expect(diagnosis.explanation.until != nil)
        let changed = cluster.response(from: 2) {
            await $0.captureResult {
                try await $0.tasks.applyChange(.change(priority: .critical, delay: 0), to: task.id)
            }
        }
        guard case .success(.applied(let snapshot?))? = changed else {
            Issue.record("the task was not changed")
            return
        }
        #expect(snapshot.spec.priority == .critical)
        #expect(cluster.waitUntil(timeout: .seconds(5)) { cluster.world.observations.runs.count == 1 })
        cluster.world.run(for: .seconds(1))
        let late = cluster.response(from: 2) {
            await $0.captureResult { try await $0.tasks.applyChange(.change(priority: .low, delay: nil), to: task.id) }
        }
        guard case .success(.rejected(.ended, _))? = late else {
            Issue.record("\(String(describing: late))")
            return
        }
    }

    /// The owner writes the entry while its permit is still valid, and loses the ledger before the entry commits.
    @Test(arguments: [true, false]) func uncommittedChangeIsReportedAsUnconfirmed(isCancellation: Bool) throws {
        let cluster = ClusterFixture(WorldSettings(seed: 12, nodes: 3))
        #expect(cluster.waitUntilConverged())
        let task = try #require(Self.submitDelayedTask(to: cluster), "the task was not accepted")
        cluster.world.run(for: .seconds(3))
        cluster.world.network.partition([[0], [1, 2]])
        cluster.world.schedule(after: .milliseconds(3500)) { cluster.world.network.healAll() }
        let received = cluster.response(from: 0) { service -> Result<Bool, TaskLookupError> in
            await service.captureResult { service -> Bool in
                if isCancellation {
                    _ = try await service.tasks.cancel(task.id)
                } else {
                    _ = try await service.tasks.applyChange(.change(priority: .critical, delay: nil), to: task.id)
                }
                return true
            }
        }
        guard case .failure(.unconfirmed)? = received else {
            Issue.record("\(String(describing: received))")
            return
        }
    }

    @Test func deadLettersSurviveOwnerFailure() throws {
        let cluster = Self.makeClusterWithDeadLetters(3)
        let id = try #require(cluster.accepted.first).id
        cluster.world.nodes[0].crash(.kill)
        cluster.world.run(for: .seconds(10))
        let page = cluster.response(from: 1) { await $0.tasks.tasks(matching: TaskQuery(statuses: [.failed])) }
        #expect(page?.tasks.count == 3)
        let received = cluster.response(from: 2) {
            await $0.captureResult { try await $0.tasks.applyChange(.retry, to: id) }
        }
        guard case .success(.applied(let snapshot?))? = received else {
            Issue.record("\(String(describing: received))")
            return
        }
        #expect(snapshot.run == 2 && snapshot.owner != cluster.world.nodes[0].name)
    }
}
