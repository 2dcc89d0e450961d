import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusNodeCore
@testable import ApusSimulator

/// Tests nodes that start or restart without their peers, their disk or a correct clock.
@Suite(.secondTier) struct ClusterBootstrapTests {
    private final class LookupResults: @unchecked Sendable { var all: [TaskLookup] = [] }
    private final class ReplicaReplies: @unchecked Sendable { var all: [ReplicaReply] = [] }

    /// A partitioned first seed with an empty disk must not conclude from the silence that no cluster exists.
    @Test func withoutRegistryClusterFormsOnceMostSeedsAreUp() {
        var settings = WorldSettings(seed: 1, nodes: 3)
        settings.hasRedis = false
        let cluster = ClusterFixture(settings, starts: false)
        cluster.world.nodes[0].start()
        cluster.world.run(for: .seconds(30))
        #expect(cluster.world.nodes[0].inspect { $0.view } == .some(nil))
        cluster.world.nodes[1].start()
        #expect(cluster.waitUntilConverged())
        #expect(cluster.world.runningNodes.count == 2)
    }

    /// The others cannot know whether the crashed node has stored its first view, so they must not bootstrap.
    @Test func founderThatCrashesBeforeItRegistersTheClusterIsAwaited() throws {
        let cluster = ClusterFixture(WorldSettings(seed: 4, nodes: 3), starts: false)
        let world = cluster.world
        let redis = try #require(world.redis)
        redis.latency = .milliseconds(200)
        world.nodes[0].start()
        #expect(cluster.waitUntil(timeout: .seconds(10)) { redis.founder != nil })
        redis.condition = .full
        #expect(cluster.waitUntil(timeout: .seconds(1)) { world.nodes[0].inspect { $0.view != nil } == true })
        world.run(for: .seconds(1))
        let founded = world.nodes[0].inspect { $0.view?.cluster } ?? nil
        world.nodes[0].crash(.kill)
        redis.condition = .healthy
        try #require(founded != nil && redis.cluster == nil)

        for node in world.nodes.dropFirst() { node.start() }
        world.run(for: .seconds(60))
        #expect(world.nodes.dropFirst().allSatisfy { $0.inspect { $0.view } == .some(nil) })
        world.nodes[0].start()
        #expect(cluster.waitUntilConverged())
        #expect(world.nodes.allSatisfy { $0.inspect { $0.view?.cluster } == .some(founded) })
        #expect(cluster.waitUntil(timeout: .seconds(10)) { redis.cluster == founded && redis.founder == nil })
    }

    @Test func operatorCanDeleteTheClaimOfAFounderThatNeverReturns() throws {
        let cluster = ClusterFixture(WorldSettings(seed: 4, nodes: 3), starts: false)
        let redis = try #require(cluster.world.redis)
        redis.founder = NodeName("gone")
        for node in cluster.world.nodes { node.start() }
        cluster.world.run(for: .seconds(11))
        let blocker = cluster.world.nodes[0].inspect { $0.context.registryActor.onLoop { $0.discoveryBlocker } }
        #expect(blocker??.hasPrefix("gone began to bootstrap") == true && blocker??.hasSuffix(":founder") == true)
        redis.founder = nil
        #expect(cluster.waitUntilConverged(timeout: .seconds(10)))
    }

    /// A new node may learn late which cluster its registry belongs to. By then, another cluster may be listening at a
    /// former member's address.
    @Test func newNodeJoinsTheRightClusterAfterRegistryOutage() throws {
        let cluster = ClusterFixture(WorldSettings(seed: 6, nodes: 3))
        #expect(cluster.waitUntilConverged())
        let world = cluster.world
        let redis = try #require(world.redis)
        world.nodes[2].crash(.kill)
        let foreignNode = world.addForeignNode(at: 2, named: world.nodes[1].name)
        foreignNode.start()
        let newNode = world.addNode(seeds: [])
        redis.setReachable(false, from: 3)
        newNode.start()
        world.run(for: .seconds(3))
        #expect(foreignNode.inspect { $0.isConfirmed } == true)
        redis.setReachable(true, from: 3)
        #expect(cluster.waitUntilConverged())
        let view = newNode.inspect { $0.view } ?? nil
        #expect(view?.members.map(\.id.name) == [0, 1, 3].map { world.nodes[$0].name })
    }

    /// A restarted secondary remembers its last view. A former primary that was partitioned and replaced must not
    /// commit through that replica, even before the replica has reached any other node.
    @Test func restartedSecondaryRejectsAReplacedPrimary() throws {
        let cluster = ClusterFixture(WorldSettings(seed: 5, nodes: 3))
        #expect(cluster.waitUntilConverged())
        let nodes = cluster.world.nodes
        let name = nodes[0].name
        let ledger = try #require((nodes[1].inspect { $0.view } ?? nil)?.ledgers.first { $0.founder.name == name })
        nodes[0].leave()
        #expect(
            cluster.waitUntil(timeout: .seconds(30)) {
                let view = nodes[1].inspect { $0.view } ?? nil
                return view?.members.count == 2 && view?.ledger(ledger.id)?.term == ledger.term.next
            }, "the node's ledger has a new primary")
        nodes[1].crash(.kill)
        for other in [0, 2] {
            cluster.world.network.cutPath(from: 1, to: other)
            cluster.world.network.cutPath(from: other, to: 1)
        }
        nodes[1].start()
        #expect(cluster.waitUntil(timeout: .seconds(5)) { nodes[1].isUp })
        cluster.world.run(for: .seconds(1))
        let received = ReplicaReplies()
        nodes[1].inspect { core in
            let request = AppendRequest(
                ledger: ledger.id, term: ledger.term, previous: .start, entries: [], committed: 0, offerAfter: 0)
            core.context.replicas.onLoop { $0.handle(request) { received.all.append($0) } }
        }
        cluster.world.run(for: .seconds(1))
        #expect(received.all == [.sealed(ledger.term.next)])
    }

    @Test func nodeWithNewDiskAndEarlierClockGetsHigherGeneration() {
        for seconds in [0.3, 20] {
            let cluster = ClusterFixture(WorldSettings(seed: 2, nodes: 3))
            #expect(cluster.waitUntilConverged())
            let node = cluster.world.nodes[1]
            let before = node.identity
            cluster.world.run(for: .seconds(1))
            node.clock.jumpWallClock(by: .seconds(-100))
            node.loseDisk()
            cluster.world.run(for: .seconds(seconds))
            node.start()
            #expect(cluster.waitUntilConverged(timeout: .seconds(60)), "after \(seconds) s")
            #expect(cluster.world.runningNodes.count == 3, "after \(seconds) s: \(node.state)")
            #expect(before.map { $0.generation < node.identity?.generation ?? $0.generation } == true)
        }
    }

    /// A lookup may report an unknown task only after every node that could hold the task has responded.
    @Test func taskIsUnavailableWhileItsOnlyReplicaIsDown() {
        var settings = WorldSettings(seed: 3, nodes: 3)
        settings.copies = 1
        settings.hasRedis = false
        let cluster = ClusterFixture(settings)
        #expect(
            cluster.waitUntil(timeout: .seconds(30)) {
                cluster.world.runningNodes.allSatisfy { $0.inspect { $0.isConfirmed } == true }
            })
        cluster.world.run(for: .seconds(1))
        cluster.submit(1, to: 0, HandlerScript(milliseconds: 60_000))
        cluster.world.run(for: .seconds(1))
        #expect(cluster.accepted.count == 1)
        cluster.world.nodes[0].crash(.kill)
        let received = LookupResults()
        for wait in [0.1, 1, 5, 60] {
            cluster.world.run(for: .seconds(wait))
            for task in cluster.accepted {
                cluster.world.nodes[1].callService({ await $0.tasks.task(task.id, wait: nil) }) { response in
                    if let response { received.all.append(response) }
                }
            }
            cluster.world.run(for: .seconds(12))
        }
        #expect(received.all.count == 4)
        #expect(received.all.allSatisfy { if case .unavailable = $0 { true } else { false } }, "\(received.all)")
        cluster.world.nodes[0].start()
        cluster.world.run(for: .seconds(20))
        #expect(cluster.statuses(at: 1).count == 1, "the task is available again")
    }
}
