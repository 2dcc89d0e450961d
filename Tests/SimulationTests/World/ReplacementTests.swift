import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusViews
import Testing

@testable import ApusSimulator

/// Nodes that come back where others have gone on, and a registry that has forgotten who runs.
@Suite struct ReplacementTests {
    private let colony = Colony(WorldSettings(seed: 11, nodes: 3))
    private var nodes: [SimulatedNode] { colony.world.nodes }

    private func view(at node: SimulatedNode) -> View? { node.inspect { $0.view } ?? nil }

    private func replace(_ node: SimulatedNode) throws -> SimulatedNode {
        #expect(colony.until(.seconds(20)) { view(at: nodes[0])?.member(node.name) == nil }, "it is still listed")
        let other = colony.world.addNode(named: node.name)
        other.start()
        #expect(colony.untilWhole())
        #expect(view(at: other)?.members.count == 3)
        return other
    }

    private func isReplaced(_ node: SimulatedNode) -> Bool {
        if case .down(.ended(let reason)) = node.state { reason.contains("was replaced") } else { false }
    }

    private func endsAsReplaced(_ node: SimulatedNode) -> Bool { colony.until(.seconds(10)) { isReplaced(node) } }

    private func cutOff(_ node: SimulatedNode) {
        for other in nodes.indices where other != node.index {
            colony.world.network.cut(from: node.index, to: other)
            colony.world.network.cut(from: other, to: node.index)
        }
    }

    @Test func who_was_replaced_while_it_stood_still_ends_and_the_other_one_stays() throws {
        #expect(colony.untilWhole())
        nodes[1].pause()
        let other = try replace(nodes[1])
        let identity = other.identity
        nodes[1].resume()
        #expect(endsAsReplaced(nodes[1]), "\(nodes[1].state)")
        colony.world.run(for: .seconds(5))
        #expect(other.identity == identity && colony.isWhole, "\(other.state)")
    }

    /// By its old view it is itself who has the name, and so everybody answers.
    @Test func who_was_replaced_while_it_stood_still_takes_no_list_for_whole() throws {
        #expect(colony.untilWhole())
        nodes[1].pause()
        let other = try replace(nodes[1])
        colony.submit(5, to: other.index, HandlerScript(milliseconds: 600_000))
        #expect(colony.until(.seconds(10)) { colony.accepted.count == 5 })
        nodes[1].resume()
        nodes[1].call {
            await $0.tasks(matching: TaskQuery())
        } _: { page in
            // Nil: it has ended before it could answer.
            #expect(page?.missing != [], "it lists \(page?.tasks.count ?? 0) of 5 tasks")
        }
        #expect(endsAsReplaced(nodes[1]))
    }

    @Test func who_was_replaced_while_it_was_off_ends_and_the_other_one_stays() throws {
        #expect(colony.untilWhole())
        nodes[1].crash(.kill)
        let other = try replace(nodes[1])
        let identity = other.identity
        for _ in 0..<2 {
            nodes[1].start()
            #expect(endsAsReplaced(nodes[1]), "\(nodes[1].state)")
            #expect(other.identity == identity && colony.isWhole, "\(other.state)")
        }
        other.crash(.kill)
        nodes[1].start()
        #expect(colony.untilWhole(), "the name is free again")
        #expect(colony.world.runningNodes.count == 3)
    }

    /// A machine is to take a place, and reaches nobody. Meanwhile the old one comes back, and may be cut off in its turn.
    @Test(arguments: [false, true]) func of_two_with_one_name_that_have_not_met_one_ends(areBothCutOff: Bool) {
        #expect(colony.untilWhole())
        nodes[1].crash(.kill)
        let other = colony.world.addNode(named: nodes[1].name)
        cutOff(other)
        other.start()
        colony.world.run(for: .seconds(3))
        nodes[1].start()
        #expect(colony.until(.seconds(20)) { view(at: nodes[0])?.member(other.name)?.id == nodes[1].identity })
        if areBothCutOff { cutOff(nodes[1]) }
        colony.world.run(for: .seconds(15))
        colony.world.network.healAll()
        #expect(colony.until(.seconds(90)) { isReplaced(other) || isReplaced(nodes[1]) })
        #expect(colony.untilWhole() && colony.world.runningNodes.count == 3)
    }

    private final class Told: @unchecked Sendable { var outcome: RecoveryOutcome? }

    /// An operator forces a view at a node that is cut off, while the others go on.
    @Test func nobody_forces_a_view_on_a_majority() throws {
        #expect(colony.untilWhole())
        for other in [0, 2] {
            colony.world.network.cut(from: 1, to: other)
            colony.world.network.cut(from: other, to: 1)
        }
        #expect(colony.until(.seconds(20)) { view(at: nodes[0])?.members.count == 2 })
        colony.submit(10, to: 0)
        colony.world.run(for: .seconds(1))
        let told = Told()
        nodes[1].call({ await $0.forceRecovery(abandoningLedgers: false) }) { told.outcome = $0 }
        #expect(colony.until(.seconds(20)) { view(at: nodes[1]).map { $0.number > Limits.minimumForcedLead } ?? false })
        let identities = [nodes[0].identity, nodes[2].identity]
        colony.world.network.healAll()
        #expect(colony.untilWhole(.seconds(60)))
        #expect([nodes[0].identity, nodes[2].identity] == identities, "the majority had to return")
        #expect(view(at: nodes[0])?.losses == [])
        #expect(colony.statuses(at: 1).count == 10)
    }

    @Test func a_node_that_does_not_hear_the_others_forces_nothing_as_long_as_they_answer() throws {
        #expect(colony.untilWhole())
        var path = PathSettings()
        path.passesDatagrams = false
        for other in [0, 2] {
            colony.world.network.setPath(from: 1, to: other, path)
            colony.world.network.setPath(from: other, to: 1, path)
        }
        colony.world.run(for: .seconds(10))
        let told = Told()
        nodes[1].call({ await $0.forceRecovery(abandoningLedgers: false) }) { told.outcome = $0 }
        colony.world.run(for: .seconds(5))
        guard case .rejected(let reason)? = told.outcome else {
            return #expect(Bool(false), "\(String(describing: told.outcome))")
        }
        #expect(reason.contains("responds at"))
    }

    @Test func a_new_node_joins_those_that_run_though_the_registry_was_emptied() throws {
        #expect(colony.untilWhole())
        let redis = try #require(colony.world.redis)
        for isStopped in [false, true] {
            if isStopped {
                redis.stop()
                colony.world.run(for: .seconds(20))
                redis.start(empty: true)
            } else {
                redis.flush()
            }
            let count = colony.world.runningNodes.count
            colony.world.addNode(seeds: []).start()
            #expect(colony.untilWhole(.seconds(15)), "after \(isStopped ? "a stop" : "a flush")")
            #expect(colony.world.runningNodes.count == count + 1)
        }
    }

    /// Nobody has heard of another cluster, though those who begin have none yet.
    @Test func nodes_that_begin_together_take_nobody_for_a_stranger() {
        for seed in UInt64(1)...10 {
            let colony = Colony(WorldSettings(seed: seed, nodes: 3))
            #expect(colony.untilWhole())
            for node in colony.world.nodes {
                #expect(node.inspect { $0.foreignNodeNames } == [], "seed \(seed)")
            }
        }
    }
}
