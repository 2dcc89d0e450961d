import ApusMutator
import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

/// Simulates a firewall between two nodes that passes only datagrams, so both nodes stay alive but have no link.
@Suite(.secondTier) struct RelayTests {
    @Test func outcomesAreRelayedWhenALinkIsDown() throws {
        let cluster = ClusterFixture(WorldSettings(seed: 21, nodes: 3))
        let world = cluster.world
        #expect(cluster.waitUntilConverged())
        // Submit more tasks than the owner has slots, so that the other nodes steal some.
        cluster.submit(12, to: 0, HandlerScript(milliseconds: 3000))
        world.run(for: .seconds(1))
        func runsAt(_ node: Int) -> Int {
            cluster.accepted.count { task in world.observations.runs(of: task.id).contains { $0.node == node } }
        }
        #expect(runsAt(1) > 0 && runsAt(2) > 0)
        var path = PathSettings()
        path.passesDatagrams = true
        for (from, to) in [(0, 1), (1, 0)] {
            world.network.setPath(from: from, to: to, path)
            world.network.cutPath(from: from, to: to)
        }
        world.network.resetConnections(between: 0, and: 1)
        world.run(for: .seconds(8))
        let statuses = cluster.statuses(at: 1)
        #expect(statuses.count == 12 && statuses.values.allSatisfy { $0 == .completed }, "\(statuses.values)")
        #expect(cluster.accepted.allSatisfy { world.observations.runs(of: $0.id).count == 1 }, "a task ran twice")
        #expect(world.nodes.allSatisfy { $0.isUp && $0.inspect { $0.view?.members.count } == 3 })
    }
}
