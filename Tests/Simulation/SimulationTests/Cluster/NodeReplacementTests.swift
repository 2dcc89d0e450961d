import ApusMutator
import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusViews
import Testing

@testable import ApusSimulator

/// Tests nodes that return after the cluster has moved on without them, and registries that have lost their member
/// list.
@Suite(.secondTier) struct NodeReplacementTests {
    private let cluster = ClusterFixture(WorldSettings(seed: 11, nodes: 3))
    private var nodes: [SimulatedNode] { cluster.world.nodes }

    private func view(at node: SimulatedNode) -> View? { node.inspect { $0.view } ?? nil }

    private func replace(_ node: SimulatedNode) throws -> SimulatedNode {
        #expect(
            cluster.waitUntil(timeout: .seconds(20)) { view(at: nodes[0])?.member(node.name) == nil },
            "the node is still listed")
        let other = cluster.world.addNode(named: node.name)
        other.start()
        #expect(cluster.waitUntilConverged())
        #expect(view(at: other)?.members.count == 3)
        return other
    }

    private func isReplaced(_ node: SimulatedNode) -> Bool {
        if case .down(.ended(let reason)) = node.state { reason.contains("was replaced") } else { false }
    }

    private func waitForExitAsReplaced(_ node: SimulatedNode) -> Bool {
        cluster.waitUntil(timeout: .seconds(10)) { isReplaced(node) }
    }

    private func isolate(_ node: SimulatedNode) {
        for other in nodes.indices where other != node.index {
            cluster.world.network.cutPath(from: node.index, to: other)
            cluster.world.network.cutPath(from: other, to: node.index)
        }
    }

    @Test func nodeReplacedWhilePausedExitsAndReplacementStays() throws {
        #expect(cluster.waitUntilConverged())
        nodes[1].pause()
        let other = try replace(nodes[1])
        let identity = other.identity
        nodes[1].resume()
        #expect(waitForExitAsReplaced(nodes[1]), "\(nodes[1].state)")
        cluster.world.run(for: .seconds(5))
        #expect(other.identity == identity && cluster.isConverged, "\(other.state)")
    }

    @Test func restartedNodeGetsItsLedgerBackOnASlowNetwork() {
        #expect(cluster.waitUntilConverged())
        nodes[1].leave()
        #expect(cluster.waitUntil(timeout: .seconds(30)) { view(at: nodes[1]) == nil })
        cluster.world.network.setAllPaths(PathSettings(latency: .milliseconds(460), jitter: .zero))
        cluster.world.run(for: .seconds(5))
        nodes[1].start()
        #expect(cluster.waitUntilConverged(timeout: .seconds(120)))
        #expect(view(at: nodes[1])?.ledgers.count == 3)
    }

    /// In its stale view, the resumed node still holds the name, so every member appears to have responded.
    @Test func nodeReplacedWhilePausedMarksTaskListIncomplete() throws {
        #expect(cluster.waitUntilConverged())
        nodes[1].pause()
        let other = try replace(nodes[1])
        cluster.submit(5, to: other.index, HandlerScript(milliseconds: 600_000))
        #expect(cluster.waitUntil(timeout: .seconds(10)) { cluster.accepted.count == 5 })
        nodes[1].resume()
        nodes[1].callService {
            await $0.tasks.tasks(matching: TaskQuery())
        } _: { page in
            // The page is nil if the node exited before it could respond.
            #expect(page?.missing != [], "the node lists \(page?.tasks.count ?? 0) of 5 tasks")
        }
        #expect(waitForExitAsReplaced(nodes[1]))
    }

    @Test func nodeReplacedWhileDownExitsAndReplacementStays() throws {
        #expect(cluster.waitUntilConverged())
        nodes[1].crash(.kill)
        let other = try replace(nodes[1])
        let identity = other.identity
        for _ in 0..<2 {
            nodes[1].start()
            #expect(waitForExitAsReplaced(nodes[1]), "\(nodes[1].state)")
            #expect(other.identity == identity && cluster.isConverged, "\(other.state)")
        }
        other.crash(.kill)
        nodes[1].start()
        #expect(cluster.waitUntilConverged(), "the name is free again")
        #expect(cluster.world.runningNodes.count == 3)
    }

    /// A replacement node starts but cannot reach the cluster. Meanwhile the original node returns, and may then be
    /// partitioned too.
    @Test(arguments: [false, true]) func oneOfTwoPartitionedNodesWithTheSameNameExits(areBothCutOff: Bool) {
        #expect(cluster.waitUntilConverged())
        nodes[1].crash(.kill)
        let other = cluster.world.addNode(named: nodes[1].name)
        isolate(other)
        other.start()
        cluster.world.run(for: .seconds(3))
        nodes[1].start()
        #expect(
            cluster.waitUntil(timeout: .seconds(20)) { view(at: nodes[0])?.member(other.name)?.id == nodes[1].identity }
        )
        if areBothCutOff { isolate(nodes[1]) }
        cluster.world.run(for: .seconds(15))
        cluster.world.network.healAll()
        #expect(cluster.waitUntil(timeout: .seconds(90)) { isReplaced(other) || isReplaced(nodes[1]) })
        #expect(cluster.waitUntilConverged() && cluster.world.runningNodes.count == 3)
    }

    private final class ResponseBox: @unchecked Sendable { var outcome: RecoveryOutcome? }

    /// An operator forces a view on a partitioned node while the majority keeps running.
    @Test func forcedViewDoesNotOverrideAMajority() throws {
        #expect(cluster.waitUntilConverged())
        for other in [0, 2] {
            cluster.world.network.cutPath(from: 1, to: other)
            cluster.world.network.cutPath(from: other, to: 1)
        }
        #expect(cluster.waitUntil(timeout: .seconds(20)) { view(at: nodes[0])?.members.count == 2 })
        cluster.submit(10, to: 0)
        cluster.world.run(for: .seconds(1))
        let received = ResponseBox()
        nodes[1].callService({ await $0.admin.forceRecovery(abandoningLedgers: false) }) { received.outcome = $0 }
        #expect(
            cluster.waitUntil(timeout: .seconds(20)) {
                view(at: nodes[1]).map { $0.number > Limits.minimumForcedLead } ?? false
            })
        let identities = [nodes[0].identity, nodes[2].identity]
        cluster.world.network.healAll()
        #expect(cluster.waitUntilConverged(timeout: .seconds(60)))
        #expect([nodes[0].identity, nodes[2].identity] == identities, "recovery required the majority to return")
        #expect(view(at: nodes[0])?.losses == [])
        #expect(cluster.statuses(at: 1).count == 10)
    }

    @Test func forcedRecoveryIsRejectedWhileOtherNodesRespond() throws {
        #expect(cluster.waitUntilConverged())
        var path = PathSettings()
        path.passesDatagrams = false
        for other in [0, 2] {
            cluster.world.network.setPath(from: 1, to: other, path)
            cluster.world.network.setPath(from: other, to: 1, path)
        }
        cluster.world.run(for: .seconds(10))
        let received = ResponseBox()
        nodes[1].callService({ await $0.admin.forceRecovery(abandoningLedgers: false) }) { received.outcome = $0 }
        cluster.world.run(for: .seconds(5))
        guard case .rejected(let reason)? = received.outcome else {
            return #expect(Bool(false), "\(String(describing: received.outcome))")
        }
        #expect(reason.contains("responds at"))
    }

    @Test func newNodeJoinsRunningClusterAfterRegistryIsEmptied() throws {
        #expect(cluster.waitUntilConverged())
        let redis = try #require(cluster.world.redis)
        for isStopped in [false, true] {
            if isStopped {
                redis.stop()
                cluster.world.run(for: .seconds(20))
                redis.start(empty: true)
            } else {
                redis.flushAll()
            }
            let count = cluster.world.runningNodes.count
            cluster.world.addNode(seeds: []).start()
            #expect(cluster.waitUntilConverged(timeout: .seconds(15)), "after \(isStopped ? "a stop" : "a flush")")
            #expect(cluster.world.runningNodes.count == count + 1)
        }
    }

    /// Starting nodes have no cluster ID yet, which must not make them appear to belong to another cluster.
    @Test func nodesStartingTogetherSeeNoForeignNodes() {
        for seed in UInt64(1)...10 {
            let cluster = ClusterFixture(WorldSettings(seed: seed, nodes: 3))
            #expect(cluster.waitUntilConverged())
            for node in cluster.world.nodes {
                #expect(node.inspect { $0.foreignNodeNames } == [], "seed \(seed)")
            }
        }
    }
}
