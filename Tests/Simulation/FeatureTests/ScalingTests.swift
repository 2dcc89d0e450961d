import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// The autoscaling signal and the backlog alerts, for tasks that are spread over three nodes.
@Suite(.secondTier) struct ScalingTests {
    private let cluster: APICluster

    init() throws { cluster = try APICluster(nodes: 3) }

    private func slotsWanted(by queue: String = "default") throws -> (queue: Double, nodes: Int) {
        let response = try cluster.request("GET", "/api/scaling?queue=\(queue)")
        return (
            try #require(response["queues.0.slots_wanted"].flatMap(Double.init)),
            try #require(response["slots_wanted"].flatMap { Int($0) })
        )
    }

    private func submitForWorkers(_ count: Int) throws { for index in 0..<count { try cluster.submit(at: index % 3) } }

    private func submitForNodes(_ count: Int, milliseconds: UInt32) throws {
        let payload = String(decoding: HandlerScript(milliseconds: milliseconds).payload, as: UTF8.self)
        for _ in 0..<count {
            try cluster.post("/api/tasks", #"{"task_type": "\#(SimulatedHandler.taskType)", "payload": \#(payload)}"#)
        }
    }

    @Test(arguments: [10, 70]) func runningTasksKeepTheirSlotsWhenShortTasksFinish(seconds: Int) throws {
        try submitForWorkers(40)
        try #require(try cluster.leaseReadyTasks().count == 40)
        cluster.world.run(for: .seconds(seconds))
        try submitForNodes(1, milliseconds: 100)
        cluster.world.run(for: .seconds(2))
        let wanted = try slotsWanted()
        #expect((40..<42).contains(wanted.queue) && wanted.nodes == 1, "\(wanted)")
    }

    @Test func backlogBehindLongTasksAsksForMoreWorkers() throws {
        try submitForWorkers(6)
        try #require(try cluster.leaseReadyTasks().count == 6)
        try submitForWorkers(14)
        cluster.world.run(for: .seconds(130))
        let wanted = try slotsWanted()
        #expect(wanted.queue.rounded() == 6 + 20 && wanted.nodes == 0, "\(wanted)")
    }

    @Test func onlyTheNodesPartOfAMixedQueueScalesNodes() throws {
        try submitForWorkers(30)
        let running = try cluster.leaseReadyTasks()
        cluster.world.run(for: .seconds(30))
        for task in running { try cluster.reportOutcome(task.lease, .completed([0x31])) }
        try submitForWorkers(30)
        #expect(try slotsWanted().nodes == 0)
        try submitForNodes(60, milliseconds: 10_000)
        cluster.world.run(for: .seconds(12))
        let wanted = try slotsWanted()
        #expect((20...40).contains(wanted.nodes) && wanted.queue > 60, "\(wanted)")
    }

    @Test func sqsConsumersKeepTheirSlotsAndNeedNoNodes() throws {
        try cluster.createQueue("jobs")
        for index in 0..<20 { try cluster.send("long", to: "jobs", at: index % 3) }
        while try !cluster.receive(from: "jobs").isEmpty {}
        cluster.world.run(for: .seconds(70))
        try cluster.send("short", to: "jobs")
        #expect(try cluster.takeAllMessages(of: "jobs").count == 1)
        let wanted = try slotsWanted(by: "jobs")
        #expect((20..<21).contains(wanted.queue) && wanted.nodes == 0, "\(wanted)")
    }

    @Test func sqsDeadLettersAreNoBacklog() throws {
        try cluster.createQueue("Dead")
        try cluster.createQueue("retry", deadLetters: "Dead")
        try cluster.createQueue("jobs", deadLetters: "retry")
        for queue in ["Dead", "retry"] { try cluster.send("m", to: queue) }
        cluster.world.run(for: .seconds(70))
        #expect(try slotsWanted().nodes == 0)
        #expect(try cluster.callService(onNodeAt: 0) { await $0.monitoring.alerts() }.value.map(\.queue) == ["retry"])
        let series = try (0..<3).flatMap { try cluster.request("GET", "/metrics", at: $0).text.split(separator: "\n") }
            .filter { $0.hasPrefix("apus_sqs_dead_letters") && !$0.hasSuffix(" 0") }
        #expect(series.count == 1 && series.first?.contains(#"queue="dead-"#) == true, "\(series)")
    }
}
