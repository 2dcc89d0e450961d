import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Names that nobody uses any more.
@Suite struct ForgettingTests {
    private final class Told: @unchecked Sendable {
        var types: [[String]] = []
        var flows: [NodeName] = []
    }

    private static func types(_ colony: Colony) -> [[String]] {
        let told = Told()
        for node in colony.world.runningNodes {
            node.call({ service in service.taskTypes }) { if let types = $0 { told.types.append(types) } }
        }
        colony.world.run(for: .milliseconds(10))
        return told.types
    }

    private static func serve(_ types: [String], _ colony: Colony, at node: Int) throws {
        let worker = try #require(NodeName("worker"))
        let request = LeaseRequest(worker: worker, taskTypes: types)
        colony.world.nodes[node].call({ await $0.leaseTasks(request) }) { _ in }
    }

    @Test func a_type_without_workers_and_tasks_goes_after_a_while() throws {
        var settings = WorldSettings(seed: 31, nodes: 3)
        settings.workerTypeRetention = .seconds(60)
        let colony = Colony(settings)
        #expect(colony.untilWhole())
        try Self.serve(["idle", "wanted"], colony, at: 0)
        colony.world.run(for: .seconds(1))
        var spec = TaskSpec(type: "wanted")
        spec.delay = 3_600_000
        colony.world.nodes[1].call({ [spec] in await $0.submit([spec]) }) { _ in }
        colony.world.run(for: .seconds(50))
        #expect(Self.types(colony).allSatisfy { $0.contains("idle") && $0.contains("wanted") })
        colony.world.run(for: .seconds(30))
        #expect(Self.types(colony).count == 3)
        #expect(Self.types(colony).allSatisfy { !$0.contains("idle") && $0.contains("wanted") })
        try Self.serve(["idle"], colony, at: 2)
        #expect(colony.until(.seconds(5)) { Self.types(colony).allSatisfy { $0.contains("idle") } })
    }

    /// Containers have a new name each time that they start.
    @Test func what_ran_for_a_node_is_forgotten_with_it() throws {
        let colony = Colony(WorldSettings(seed: 32, nodes: 3))
        #expect(colony.untilWhole())
        colony.submit(200, to: 2)
        let told = Told()
        func flows() -> [NodeName] {
            colony.world.nodes[0].call({ await $0.liveStats() }) {
                told.flows = $0?.nodes.values.flatMap(\.stolen).map(\.owner) ?? []
            }
            colony.world.run(for: .seconds(1))
            return told.flows
        }
        let name = try #require(colony.world.nodes[2].identity?.name)
        #expect(colony.until(.seconds(20)) { flows().contains(name) })
        colony.world.nodes[2].loseDisk()
        #expect(colony.untilWhole() && !flows().contains(name))
    }
}
