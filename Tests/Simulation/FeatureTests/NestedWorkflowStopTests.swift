import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// An `apus.workflow` task has stopped only when its workflow has.
@Suite(.secondTier) struct NestedWorkflowStopTests {
    private static let nested =
        #""task_type": "apus.workflow", "payload": {"chain": [{"task_type": "work"}, {"task_type": "work"}]}"#
    private let cluster: APICluster

    init() throws { cluster = try APICluster(nodes: 3) }

    private func leaseOnlyTask() throws -> WorkerLease {
        cluster.world.run(for: .seconds(1))
        let tasks = try cluster.leaseReadyTasks()
        try #require(tasks.count == 1)
        return tasks[0].lease
    }

    @Test(arguments: ["", #", "group": "g""#], [false, true])
    func compensationWaitsForTheNestedStep(group: String, failsOver: Bool) throws {
        let workflow = try cluster.submitWorkflow(
            [
                "lock": #""compensate": {"task_type": "work"}"#,
                "inner": Self.nested + group + #", "depends_on": ["lock"]"#,
            ],
            #""always": {"task_type": "work"}"#)
        try cluster.reportOutcome(leaseOnlyTask(), .completed([0x31]))
        let step = try leaseOnlyTask()
        #expect(try cluster.request("DELETE", "/api/workflows/\(workflow)").status < 300)
        if failsOver { try cluster.killOwner(of: workflow) }
        cluster.world.run(for: .seconds(12))
        #expect(try cluster.runReadyTasks().isEmpty)
        try cluster.reportOutcome(step, .completed([0x31]))
        #expect(try cluster.runReadyTasks() == ["undo lock", "always"])
        try cluster.wait(for: workflow, toBe: "cancelled")
    }

    @Test(arguments: ["cancelled", "expired"]) func nextTaskOfAnOrderingKeyWaits(status: String) throws {
        let expiry = status == "expired" ? #", "expires_in": 3"# : ""
        let first = try cluster.post("/api/tasks", #"{\#(Self.nested), "ordering_key": "k"\#(expiry)}"#)
        try cluster.submit(#""ordering_key": "k", "payload": 2"#)
        let step = try leaseOnlyTask()
        if status == "cancelled" { #expect(try cluster.request("DELETE", "/api/tasks/\(first)").status == 202) }
        cluster.world.run(for: .seconds(5))
        #expect(try cluster.runReadyTasks().isEmpty)
        try cluster.reportOutcome(step, .completed([0x31]))
        #expect(try cluster.runReadyTasks() == ["2"])
        #expect(try cluster.get(first)["status"] == status)
    }

    @Test(arguments: ["failed", "cancelled"]) func retriedTaskEndsWithTheWorkflowThatWasAlreadyRetried(status: String)
        throws
    {
        let failure = LeaseOutcome.failed(TaskFailure(type: "test", message: "failed", isRetryable: false))
        let task = try cluster.post("/api/tasks", "{\(Self.nested)}")
        let first = try leaseOnlyTask()
        try cluster.reportOutcome(first, failure)
        try cluster.wait(for: task, toBe: "failed")
        for id in ["\(first.attempt.id)", task] {
            #expect(try cluster.request("POST", "/api/tasks/\(id)/retry").status == 200)
        }
        let second = try leaseOnlyTask()
        if status == "cancelled" { #expect(try cluster.request("DELETE", "/api/tasks/\(task)").status == 202) }
        try cluster.reportOutcome(second, failure)
        try cluster.wait(for: task, toBe: status)
        #expect(try cluster.runReadyTasks().isEmpty)
    }

    @Test func dryRunOfABulkCancellationCountsTheTaskAsStopping() throws {
        try cluster.post("/api/tasks", #"{\#(Self.nested), "queue": "q"}"#)
        _ = try leaseOnlyTask()
        let counts = try ["&dry_run=true", ""].map {
            try cluster.request("DELETE", "/api/tasks?queue=q" + $0)["stopping"]
        }
        #expect(counts == ["1", "1"])
    }

    @Test func workflowThatCompletesDespiteTheCancellationIsCompensated() throws {
        let inner =
            #""task_type": "apus.workflow", "payload": {"chain": [{"task_type": "work"}]}, "compensate": {"task_type": "work"}"#
        let workflow = try cluster.submitWorkflow(["inner": inner, "next": #""depends_on": ["inner"]"#])
        let step = try leaseOnlyTask()
        _ = try cluster.request("DELETE", "/api/workflows/\(workflow)")
        cluster.world.run(for: .seconds(1))
        try cluster.reportOutcome(step, .completed([0x31]))
        #expect(try cluster.runReadyTasks() == ["undo inner"])
    }

    @Test func runsOfAScheduleDoNotOverlap() throws {
        #expect(
            try cluster.request(
                "PUT", "/api/schedules/s", #"{"interval": 2, "overlap": "replace", "task": {\#(Self.nested)}}"#
            ).status < 300)
        var held: [LeasedTask] = []
        for _ in 0..<10 {
            cluster.world.run(for: .seconds(1))
            held += try cluster.leaseReadyTasks()
        }
        try #require(held.count == 1)
        try cluster.reportOutcome(held[0].lease, .completed([0x31]))
        try cluster.wait(for: "the next run") { try !cluster.leaseReadyTasks().isEmpty }
    }

    @Test func cancellationWaitsUntilTheWorkflowIsRestored() throws {
        let chain = #"[{"task_type": "work", "ref": "a", "compensate": {"task_type": "work"}}, {"task_type": "work"}]"#
        let task = try cluster.post("/api/tasks", #"{"task_type": "apus.workflow", "payload": {"chain": \#(chain)}}"#)
        try cluster.reportOutcome(leaseOnlyTask(), .completed([0x31]))
        _ = try leaseOnlyTask()
        _ = try cluster.request("DELETE", "/api/tasks/\(task)")
        let backup = try cluster.exportBackup()
        let firstStep = try #require(backup.firstRange(of: #""task_type":"work""#.utf8)).lowerBound
        let split = try #require(backup[..<firstStep].lastIndex(of: UInt8(ascii: "\n"))) + 1
        try cluster.replace(byRestoring: Array(backup[..<split]), nodes: 1)
        cluster.world.run(for: .seconds(12))
        try cluster.restore(backup)
        cluster.world.run(for: .seconds(6))
        #expect(try cluster.runReadyTasks() == ["undo a"])
        try cluster.wait(for: task, toBe: "cancelled")
    }

    @Test func taskDoesNotTimeOutWhileItSubmitsItsWorkflow() throws {
        // With such disks, a submission takes longer than the difference between two of the timeouts.
        for node in cluster.world.nodes { node.disk.settings.syncLatency = .milliseconds(2) }
        let tasks = try [1, 3, 5, 7, 9].map {
            try cluster.post("/api/tasks", #"{\#(Self.nested), "timeout": 0.00\#($0), "max_retries": 0}"#)
        }
        #expect(try cluster.runReadyTasks().count == 2 * tasks.count)
        #expect(try Set(tasks.map { try cluster.get($0)["status"] }) == ["completed"])
    }

    @Test func taskDoesNotFailWhileItsWorkflowIsUnconfirmed() throws {
        cluster.world.nodes[2].disk.stall.begin(.writes)
        let tasks = try (0..<12).map { _ in
            try cluster.post("/api/tasks", #"{\#(Self.nested), "max_retries": 0}"#, at: 0)
        }
        cluster.world.run(for: .seconds(7))
        cluster.world.nodes[2].disk.stall.endAll()
        cluster.world.run(for: .seconds(15))
        #expect(try cluster.runReadyTasks().count == 2 * tasks.count)
        #expect(try Set(tasks.map { try cluster.get($0)["status"] }) == ["completed"])
    }

    @Test func taskWaitsWhileTheDiskIsFull() throws {
        let cluster = try APICluster { ($0.journalSegmentBytes, $0.disk.capacity) = (64 << 10, 1 << 20) }
        let task = try cluster.post("/api/tasks", #"{\#(Self.nested), "delay": 30, "max_retries": 0}"#)
        let filler = #"{"task_type": "work", "result_ttl": 1, "payload": "\#(String(repeating: ".", count: 10_000))"}"#
        try cluster.wait(for: "a full disk") { try cluster.request("POST", "/api/tasks", filler).status == 507 }
        cluster.world.run(for: .seconds(300))
        // The attempts have not used up the space that is reserved for outcomes.
        try cluster.reportOutcome(#require(try cluster.leaseReadyTasks().first).lease, .completed([0x31]))
        try #require(try cluster.request("POST", "/api/tasks", filler).status == 507)
        cluster.world.nodes[0].disk.settings.capacity = .max
        try cluster.wait(for: "the workflow", upTo: .seconds(60)) {
            try cluster.runReadyTasks()
            return try cluster.get(task)["status"] == "completed"
        }
    }

    @Test func workflowThatArrivesAfterItsTaskHasFinishedIsCancelled() throws {
        try StandingPromises(cluster).submitWorkflowOfFinishedTask()
    }

    @Test func cancellationContinuesAfterARestore() throws {
        let task = try cluster.post("/api/tasks", "{\(Self.nested)}")
        _ = try leaseOnlyTask()
        _ = try cluster.request("DELETE", "/api/tasks/\(task)")
        try cluster.replaceByRestoredBackup()
        try cluster.wait(for: task, toBe: "cancelled")
        #expect(try cluster.runReadyTasks().isEmpty)
    }
}
