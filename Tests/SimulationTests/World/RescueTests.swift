import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusNodeCore
@testable import ApusSimulator

/// Tasks of which no copy is left that a view lists, or that a view has never known: other nodes may still have them.
@Suite struct RescueTests {
    private let colony = Colony(WorldSettings(seed: 8, nodes: 3))
    private var nodes: [SimulatedNode] { colony.world.nodes }

    /// Tasks that wait for a while, so that they are there when somebody asks.
    private func submit(_ count: Int, to node: Int) {
        let specs = (0..<count).map { _ in
            var spec = TaskSpec(
                type: SimulatedHandler.taskType, payload: HandlerScript(milliseconds: 20).payload)
            spec.delay = 120_000
            return spec
        }
        nodes[node].call({ await $0.submit(specs) }) { [colony] outcomes in
            for case .accepted(let task) in outcomes ?? [] { colony.accepted.append(task) }
        }
        _ = colony.until(.seconds(5)) { colony.accepted.count >= count }
    }

    private func ledger(of node: Int, at other: Int) -> LedgerAssignment? {
        (nodes[other].inspect { $0.view } ?? nil)?.ledgers.first { $0.founder.name == nodes[node].name }
    }

    /// Node 0 is alone with its ledger for a moment, and loses its disk in it. The backup that was released before has all
    /// but the last of it.
    private func loseTheOnlyListedCopy() throws -> (owner: Int, backup: Int) {
        #expect(colony.untilWhole())
        submit(20, to: 0)
        #expect(colony.accepted.count == 20)
        let name = try #require(ledger(of: 0, at: 0)?.backups.first?.name)
        let backup = try #require(nodes.first { $0.name == name }?.index)
        nodes[backup].pause()
        #expect(
            colony.world.run(until: { ledger(of: 0, at: 0)?.backups.isEmpty == true }, atMost: .seconds(20)),
            "it was never released")
        nodes[0].loseDisk()
        nodes[backup].resume()
        return (0, backup)
    }

    @Test func a_released_copy_is_used_when_all_listed_ones_are_lost() throws {
        let (owner, backup) = try loseTheOnlyListedCopy()
        colony.world.run(for: .seconds(5))
        #expect(colony.statuses(at: backup).isEmpty, "its node may come back with its disk")
        nodes[owner].start()
        #expect(colony.untilWhole())
        #expect(colony.until(.seconds(10)) { colony.statuses(at: backup).count == 20 })
    }

    @Test func an_operator_gives_up_a_copy_though_a_majority_is_there() throws {
        let (_, backup) = try loseTheOnlyListedCopy()
        colony.world.run(for: .seconds(5))
        let told = Told()
        nodes[backup].call({ await $0.forceRecovery(abandoningLedgers: false) }) { told.outcome = $0 }
        colony.world.run(for: .seconds(1))
        #expect(told.isRefused, "\(String(describing: told.outcome))")
        nodes[backup].call({ await $0.forceRecovery(abandoningLedgers: true) }) { told.outcome = $0 }
        colony.world.run(for: .seconds(12))
        #expect(told.isForced, "\(String(describing: told.outcome))")
        #expect(colony.until(.seconds(10)) { colony.statuses(at: backup).count == 20 })
        nodes[backup].call({ await $0.forceRecovery(abandoningLedgers: true) }) { told.outcome = $0 }
        colony.world.run(for: .seconds(1))
        #expect(told.isRefused, "\(String(describing: told.outcome))")
    }

    private final class Told: @unchecked Sendable {
        var outcome: RecoveryOutcome?
        var isForced: Bool { if case .forced? = outcome { true } else { false } }
        var isRefused: Bool { if case .rejected? = outcome { true } else { false } }
    }

    /// An operator goes on with a node that was away for long, and does not have what the others have taken meanwhile.
    ///
    /// - Parameter known: tasks that it has.
    private func goOnWithoutTheOthers(known: Int = 0) throws -> Int {
        #expect(colony.untilWhole())
        if known > 0 { submit(known, to: 0) }
        let name = try #require(ledger(of: 0, at: 0)?.backups.first?.name)
        let away = try #require(nodes.first { $0.name == name }?.index)
        nodes[away].crash(.kill)
        #expect(colony.untilWhole())
        submit(20, to: 0)
        #expect(colony.accepted.count == known + 20)
        for node in nodes where node.index != away { node.crash(.kill) }
        nodes[away].start()
        colony.world.run(for: .seconds(10))
        let told = Told()
        nodes[away].call({ await $0.forceRecovery(abandoningLedgers: false) }) { told.outcome = $0 }
        colony.world.run(for: .seconds(12))
        #expect(told.isForced, "\(String(describing: told.outcome))")
        #expect(colony.statuses(at: away).count == known)
        return away
    }

    /// It may be the last one soon.
    @Test func a_copy_that_was_offered_stays_while_there_are_too_few() throws {
        // A ledger without tasks would be deleted.
        let away = try goOnWithoutTheOthers(known: 1)
        let id = try #require(ledger(of: 0, at: away)?.id)
        nodes[0].start()
        func hasCopy() -> Bool {
            nodes[0].inspect { core in (core.copies + core.servedLedgers.map(\.copy)).contains { $0.id == id } }
                ?? false
        }
        #expect(colony.world.run(until: hasCopy, atMost: .seconds(1)))
        let isDropped = colony.world.run(until: { !hasCopy() }, atMost: .seconds(20))
        #expect(!isDropped)
        #expect(colony.until(.seconds(10)) { colony.statuses(at: away).count == 21 }, "it was never offered")
    }

    @Test func what_a_forced_view_did_not_know_is_taken_in() throws {
        let away = try goOnWithoutTheOthers()
        for node in nodes where node.index != away { node.start() }
        #expect(colony.untilWhole())
        #expect(colony.until(.seconds(10)) { colony.statuses(at: away).count == 20 })
        colony.world.run(for: .seconds(130))
        let statuses = colony.statuses(at: 0)
        #expect(statuses.count == 20 && statuses.values.allSatisfy { $0 == .completed })
        let runs = colony.accepted.map { colony.world.observations.runs(of: $0.id).count }
        #expect(runs.allSatisfy { $0 == 1 }, "two nodes have offered each of them")
    }

    @Test func a_disk_that_was_set_back_is_refused() throws {
        #expect(colony.untilWhole())
        let old = nodes[1].disk.snapshot()
        nodes[1].crash(.kill)
        colony.world.run(for: .seconds(2))
        nodes[1].start()
        #expect(colony.untilWhole())
        nodes[1].crash(.kill)
        nodes[1].disk.restore(old)
        nodes[1].start()
        #expect(
            colony.until(.seconds(20)) { nodes[1].state == .down(.ended(StoredNode.outdatedCopyMessage)) },
            "\(nodes[1].state)")
        nodes[1].start()
        #expect(nodes[1].state == .down(.refused(StoredNode.outdatedCopyMessage)))
        nodes[1].disk.wipe()
        nodes[1].start()
        #expect(colony.untilWhole())
        #expect(colony.world.runningNodes.count == 3)
    }
}
