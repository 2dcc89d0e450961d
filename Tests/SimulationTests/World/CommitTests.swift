import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire
import Testing

@testable import ApusNodeCore
@testable import ApusSimulator

/// Rule R5: nobody is told an outcome that is not committed, whatever question its task comes up in.
///
/// The nodes are far from each other, so that a task of the node that runs it ends long before that is committed.
@Suite struct CommitTests {
    private final class Told<Value>: @unchecked Sendable { var value: Value? }

    private static func distant() -> Colony {
        let colony = Colony(WorldSettings(seed: 5, nodes: 3))
        #expect(colony.untilWhole())
        colony.world.network.setAllPaths(PathSettings(latency: .milliseconds(50)))
        return colony
    }

    /// The answer of the first node, and whether all that it knows of the task is committed at that moment.
    private static func ask<Value: Sendable>(
        _ colony: Colony, about id: TaskID, _ question: @escaping @Sendable (NodeService) async -> Value
    ) throws -> (answer: Value, isCommitted: Bool) {
        let told = Told<Value>()
        colony.world.nodes[0].call({ service in
            guard let service = service as? NodeService else { preconditionFailure("what a node serves") }
            return await question(service)
        }) { told.value = $0 }
        colony.world.run(until: { told.value != nil }, atMost: .seconds(15))
        return (try #require(told.value), isCommitted(colony, id))
    }

    private static func isCommitted(_ colony: Colony, _ id: TaskID) -> Bool {
        colony.world.nodes[0].inspect { core in
            core.context.components.queue.onLoop { queue in
                queue.owner.task(id).map { queue.owner.isVisible($0) } ?? true
            }
        } ?? true
    }

    @Test func an_acceptance_tells_no_end() {
        let colony = Self.distant()
        colony.submit(1, to: 0, HandlerScript(milliseconds: 5))
        colony.world.run(until: { !colony.accepted.isEmpty }, atMost: .seconds(5))
        #expect(colony.world.observations.runs.map(\.end) == [.completed])
        #expect(colony.accepted.map(\.status) == [.pending])
    }

    /// Asked when it has ended, and when it is about to.
    @Test(arguments: [(5, CancelDecision.finished), (30, .requested)] as [(UInt32, CancelDecision)])
    func a_cancellation_waits_for_the_end_that_it_tells(_ milliseconds: UInt32, _ decision: CancelDecision) throws {
        let colony = Self.distant()
        colony.submit(1, to: 0, HandlerScript(milliseconds: milliseconds, outcome: .ignoresCancellation))
        colony.world.run(for: .milliseconds(20))
        let id = try #require(colony.world.observations.runs.first).task
        let (reply, isCommitted) = try Self.ask(colony, about: id) { service in
            try? await service.node.rpc.call(.cancel, id, at: service.node.name, within: .seconds(5)).get()
        }
        #expect(reply?.decision == decision)
        #expect(reply?.record?.status == .completed)
        #expect(isCommitted)
    }

    @Test func a_new_run_is_told_with_a_committed_end_if_it_has_one() throws {
        let colony = Self.distant()
        colony.submit(1, to: 0, HandlerScript(milliseconds: 5, outcome: .failsPermanently))
        colony.world.run(for: .seconds(2))
        let id = try #require(colony.accepted.first).id
        let (outcome, isCommitted) = try Self.ask(colony, about: id) {
            await $0.result { try await $0.applyChange(.retry, to: id) }
        }
        guard case .success(.applied(let task?)) = outcome else {
            Issue.record("\(outcome)")
            return
        }
        #expect(task.run == 2)
        #expect(isCommitted)
    }

    @Test func a_list_has_a_task_whose_end_is_not_committed_as_it_was() throws {
        let colony = Self.distant()
        colony.submit(1, to: 0, HandlerScript(milliseconds: 5))
        colony.world.run(for: .milliseconds(20))
        let id = try #require(colony.world.observations.runs.first).task
        #expect(!Self.isCommitted(colony, id))
        let told = Told<[TaskRecord]>()
        colony.world.nodes[0].inspect { core in
            core.context.components.queue.onLoop { queue in
                queue.listTasks(ListRequest(TaskQuery(limit: 10), limit: 10)) { told.value = $0.tasks }
            }
        }
        let tasks = try #require(told.value)
        #expect(tasks.map(\.id) == [id] && tasks.map(\.status) == [.pending])
    }

    /// What a task costs: `scripts/bench cost` has the same of real nodes.
    @Test func a_brief_task_takes_few_syncs_and_is_accepted_as_pending() {
        let colony = Colony(WorldSettings(seed: 5, nodes: 3))
        #expect(colony.untilWhole())
        func groups() -> UInt64 { colony.world.nodes[0].inspect { $0.context.ledgerWriter.status.groups } ?? 0 }
        let before = groups()
        for _ in 0..<100 {
            colony.submit(1, to: 0, HandlerScript(milliseconds: 1))
            colony.world.run(for: .milliseconds(20))
        }
        // The simulator holds every second handler up for a moment: its outcome is a group of its own.
        #expect((100..<180).contains(groups() - before))
        #expect(colony.accepted.count == 100 && colony.accepted.allSatisfy { !$0.status.isFinal })
    }

    /// While a task waits for its turn to be written it may have been run again, and have ended again.
    @Test func the_registry_gets_no_end_that_is_not_committed() throws {
        let colony = Self.distant()
        let redis = try #require(colony.world.redis)
        colony.submit(1, to: 0, HandlerScript(milliseconds: 5))
        colony.world.run(for: .milliseconds(20))
        let id = try #require(colony.world.observations.runs.first).task
        let isItsTurn = colony.world.nodes[0].inspect { core in
            let actors = core.context.components
            guard let record = actors.queue.onLoop({ $0.owner.task(id) }), record.status == .completed else {
                return false
            }
            core.context.outcomes.enqueue(record)
            return true
        }
        #expect(isItsTurn == true)
        colony.world.run(for: .milliseconds(10))
        #expect(!Self.isCommitted(colony, id))
        #expect(!redis.results.keys.contains(id))
        #expect(colony.until(.seconds(5)) { redis.results.keys.contains(id) })
        #expect(Self.isCommitted(colony, id))
    }
}
