import ApusMutator
import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

@Suite(.secondTier) struct ClusterTests {
    @Test func simulatedNodesCheckInvariantsInAnOptimizedBuild() {
        _ = ClusterFixture(WorldSettings(seed: 1, nodes: 1), starts: false)
        #expect(InvariantChecks.isEnabled)
    }

    /// Submits 100 tasks to five nodes, crashing two nodes midway.
    static func runCrashScenario(_ seed: UInt64) -> (hash: UInt64, accepted: Int, completed: Int, isWhole: Bool) {
        let cluster = ClusterFixture(WorldSettings(seed: seed, nodes: 5))
        guard cluster.waitUntilConverged() else { return (0, 0, 0, false) }
        for number in 0..<10 {
            cluster.world.schedule(after: .milliseconds(Int64(number) * 50)) { cluster.submit(10, to: number % 4) }
        }
        cluster.world.schedule(after: .milliseconds(300)) { cluster.world.nodes[4].crash(.kill) }
        cluster.world.schedule(after: .milliseconds(310)) { cluster.world.nodes[0].crash(.kill) }
        cluster.world.run(for: .seconds(2))
        cluster.world.nodes[0].start()
        cluster.world.nodes[4].start()
        let isWhole = cluster.waitUntilConverged()
        cluster.world.run(for: .seconds(5))
        let statuses = cluster.statuses(at: 1)
        return (
            cluster.world.traceHash, cluster.accepted.count, statuses.values.count { $0 == .completed }, isWhole
        )
    }

    @Test(arguments: TestScale.sample([1, 2, 3] as [UInt64], every: 3))
    func fiveNodesRunAHundredTasksAndSurviveCrashes(_ seed: UInt64) {
        let first = Self.runCrashScenario(seed)
        #expect(first.isWhole, "seed \(seed)")
        #expect(first.accepted >= 60, "seed \(seed)")
        #expect(first.completed == first.accepted, "seed \(seed)")
        #expect(Self.runCrashScenario(seed) == first, "seed \(seed)")
    }

    @Test func traceIsIndependentOfProcessHashSeed() async throws {
        var outputs: [[UInt8]] = []
        for _ in 0..<2 {
            let result = try await #require(processExitsWith: .success, observing: [\.standardOutputContent]) {
                print("trace \(ClusterTests.runCrashScenario(4).hash)")
            }
            outputs.append(result.standardOutputContent)
        }
        let lines = outputs.map {
            String(decoding: $0, as: UTF8.self).split(separator: "\n").filter { $0.hasPrefix("trace") }
        }
        #expect(lines[0].count == 1)
        #expect(lines[0] == lines[1])
    }

    @Test func differentSeedsGiveDifferentTraces() {
        #expect(Self.runCrashScenario(1).hash != Self.runCrashScenario(2).hash)
    }

    @Test func clusterWithoutRegistryIsFoundedByFirstSeed() {
        var settings = WorldSettings(seed: 1, nodes: 3)
        settings.hasRedis = false
        #expect(ClusterFixture(settings).waitUntilConverged())
    }

    @Test func acknowledgedTasksSurviveClusterWidePowerLoss() {
        for seed in UInt64(1)...5 {
            let cluster = ClusterFixture(WorldSettings(seed: seed, nodes: 3))
            #expect(cluster.waitUntilConverged(), "seed \(seed)")
            for node in 0..<3 { cluster.submit(20, to: node, HandlerScript(milliseconds: 2000)) }
            cluster.world.run(for: .milliseconds(300))
            #expect(cluster.accepted.count == 60, "seed \(seed)")
            for node in cluster.world.nodes { node.crash(.powerLoss) }
            cluster.world.run(for: .seconds(3))
            for node in cluster.world.nodes { node.start() }
            #expect(cluster.waitUntilConverged(timeout: .seconds(60)), "seed \(seed)")
            let statuses = cluster.statuses(at: 0)
            #expect(statuses.count == 60, "seed \(seed)")
        }
    }

    /// With two machines and no registry, neither can continue alone, so the tasks of the failed node do not fail over.
    @Test func outcomeIsRetainedUntilItsOwnerReturns() {
        var settings = WorldSettings(seed: 6, nodes: 2)
        settings.hasRedis = false
        settings.usesSeparateMachines = true
        let cluster = ClusterFixture(settings)
        #expect(cluster.waitUntilConverged())
        cluster.submit(8, to: 0, HandlerScript(milliseconds: 1000))
        cluster.world.run(for: .milliseconds(950))
        #expect(cluster.accepted.count == 8)
        cluster.world.nodes[0].crash(.powerLoss)
        cluster.world.run(for: .seconds(300))
        cluster.world.nodes[0].start()
        #expect(cluster.waitUntilConverged())
        cluster.world.run(for: .seconds(10))
        #expect(cluster.statuses(at: 0).values.count { $0 == .completed } == 8)
        let runs = cluster.accepted.map { cluster.world.observations.runs(of: $0.id).count }
        #expect(runs.count { $0 == 1 } == 4, "the other node's tasks are rerun: \(runs)")
    }

    @Test func pausedNodeIsRemovedAndRejoins() {
        for kind in [PauseKind.stopped, .asleep] {
            let cluster = ClusterFixture(WorldSettings(seed: 3, nodes: 3))
            #expect(cluster.waitUntilConverged())
            cluster.world.nodes[1].pause(kind)
            #expect(cluster.world.nodes[1].isPaused)
            // The other nodes converge on a view without the paused node.
            #expect(cluster.waitUntilConverged())
            cluster.world.nodes[1].resume()
            cluster.world.run(for: .milliseconds(10))
            #expect(cluster.waitUntilConverged(), "\(kind)")
            #expect(cluster.world.runningNodes.count == 3)
        }
    }

    @Test func nodeLeavesGracefullyAndRejoins() {
        let cluster = ClusterFixture(WorldSettings(seed: 5, nodes: 3))
        #expect(cluster.waitUntilConverged())
        cluster.submit(10, to: 2, HandlerScript(milliseconds: 300))
        cluster.world.run(for: .milliseconds(100))
        cluster.world.nodes[2].leave()
        #expect(
            cluster.waitUntil(timeout: .seconds(30)) {
                if case .down(.ended) = cluster.world.nodes[2].state { true } else { false }
            })
        #expect(cluster.waitUntilConverged())
        #expect(cluster.statuses(at: 0).count == 10)
        cluster.world.nodes[2].start()
        #expect(cluster.waitUntilConverged())
        // A node that was never a member can join as well.
        cluster.world.addNode().start()
        #expect(cluster.waitUntilConverged())
        #expect(cluster.world.runningNodes.count == 4)
    }

    @Test func nodeThatLostItsDiskGetsANewDiskID() {
        let cluster = ClusterFixture(WorldSettings(seed: 6, nodes: 3))
        #expect(cluster.waitUntilConverged())
        let before = cluster.world.nodes[1].inspect { $0.profile.disk }
        cluster.world.nodes[1].loseDisk()
        #expect(cluster.world.nodes[1].state == .down(.crashed(.kill)))
        cluster.world.run(for: .seconds(1))
        cluster.world.nodes[1].start()
        #expect(cluster.waitUntilConverged())
        #expect(cluster.world.nodes[1].inspect { $0.profile.disk } != before)
    }

    @Test func nodeDoesNotStartWithoutAnIntactCopyOfItsView() throws {
        let cluster = ClusterFixture(WorldSettings(seed: 7, nodes: 2))
        #expect(cluster.waitUntilConverged())
        let node = cluster.world.nodes[0]
        node.crash(.kill)
        for name in ["view", "view.copy"] { try #require(node.disk.damageFile(named: name, with: .bitFlip) != nil) }
        node.start()
        guard case .down(.refused) = node.state else {
            Issue.record("the node started: \(node.state)")
            return
        }
        node.loseDisk()
        node.start()
        #expect(node.isUp)
    }

    @Test func submissionOutcomeIsUnknownIfTheNodeCrashes() {
        let cluster = ClusterFixture(WorldSettings(seed: 8, nodes: 3))
        #expect(cluster.waitUntilConverged())
        cluster.submit(1, to: 0)
        cluster.world.nodes[0].crash(.kill)
        cluster.submit(1, to: 0)
        cluster.world.run(for: .seconds(1))
        #expect(cluster.unknownOutcomeCount == 2)
        #expect(cluster.accepted.isEmpty)
    }

    @Test func handlersFollowTheirScriptAndRunsAreRecorded() throws {
        let cluster = ClusterFixture(WorldSettings(seed: 9, nodes: 1))
        #expect(cluster.waitUntilConverged())
        let scripts = [
            HandlerScript(milliseconds: 100),
            HandlerScript(milliseconds: 100, outcome: .failsPermanently),
            HandlerScript(milliseconds: 0, outcome: .completes, resultBytes: 100),
        ]
        for script in scripts {
            cluster.submit(1, to: 0, script)
            cluster.world.run(for: .milliseconds(50))
        }
        cluster.world.run(for: .seconds(1))
        #expect(cluster.accepted.count == 3)
        let runs = cluster.world.observations.runs
        #expect(runs.count == 3)
        for (script, task) in zip(scripts, cluster.accepted) {
            let run = try #require(cluster.world.observations.runs(of: task.id).first)
            let ended = try #require(run.ended)
            #expect(abs((ended - run.began).milliseconds - Int64(script.milliseconds)) <= 2)
            #expect(run.end == (script.outcome == .failsPermanently ? .failed(isRetryable: false) : .completed))
        }
    }

    @Test func repeatedCrashesLeakNoJobs() {
        let cluster = ClusterFixture(WorldSettings(seed: 10, nodes: 3))
        #expect(cluster.waitUntilConverged())
        for round in 0..<(TestScale.isQuick ? 18 : 100) {
            let node = cluster.world.nodes[round % 3]
            cluster.submit(3, to: round % 3, HandlerScript(milliseconds: 300, outcome: .ignoresCancellation))
            cluster.world.run(for: .milliseconds(40))
            node.crash(round.isMultiple(of: 2) ? .kill : .powerLoss)
            cluster.world.run(for: .milliseconds(500))
            node.start()
        }
        #expect(cluster.world.nodes.map(\.leakedJobs) == [0, 0, 0])
    }

    @Test func handlerScriptsRoundTrip() {
        let script = HandlerScript(milliseconds: 12, outcome: .hangs, failures: 3, resultBytes: 4_000_000_000)
        #expect(HandlerScript(script.payload) == script)
        for text in ["", "[]", "[1,2,3]", "[1,9,3,4]", "[1,300,3,4]", "[1,1,3,4294967296]", "[1,a,3,4]", "{1,1,1,1}"] {
            #expect(HandlerScript(Array(text.utf8)) == nil, "\(text)")
        }
    }
}
