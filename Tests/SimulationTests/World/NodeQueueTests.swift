import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Nodes whose slots take some queues only.
@Suite struct NodeQueueTests {
    private static func colony(_ seed: UInt64, _ queues: [Int: [String]]) -> Colony {
        var settings = WorldSettings(seed: seed, nodes: 3)
        settings.queues = queues
        let colony = Colony(settings)
        #expect(colony.untilWhole())
        colony.world.run(for: .seconds(2))
        return colony
    }

    private static func submit(
        _ colony: Colony, at node: Int, _ count: Int, to queue: String, milliseconds: UInt32 = 20
    ) throws -> [TaskID] {
        let payload = HandlerScript(milliseconds: milliseconds).payload
        let specs = (0..<count).map { _ in TaskSpec(type: SimulatedHandler.taskType, payload: payload, queue: queue) }
        return try colony.ask(at: node) { await $0.submit(specs) }.compactMap {
            if case .accepted(let task) = $0 { task.id } else { nil }
        }
    }

    @Test func each_task_runs_at_a_node_that_takes_its_queue_whoever_owns_it() throws {
        let colony = Self.colony(61, [0: ["a"], 1: ["a", "b"]])
        var ids: [String: [TaskID]] = [:]
        for node in 0..<3 {
            for queue in ["a", "b", "c"] { ids[queue, default: []] += try Self.submit(colony, at: node, 40, to: queue) }
        }
        colony.world.run(for: .seconds(5))
        for (queue, takers) in ["a": [0, 1, 2], "b": [1, 2], "c": [2]] {
            let places = (ids[queue] ?? []).flatMap { colony.world.observations.runs(of: $0).map(\.node) }
            #expect(places.count == 120 && Set(places).isSubset(of: takers), "\(queue) at \(Set(places))")
        }
    }

    @Test func a_backlog_of_other_queues_holds_up_neither_owner_nor_thief() throws {
        let colony = Self.colony(62, [1: ["mail"], 2: ["reports"]])
        for node in 0..<2 { _ = try Self.submit(colony, at: node, 500, to: "bulk", milliseconds: 60_000) }
        for node in 0..<2 {
            let id = try #require(try Self.submit(colony, at: node, 1, to: "mail").first)
            colony.world.run(for: .milliseconds(10))
            #expect(colony.world.observations.runs(of: id).map(\.node) == [1], "of node \(node)")
        }
    }
}
