import ApusMutator
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusNodeCore
@testable import ApusSimulator

/// Nodes that start again and again with empty disks, while dead letters and delayed tasks stay.
@Suite struct SuccessionTests {
    /// Why a node took no tasks.
    private final class Told: @unchecked Sendable { var reasons: Set<String> = [] }

    @Test(arguments: TestScale.sample([1, 2, 3] as [UInt64], every: 3))
    func ledgersOfEarlierStartsDoNotPileUp(seed: UInt64) throws {
        var settings = WorldSettings(seed: seed, nodes: 3)
        settings.spareLedgers = 2
        let colony = Colony(settings)
        let nodes = colony.world.nodes
        #expect(colony.untilWhole())
        func view() -> View? { nodes[0].inspect { $0.view } ?? nil }
        let told = Told()
        for round in 0..<8 {
            let node = 1 + round % 2
            var late = TaskSpec(type: SimulatedHandler.taskType, payload: HandlerScript(milliseconds: 20).payload)
            late.delay = 3_600_000
            let letter = TaskSpec(
                type: SimulatedHandler.taskType,
                payload: HandlerScript(milliseconds: 5, outcome: .failsPermanently).payload)
            let before = colony.accepted.count
            nodes[node].call({ [late] in await $0.submit([late, letter]) }) { outcomes in
                for case .accepted(let task) in outcomes ?? [] { colony.accepted.append(task) }
            }
            #expect(colony.until(.seconds(5)) { colony.accepted.count == before + 2 })
            colony.world.run(for: .seconds(1))
            nodes[node].loseDisk()
            nodes[node].start()
            let isReady = colony.until(.seconds(60)) {
                nodes[node].call({ await $0.notReadyReason() }) { told.reasons.insert(($0 ?? nil) ?? "") }
                guard colony.isWhole, let view = view() else { return false }
                return view.members.allSatisfy { member in
                    view.ledgers.contains { $0.founder == member.replica && $0.primary == member.replica }
                }
            }
            #expect(isReady, "each node has a ledger of its own, round \(round)")
        }
        #expect(try #require(view()).ledgers.count <= 3 + 2 + 1, "three nodes, and those that are spare")
        #expect(told.reasons.contains { $0.contains("the ledger of former member n") }, "\(told.reasons)")
        colony.world.run(for: .seconds(5))
        let statuses = colony.statuses(at: 0)
        #expect(colony.accepted.count == 16)
        #expect(statuses.values.count { $0 == .scheduled } == 8)
        #expect(statuses.count == 16)
    }
}
