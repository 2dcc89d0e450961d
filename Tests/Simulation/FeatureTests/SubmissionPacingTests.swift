import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Tests how a busy node shares its time between producers of batches and workers.
@Suite(.secondTier) struct SubmissionPacingTests {
    private let cluster: APICluster

    init() throws {
        cluster = try APICluster { $0.busyNodes = [0] }
        cluster.world.nodes[0].disk.settings.syncLatency = .milliseconds(2)
        let request = LeaseRequest(worker: try #require(NodeName("absent")), taskTypes: ["backlog"])
        _ = try cluster.callService { await $0.workers.leaseTasks(request) }
        _ = try cluster.callService {
            await $0.submission.submit(Array(repeating: TaskSpec(type: "backlog"), count: 1000))
        }
        cluster.world.run(for: .seconds(1))
    }

    private func timeToSubmit(_ count: Int, keyPrefix: String? = nil, fields: String = "") throws -> Duration {
        let tasks = (0..<count).map { number in
            #"{"task_type": "work"\#(fields)\#(keyPrefix.map { #", "idempotency_key": "\#($0)\#(number)""# } ?? "")}"#
        }
        let start = cluster.world.now
        try cluster.post("/api/tasks/batch", "[" + tasks.joined(separator: ",") + "]")
        return cluster.world.now - start
    }

    /// Starts workers that lease about 2,000 tasks per second, and submits 125 tasks, which they lease in about 60 ms.
    private func startContention() throws {
        for name in ["v", "w"] { _ = try PollingWorker(name, at: cluster.world.nodes[0]) }
        _ = try timeToSubmit(125)
    }

    @Test(arguments: [nil, "key"]) func aBatchWaitsForWorkersOnABusyNode(keyPrefix: String?) throws {
        try startContention()
        let time = try timeToSubmit(16, keyPrefix: keyPrefix)
        #expect(time > .milliseconds(50) && time < .milliseconds(110), "\(time)")
    }

    @Test func aWorkerThatLeasesRarelyStillCountsAsActive() throws {
        _ = try timeToSubmit(1)
        try #require(try cluster.leaseReadyTasks().count == 1)
        cluster.world.run(for: .milliseconds(300))
        _ = try timeToSubmit(125)
        #expect(try timeToSubmit(16) > .milliseconds(50))
    }

    /// Such a batch is submitted twice, because its keys conflict at first. Waiting for itself would take 500 ms.
    @Test func aRepeatedBatchWithOtherFormattingDoesNotWaitForItself() throws {
        _ = try timeToSubmit(500, keyPrefix: "key")
        cluster.world.run(for: .seconds(1))
        try #require(try !cluster.leaseReadyTasks().isEmpty)
        #expect(try timeToSubmit(500, keyPrefix: "key", fields: #", "priority": 5"#) < .milliseconds(250))
    }

    @Test func aSmallSubmissionDoesNotWait() throws {
        try startContention()
        #expect(try timeToSubmit(15) < .milliseconds(10))
    }

    @Test func aBatchDoesNotWaitOnANodeWithSpareTime() throws {
        cluster.world.nodes[0].process?.load = 0.3
        try startContention()
        #expect(try timeToSubmit(16) < .milliseconds(10))
    }

    @Test func aBatchDoesNotWaitWhileTheBacklogIsShort() throws {
        try #require(try cluster.request("DELETE", "/api/tasks?task_type=backlog").status == 200)
        try startContention()
        #expect(try timeToSubmit(16) < .milliseconds(10))
    }

    @Test func aBatchDoesNotWaitWithoutWorkers() throws {
        _ = try timeToSubmit(500)
        #expect(try timeToSubmit(16) < .milliseconds(10))
    }
}
