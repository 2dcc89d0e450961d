import ApusMutator
import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Bounds the delays that the protocols add. The clock is virtual, so the speed of the test machine has no effect.
@Suite(.secondTier) struct ClusterTimingTests {
    private let cluster: APICluster
    private var runs: [Observations.HandlerRun] { cluster.world.observations.runs }

    init() throws {
        cluster = try APICluster(nodes: 3)
        cluster.world.run(for: .seconds(2))
    }

    private func submit(_ count: Int, milliseconds: UInt32, at node: Int) throws {
        let payload = String(decoding: HandlerScript(milliseconds: milliseconds).payload, as: UTF8.self)
        let task = #"{"task_type": "\#(SimulatedHandler.taskType)", "payload": \#(payload)}"#
        let tasks = Array(repeating: task, count: count).joined(separator: ",")
        try cluster.post("/api/tasks/batch", "[\(tasks)]", at: node)
    }

    @Test func workStealingKeepsAllSlotsBusy() throws {
        let start = cluster.world.now
        try submit(400, milliseconds: 50, at: 0)
        try cluster.wait(for: "all tasks") { runs.count { $0.end == .completed } == 400 }
        let makespan = try #require(runs.compactMap(\.ended).max()) - start
        let ideal = Duration.milliseconds(400 * 50) / (3 * cluster.world.settings.slots)
        #expect(makespan < ideal * 1.25)
    }

    /// Each idle node has asked each peer for tasks, so it is granted more than its slots when two peers get tasks at once.
    @Test func aStolenTaskDoesNotWaitBehindLongTasksWhileAnotherNodeIsIdle() throws {
        let slots = cluster.world.settings.slots
        try submit(slots, milliseconds: 3000, at: 0)
        try submit(slots, milliseconds: 3000, at: 1)
        cluster.world.run(for: .seconds(1))
        try submit(slots, milliseconds: 60_000, at: 0)
        try submit(slots, milliseconds: 60_000, at: 1)
        cluster.world.run(for: .seconds(4))
        #expect(runs.count { $0.ended == nil } == 2 * slots)
    }

    @Test(arguments: 0..<3) func aKilledNodesTasksRestartWithinHalfASecond(victim: Int) throws {
        try submit(2, milliseconds: 60_000, at: victim)
        cluster.world.run(for: .seconds(1))
        try #require(runs.map(\.node) == [victim, victim])
        cluster.world.nodes[victim].crash(.kill)
        cluster.world.run(for: .milliseconds(500))
        #expect(runs.count { $0.node != victim } == 2)
    }

    /// The thieves start the tasks that they hold while the owner is silent, and after one of them has replaced it.
    @Test(arguments: [10, 12, 14]) func aNewOwnerLearnsOfStolenTasksThatStart(shortTasks: Int) throws {
        try submit(10 * shortTasks, milliseconds: 20, at: 0)
        try submit(60, milliseconds: 5000, at: 0)
        while !runs.contains(where: { $0.ended == nil && cluster.world.now - $0.began > .milliseconds(20) }) {
            cluster.world.run(for: .milliseconds(1))
        }
        cluster.world.nodes[0].crash(.powerLoss)
        for _ in 0..<2 {
            cluster.world.run(for: .milliseconds(4500))
            let ledgers = cluster.world.runningNodes.flatMap { $0.inspect(\.servedLedgers) ?? [] }
            let leases = runs.filter { $0.ended == nil }.map { run in
                ledgers.lazy.compactMap { $0.copy.state[run.task]?.lease }.first
            }
            #expect(leases.map(\.?.isStarted) == Array(repeating: true, count: 2 * cluster.world.settings.slots))
        }
    }

    enum Silence: CaseIterable { case powerLoss, partition, pause }

    /// No peer can prove that a silent node has stopped, so its tasks wait for gossip's timeout and then for its permit to
    /// expire.
    @Test(arguments: Silence.allCases) func aSilentNodesTasksRestartWithinFourSeconds(_ silence: Silence) throws {
        let victim = try #require(Silence.allCases.firstIndex(of: silence))
        try submit(2, milliseconds: 60_000, at: victim)
        cluster.world.run(for: .seconds(1))
        try #require(runs.map(\.node) == [victim, victim])
        switch silence {
        case .powerLoss: cluster.world.nodes[victim].crash(.powerLoss)
        case .partition: cluster.world.network.partition([[victim], (0..<3).filter { $0 != victim }])
        case .pause: cluster.world.nodes[victim].pause()
        }
        cluster.world.run(for: .seconds(2))
        #expect(runs.count == 2, "the silent node's permit is still valid")
        cluster.world.run(for: .seconds(2))
        #expect(runs.count { $0.node != victim } == 2)
    }
}
