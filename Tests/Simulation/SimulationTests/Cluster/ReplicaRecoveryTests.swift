import ApusMutator
import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

/// Tests the recovery of tasks from unlisted replicas, when all replicas in the view are lost or the view never covered
/// the tasks.
@Suite(.secondTier) struct ReplicaRecoveryTests {
    private let cluster = ClusterFixture(WorldSettings(seed: 8, nodes: 3))
    private var nodes: [SimulatedNode] { cluster.world.nodes }

    /// Submits delayed tasks, so that they are still unfinished when the test looks them up.
    private func submit(_ count: Int, to node: Int) {
        let specs = (0..<count).map { _ in
            var spec = TaskSpec(
                type: SimulatedHandler.taskType, payload: HandlerScript(milliseconds: 20).payload)
            spec.delay = 120_000
            return spec
        }
        nodes[node].callService({ await $0.submission.submit(specs) }) { [cluster] outcomes in
            for case .accepted(let task) in outcomes ?? [] { cluster.accepted.append(task) }
        }
        _ = cluster.waitUntil(timeout: .seconds(5)) { cluster.accepted.count >= count }
    }

    private func ledger(of node: Int, at other: Int) -> LedgerAssignment? {
        (nodes[other].inspect { $0.view } ?? nil)?.ledgers.first { $0.founder.name == nodes[node].name }
    }

    /// Wipes the disk of node 0 while it is the only listed replica of its ledger. The previously released secondary
    /// still has all but the latest entries.
    private func loseTheOnlyListedCopy() throws -> (owner: Int, secondary: Int) {
        #expect(cluster.waitUntilConverged())
        submit(20, to: 0)
        #expect(cluster.accepted.count == 20)
        let name = try #require(ledger(of: 0, at: 0)?.secondaries.first?.name)
        let secondary = try #require(nodes.first { $0.name == name }?.index)
        nodes[secondary].pause()
        #expect(
            cluster.world.run(until: { ledger(of: 0, at: 0)?.secondaries.isEmpty == true }, atMost: .seconds(20)),
            "the replica was never released")
        nodes[0].loseDisk()
        nodes[secondary].resume()
        return (0, secondary)
    }

    @Test func releasedReplicaIsUsedWhenAllListedReplicasAreLost() throws {
        let (owner, secondary) = try loseTheOnlyListedCopy()
        cluster.world.run(for: .seconds(5))
        #expect(cluster.statuses(at: secondary).isEmpty, "the replica's node may return with its disk")
        nodes[owner].start()
        #expect(cluster.waitUntilConverged())
        #expect(cluster.waitUntil(timeout: .seconds(10)) { cluster.statuses(at: secondary).count == 20 })
    }

    @Test func operatorCanAbandonAReplicaDespiteAMajority() throws {
        let (_, secondary) = try loseTheOnlyListedCopy()
        cluster.world.run(for: .seconds(5))
        let received = ResponseBox()
        nodes[secondary].callService({ await $0.admin.forceRecovery(abandoningLedgers: false) }) {
            received.outcome = $0
        }
        cluster.world.run(for: .seconds(1))
        #expect(received.isRejected, "\(String(describing: received.outcome))")
        nodes[secondary].callService({ await $0.admin.forceRecovery(abandoningLedgers: true) }) {
            received.outcome = $0
        }
        cluster.world.run(for: .seconds(12))
        #expect(received.isForced, "\(String(describing: received.outcome))")
        #expect(cluster.waitUntil(timeout: .seconds(10)) { cluster.statuses(at: secondary).count == 20 })
        nodes[secondary].callService({ await $0.admin.forceRecovery(abandoningLedgers: true) }) {
            received.outcome = $0
        }
        cluster.world.run(for: .seconds(1))
        #expect(received.isRejected, "\(String(describing: received.outcome))")
    }

    private final class ResponseBox: @unchecked Sendable {
        var outcome: RecoveryOutcome?
        var isForced: Bool { if case .forced? = outcome { true } else { false } }
        var isRejected: Bool { if case .rejected? = outcome { true } else { false } }
    }

    /// Forces recovery on a node that was down while the others accepted more tasks, and returns its index.
    ///
    /// - Parameter knownTasks: The number of tasks that are submitted before the node goes down.
    private func forceRecoveryOnStaleNode(knownTasks: Int = 0) throws -> Int {
        #expect(cluster.waitUntilConverged())
        if knownTasks > 0 { submit(knownTasks, to: 0) }
        let name = try #require(ledger(of: 0, at: 0)?.secondaries.first?.name)
        let staleNode = try #require(nodes.first { $0.name == name }?.index)
        nodes[staleNode].crash(.kill)
        #expect(cluster.waitUntilConverged())
        submit(20, to: 0)
        #expect(cluster.accepted.count == knownTasks + 20)
        for node in nodes where node.index != staleNode { node.crash(.kill) }
        nodes[staleNode].start()
        cluster.world.run(for: .seconds(10))
        let received = ResponseBox()
        nodes[staleNode].callService({ await $0.admin.forceRecovery(abandoningLedgers: false) }) {
            received.outcome = $0
        }
        cluster.world.run(for: .seconds(12))
        #expect(received.isForced, "\(String(describing: received.outcome))")
        #expect(cluster.statuses(at: staleNode).count == knownTasks)
        return staleNode
    }

    /// The offered replica may soon be the last one.
    @Test func offeredReplicaIsKeptWhileUnderReplicated() throws {
        // A ledger without tasks would be deleted.
        let staleNode = try forceRecoveryOnStaleNode(knownTasks: 1)
        let id = try #require(ledger(of: 0, at: staleNode)?.id)
        nodes[0].start()
        func hasCopy() -> Bool {
            nodes[0].inspect { core in (core.copies + core.servedLedgers.map(\.copy)).contains { $0.id == id } }
                ?? false
        }
        #expect(cluster.world.run(until: hasCopy, atMost: .seconds(1)))
        let isDropped = cluster.world.run(until: { !hasCopy() }, atMost: .seconds(20))
        #expect(!isDropped)
        #expect(
            cluster.waitUntil(timeout: .seconds(10)) { cluster.statuses(at: staleNode).count == 21 },
            "the replica was never offered")
    }

    @Test func tasksUnknownToAForcedViewAreAdopted() throws {
        let staleNode = try forceRecoveryOnStaleNode()
        for node in nodes where node.index != staleNode { node.start() }
        #expect(cluster.waitUntilConverged())
        #expect(cluster.waitUntil(timeout: .seconds(10)) { cluster.statuses(at: staleNode).count == 20 })
        cluster.world.run(for: .seconds(130))
        let statuses = cluster.statuses(at: 0)
        #expect(statuses.count == 20 && statuses.values.allSatisfy { $0 == .completed })
        let runs = cluster.accepted.map { cluster.world.observations.runs(of: $0.id).count }
        #expect(runs.allSatisfy { $0 == 1 }, "two nodes offered each task")
    }

    @Test func rolledBackDiskGetsNewIDsWhenTheNodeRestarts() throws {
        #expect(cluster.waitUntilConverged())
        let (old, before) = (nodes[1].disk.snapshot(), nodes[1].inspect(\.profile))
        nodes[1].crash(.kill)
        cluster.world.run(for: .seconds(2))
        nodes[1].start()
        #expect(cluster.waitUntilConverged())
        nodes[1].crash(.kill)
        nodes[1].disk.restore(old)
        nodes[1].start()
        #expect(
            cluster.waitUntil(timeout: .seconds(20)) {
                nodes[1].state == .down(.ended(StoredNode.outdatedCopyExitReason))
            }, "\(nodes[1].state)")
        nodes[1].start()
        #expect(cluster.waitUntilConverged(), "\(nodes[1].state), \(nodes[0].inspect { $0.view?.ledgers } as Any)")
        let after = nodes[1].inspect(\.profile)
        #expect(after?.disk != before?.disk && after?.store != before?.store)
        #expect(cluster.world.runningNodes.count == 3)
    }
}
