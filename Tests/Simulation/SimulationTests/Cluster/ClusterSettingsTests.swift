import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

/// Tests changes to the cluster settings from any node.
@Suite(.secondTier) struct ClusterSettingsTests {
    private final class ResponseBox: @unchecked Sendable { var outcomes: [SettingsOutcome] = [] }

    private static func change(
        _ cluster: ClusterFixture, at node: Int, _ received: ResponseBox, _ queue: String, _ fields: QueueField...
    ) {
        cluster.world.nodes[node].callService({ await $0.settings.changeSettings(.queue(queue, fields)) }) { outcome in
            if let outcome { received.outcomes.append(outcome) }
        }
    }

    private static func settings(_ cluster: ClusterFixture) -> [ClusterSettings?] {
        cluster.world.runningNodes.map { $0.inspect { $0.view?.settings } ?? nil }
    }

    @Test func concurrentChangesAreAllAppliedExactlyOnce() throws {
        let cluster = ClusterFixture(WorldSettings(seed: 21, nodes: 3))
        #expect(cluster.waitUntilConverged())
        let received = ResponseBox()
        Self.change(cluster, at: 0, received, "mail", .isPaused(true))
        Self.change(cluster, at: 1, received, "mail", .weight(4))
        Self.change(cluster, at: 2, received, "mail", .timeout(5000))
        Self.change(cluster, at: 2, received, "other", .maxRetries(0))
        #expect(cluster.waitUntil(timeout: .seconds(10)) { received.outcomes.count == 4 })
        for outcome in received.outcomes {
            guard case .applied = outcome else {
                Issue.record("\(outcome)")
                return
            }
        }
        cluster.world.run(for: .seconds(1))
        let settings = Self.settings(cluster)
        let first = try #require(settings.first ?? nil)
        #expect(settings.count == 3 && settings.allSatisfy { $0 == first })
        #expect(
            first.queueSettings(named: "mail").isPaused && first.queueSettings(named: "mail").weight == 4
                && first.queueSettings(named: "mail").timeout == 5000)
        #expect(first.queueSettings(named: "other").maxRetries == 0)
        #expect(first.applied.count == 4)
    }

    @Test func changeSurvivesProposerCrashAndReachesRestartedNode() throws {
        let cluster = ClusterFixture(WorldSettings(seed: 22, nodes: 3))
        #expect(cluster.waitUntilConverged())
        let received = ResponseBox()
        Self.change(cluster, at: 2, received, "mail", .isPaused(true))
        cluster.world.nodes[0].crash(.kill)
        #expect(cluster.waitUntil(timeout: .seconds(10)) { received.outcomes.count == 1 })
        guard case .applied(let settings)? = received.outcomes.first else {
            Issue.record("\(received.outcomes)")
            return
        }
        #expect(settings.queueSettings(named: "mail").isPaused)
        cluster.world.nodes[0].start()
        #expect(cluster.waitUntilConverged())
        #expect(Self.settings(cluster).allSatisfy { $0?.queueSettings(named: "mail").isPaused == true })
    }

    /// Former members that the node has never seen may still be acting on the old settings.
    @Test func newlyStartedNodeWaitsForFencingDelayBeforeConfirming() {
        let cluster = ClusterFixture(WorldSettings(seed: 24, nodes: 3))
        #expect(cluster.waitUntilConverged())
        let node = cluster.world.nodes[2]
        node.crash(.kill)
        node.start()
        let start = cluster.world.now
        #expect(cluster.waitUntil(timeout: .seconds(1)) { node.inspect { $0.isConfirmed } == true })
        let received = ResponseBox()
        Self.change(cluster, at: 2, received, "mail", .isPaused(true))
        #expect(cluster.waitUntil(timeout: .seconds(10)) { received.outcomes.count == 1 })
        #expect(cluster.world.now - start >= Limits.fencingDelay)
        // Long after its start, the node knows every member that may still be acting.
        Self.change(cluster, at: 2, received, "mail", .isPaused(false))
        let requestedAt = cluster.world.now
        #expect(cluster.waitUntil(timeout: .seconds(10)) { received.outcomes.count == 2 })
        #expect(cluster.world.now - requestedAt < .seconds(1))
        #expect(received.outcomes.allSatisfy { if case .applied = $0 { true } else { false } })
    }

    @Test func changeIsUnconfirmedWithoutAMajority() {
        let cluster = ClusterFixture(WorldSettings(seed: 23, nodes: 3))
        #expect(cluster.waitUntilConverged())
        cluster.world.nodes[0].pause()
        cluster.world.nodes[1].pause()
        let received = ResponseBox()
        Self.change(cluster, at: 2, received, "mail", .isPaused(true))
        #expect(cluster.waitUntil(timeout: .seconds(20)) { received.outcomes.count == 1 })
        guard case .unconfirmed? = received.outcomes.first else {
            Issue.record("\(received.outcomes)")
            return
        }
    }
}
