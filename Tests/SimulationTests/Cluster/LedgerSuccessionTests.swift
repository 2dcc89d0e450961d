import ApusMutator
import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

/// Tests nodes that restart repeatedly with empty disks while their dead letters and delayed tasks remain.
@Suite(.secondTier) struct LedgerSuccessionTests {
    /// Collects the reasons that nodes reported for not being ready.
    private final class ResponseBox: @unchecked Sendable { var reasons: Set<String> = [] }

    @Test(arguments: TestScale.sample([1, 2, 3] as [UInt64], every: 3))
    func ledgersOfEarlierStartsDoNotAccumulate(seed: UInt64) throws {
        var settings = WorldSettings(seed: seed, nodes: 3)
        settings.spareLedgers = 2
        let cluster = ClusterFixture(settings)
        let nodes = cluster.world.nodes
        #expect(cluster.waitUntilConverged())
        func view() -> View? { nodes[0].inspect { $0.view } ?? nil }
        let received = ResponseBox()
        for round in 0..<8 {
            let node = 1 + round % 2
            var delayed = TaskSpec(type: SimulatedHandler.taskType, payload: HandlerScript(milliseconds: 20).payload)
            delayed.delay = 3_600_000
            let failing = TaskSpec(
                type: SimulatedHandler.taskType,
                payload: HandlerScript(milliseconds: 5, outcome: .failsPermanently).payload)
            let before = cluster.accepted.count
            nodes[node].callService({ [delayed] in await $0.submission.submit([delayed, failing]) }) { outcomes in
                for case .accepted(let task) in outcomes ?? [] { cluster.accepted.append(task) }
            }
            #expect(cluster.waitUntil(timeout: .seconds(5)) { cluster.accepted.count == before + 2 })
            cluster.world.run(for: .seconds(1))
            nodes[node].loseDisk()
            nodes[node].start()
            let isReady = cluster.waitUntil(timeout: .seconds(60)) {
                nodes[node].callService({ await $0.health.notReadyReason() }) {
                    received.reasons.insert(($0 ?? nil) ?? "")
                }
                guard cluster.isConverged, let view = view() else { return false }
                return view.members.allSatisfy { member in
                    view.ledgers.contains { $0.founder == member.replica && $0.primary == member.replica }
                }
            }
            #expect(isReady, "each node has a ledger of its own, round \(round)")
        }
        #expect(
            try #require(view()).ledgers.count <= 3 + 2 + 1,
            "one ledger for each of three nodes, plus the spare ledgers")
        #expect(received.reasons.contains { $0.contains("the ledger of former member n") }, "\(received.reasons)")
        cluster.world.run(for: .seconds(5))
        let statuses = cluster.statuses(at: 0)
        #expect(cluster.accepted.count == 16)
        #expect(statuses.values.count { $0 == .scheduled } == 8)
        #expect(statuses.count == 16)
    }
}
