import ApusPrimitives
import Testing

@testable import ApusMembership

@Suite struct GossipClusterTests {
    func makeConvergedCluster(_ count: Int, seed: UInt64 = 1) -> VirtualCluster {
        var cluster = VirtualCluster(count, seed: seed)
        cluster.startAll()
        return cluster
    }

    /// Runs the cluster until `condition` holds, and returns the elapsed virtual time. Nil if `limit` passes first.
    func measureTime(
        _ cluster: inout VirtualCluster, within limit: Duration, until condition: (VirtualCluster) -> Bool
    ) -> Duration? {
        let start = cluster.now
        return cluster.run(for: limit, until: condition) ? cluster.now - start : nil
    }

    @Test(arguments: [2, 3, 5, 10, 40])
    func nodesJoiningThroughSeedConvergeWithinOneSecond(_ count: Int) throws {
        var cluster = VirtualCluster(count, seed: 3)
        for index in 0..<count { cluster.start(index, seeds: index == 0 ? [] : [0]) }
        let elapsed = try #require(measureTime(&cluster, within: .seconds(5)) { $0.isConverged(on: Array(0..<count)) })
        #expect(elapsed < .seconds(1))
        #expect(cluster.largestDatagramBytes <= GossipMessage.maximumBytes)
    }

    @Test func unavailableSeedsAreRetried() {
        var cluster = VirtualCluster(3, seed: 3)
        cluster.start(1, seeds: [0, 2])
        _ = cluster.run(for: .seconds(60))
        cluster.start(0, seeds: [])
        cluster.start(2, seeds: [])
        #expect(cluster.run(for: .seconds(11)) { $0.isConverged(on: [0, 1, 2]) })
    }

    @Test(arguments: 0..<20)
    func killWithExitProofIsDetectedWithinTenMilliseconds(_ seed: UInt64) throws {
        for count in [2, 3, 5] {
            var cluster = makeConvergedCluster(count, seed: seed)
            let survivors = Array(1..<count)
            cluster.kill(0, witnesses: survivors)
            let elapsed = try #require(
                measureTime(&cluster, within: .seconds(1)) { world in
                    survivors.allSatisfy { world.state(of: 0, at: $0) == .dead }
                })
            #expect(elapsed < .milliseconds(10))
        }
    }

    @Test(arguments: 0..<20)
    func killWithoutExitProofIsDetectedWithinTwoSeconds(_ seed: UInt64) throws {
        for unreachable in [false, true] {
            var cluster = makeConvergedCluster(3, seed: seed)
            cluster.reportsUnreachable = unreachable
            cluster.kill(2)
            let elapsed = try #require(
                measureTime(&cluster, within: .seconds(10)) { world in
                    [0, 1].allSatisfy { world.state(of: 2, at: $0) == .dead }
                })
            #expect(elapsed < .seconds(2))
        }
    }

    @Test func singleWitnessOnlyShortensSuspicion() throws {
        var cluster = makeConvergedCluster(5)
        cluster.kill(4, witnesses: [0])
        _ = cluster.run(for: .milliseconds(100))
        #expect([0, 1, 2, 3].allSatisfy { cluster.state(of: 4, at: $0) == .suspect })
        let elapsed = try #require(
            measureTime(&cluster, within: .seconds(10)) { world in
                [0, 1, 2, 3].allSatisfy { world.state(of: 4, at: $0) == .dead }
            })
        #expect(elapsed < .milliseconds(1200))
    }

    /// The other nodes get ICMP port-unreachable errors for their datagrams, which confirm the witness's proof.
    @Test(arguments: 0..<20) func unreachablePortsConfirmSingleWitnessWithinTenMilliseconds(_ seed: UInt64) throws {
        for count in [3, 5, 9] {
            var cluster = makeConvergedCluster(count, seed: seed)
            cluster.reportsUnreachable = true
            cluster.kill(0, witnesses: [1])
            let elapsed = try #require(
                measureTime(&cluster, within: .seconds(1)) { world in
                    (1..<count).allSatisfy { world.isExitProven(of: 0, at: $0) }
                })
            #expect(elapsed < .milliseconds(10))
        }
    }

    @Test func exitIsNotProvenWithoutWitness() {
        var cluster = makeConvergedCluster(5)
        cluster.reportsUnreachable = true
        cluster.kill(4)
        _ = cluster.run(for: .seconds(10))
        for observer in 0..<4 {
            #expect(cluster.state(of: 4, at: observer) == .dead)
            #expect(!cluster.isExitProven(of: 4, at: observer))
        }
    }

    @Test func soleSurvivorDetectsTwoKillsImmediately() {
        var cluster = makeConvergedCluster(3)
        cluster.kill(1, witnesses: [0, 2])
        cluster.kill(2, witnesses: [0])
        #expect(
            cluster.run(for: .milliseconds(10)) {
                $0.state(of: 1, at: 0) == .dead && $0.state(of: 2, at: 0) == .dead
            })
    }

    @Test func falseExitProofIsRefuted() {
        for seed in 0..<20 as Range<UInt64> {
            var cluster = makeConvergedCluster(5, seed: seed)
            cluster.deliver(.exitProof(VirtualCluster.node(3)), to: 0)
            #expect(cluster.state(of: 3, at: 0) == .suspect)
            _ = cluster.run(for: .seconds(5))
            #expect(cluster.isConverged(on: [0, 1, 2, 3, 4]))
            #expect(cluster.nodes[3].generation == 1)
        }
    }

    @Test(arguments: 0..<10)
    func tenPercentPacketLossCausesNoFalseDeaths(_ seed: UInt64) {
        var cluster = makeConvergedCluster(5, seed: seed)
        cluster.lossRate = 0.1
        _ = cluster.run(for: .seconds(60))
        for observer in 0..<5 { #expect(!cluster.changes(at: observer).contains { $0.state == .dead }) }
        cluster.lossRate = 0
        #expect(cluster.run(for: .seconds(35)) { $0.isConverged(on: [0, 1, 2, 3, 4]) })
    }

    @Test func restartedNodeReplacesPreviousGeneration() {
        var cluster = makeConvergedCluster(3)
        cluster.kill(2)
        cluster.restart(2, seeds: [0])
        #expect(cluster.run(for: .seconds(1)) { $0.isConverged(on: [0, 1, 2]) })
        #expect(cluster.changes(at: 0).suffix(2).map(\.state) == [.dead, .alive])
    }

    @Test(arguments: 0..<10)
    func nodeThatCannotSendRejoinsAfterHealing(_ seed: UInt64) {
        // Node 2 receives all datagrams, but none of its own arrive.
        var cluster = makeConvergedCluster(3, seed: seed)
        cluster.cutLinks(from: [2], to: [0, 1])
        #expect(cluster.run(for: .seconds(5)) { $0.isConverged(on: [0, 1]) })
        _ = cluster.run(for: .seconds(Int64(seed) * 3))
        #expect(cluster.state(of: 1, at: 0) == .alive && cluster.state(of: 0, at: 1) == .alive)
        cluster.heal()
        #expect(cluster.run(for: .seconds(25)) { $0.isConverged(on: [0, 1, 2]) })
        #expect(cluster.nodes[0].generation == 1 && cluster.nodes[1].generation == 1)
    }

    @Test(arguments: 0..<10)
    func nodeThatCannotReceiveDoesNotKillOthers(_ seed: UInt64) {
        // Node 2 can send but not receive, so it suspects every other node.
        var cluster = makeConvergedCluster(3, seed: seed)
        cluster.cutLinks(from: [0, 1], to: [2])
        _ = cluster.run(for: .seconds(30))
        #expect(cluster.state(of: 2, at: 0) == .dead && cluster.state(of: 2, at: 1) == .dead)
        #expect(cluster.state(of: 1, at: 0) == .alive && cluster.state(of: 0, at: 1) == .alive)
        cluster.heal()
        #expect(cluster.run(for: .seconds(25)) { $0.isConverged(on: [0, 1, 2]) })
    }

    @Test(arguments: 0..<10)
    func indirectProbesBridgeOneBrokenLink(_ seed: UInt64) {
        var cluster = makeConvergedCluster(4, seed: seed)
        cluster.partition([0], [1])
        _ = cluster.run(for: .seconds(60))
        for observer in 0..<4 { #expect(cluster.changes(at: observer).allSatisfy { $0.state == .alive }) }
    }

    @Test(arguments: 0..<5)
    func isolatedNodeRejoins(_ seed: UInt64) {
        var cluster = makeConvergedCluster(3, seed: seed)
        cluster.partition([2], [0, 1])
        #expect(
            cluster.run(for: .seconds(30)) {
                $0.isConverged(on: [0, 1]) && $0.nodes[2].machine.livingOthers.isEmpty
            })
        // Meanwhile, the two connected nodes have agreed on a new view.
        for index in [0, 1] {
            cluster.deliver(.viewChanged(number: 2), to: index)
        }
        _ = cluster.run(for: .seconds(120))
        cluster.heal()
        #expect(cluster.run(for: .seconds(21)) { $0.isConverged(on: [0, 1, 2]) })
        #expect(cluster.nodes.map(\.generation) == [1, 1, 2])
    }

    @Test(arguments: 0..<5)
    func evenPartitionHeals(_ seed: UInt64) {
        var cluster = makeConvergedCluster(4, seed: seed)
        cluster.partition([0, 3], [1, 2])
        #expect(cluster.run(for: .seconds(30)) { $0.isConverged(on: [0, 3]) && $0.isConverged(on: [1, 2]) })
        cluster.heal()
        #expect(cluster.run(for: .seconds(60)) { $0.isConverged(on: [0, 1, 2, 3]) })
    }

    @Test func pausedNodeRejoinsWithNewGenerationAndKillsNoPeer() {
        for seed in 0..<10 as Range<UInt64> {
            var cluster = makeConvergedCluster(3, seed: seed)
            cluster.pause(2)
            #expect(
                cluster.run(for: .seconds(10)) {
                    $0.state(of: 2, at: 0) == .dead && $0.state(of: 2, at: 1) == .dead
                })
            cluster.resume(2)
            #expect(cluster.run(for: .seconds(25)) { $0.isConverged(on: [0, 1, 2]) })
            #expect(cluster.nodes.map(\.generation) == [1, 1, 2])
        }
    }

    @Test func leaveSpreadsWithinOneSecondAndIsNeverSeenAsDeath() {
        for seed in 0..<10 as Range<UInt64> {
            var cluster = makeConvergedCluster(6, seed: seed)
            cluster.deliver(.leave, to: 5)
            #expect(
                cluster.run(for: .seconds(1)) { world in
                    (0..<5).allSatisfy { world.state(of: 5, at: $0) == .left }
                })
            _ = cluster.run(for: .seconds(60))
            for observer in 0..<5 { #expect(!cluster.changes(at: observer).contains { $0.state == .dead }) }
            #expect(cluster.isConverged(on: [0, 1, 2, 3, 4]))
            #expect(!cluster.nodes[5].isRunning)
        }
    }

    @Test func sameSeedProducesSameTrace() {
        func trace(_ seed: UInt64) -> UInt64 {
            var cluster = makeConvergedCluster(5, seed: seed)
            cluster.lossRate = 0.2
            cluster.kill(3, witnesses: [0])
            _ = cluster.run(for: .seconds(20))
            return cluster.trace
        }
        #expect(trace(42) == trace(42))
        #expect(trace(42) != trace(43))
    }

    @Test func idleClusterSendsFewDatagrams() {
        var cluster = makeConvergedCluster(5)
        let before = cluster.datagrams
        _ = cluster.run(for: .seconds(60))
        // Each node sends a ping, an ack and three gossip messages, five times per second.
        #expect(cluster.datagrams - before <= 5 * 5 * 60 * 5 + 100)
    }
}
