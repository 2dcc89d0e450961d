import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Data that must live as long as another task needs it: dependencies' large results, and a task's files.
@Suite(.secondTier) struct KeptDataTests {
    private static let large = String(repeating: "r", count: 100_000)

    private func submitParent(in cluster: APICluster, ttl: Int = 1) throws -> String {
        try cluster.post("/api/tasks", #"{"task_type": "apus.wait", "result_ttl": \#(ttl)}"#, at: 0)
    }

    private func hasResult(_ id: String, in cluster: APICluster) throws -> Bool {
        try cluster.get(id)["result"] == Self.large
    }

    enum Event: CaseIterable { case nothing, parentFailover, dependentFailover, restore, deadLetter, manyOutcomes }

    @Test(arguments: Event.allCases, [false, true]) func resultOutlivesItsTTLUntilTheDependentCompletes(
        event: Event, hasRedis: Bool
    ) throws {
        let cluster = try APICluster(nodes: 3) {
            $0.keepOutcomes(5, hasRedis: hasRedis)
        }
        let parent = try submitParent(in: cluster)
        let child = try cluster.submit(#""depends_on": ["\#(parent)"]"#, at: 1)
        try cluster.post("/api/tasks/\(parent)/complete", #"{"result": "\#(Self.large)"}"#)
        cluster.world.run(for: .seconds(3))
        switch event {
        case .nothing: break
        case .parentFailover: try cluster.killOwner(of: parent)
        case .dependentFailover: try cluster.killOwner(of: child)
        case .restore: try cluster.replaceByRestoredBackup(nodes: 3)
        case .deadLetter: try cluster.runReadyTasks(failing: ["null"])
        case .manyOutcomes: try cluster.completeUnrelatedTasks(10)
        }
        cluster.world.run(for: .seconds(60))
        #expect(try hasResult(parent, in: cluster))
        if event == .deadLetter { try cluster.post("/api/tasks/\(child)/retry") }
        #expect(try cluster.runReadyTasks().count == 1)
        cluster.world.run(for: Limits.keptResultPeriod + .seconds(3))
        #expect(try !hasResult(parent, in: cluster))
    }

    @Test func resultThatIsOnlyInRedisIsKept() throws {
        let cluster = try APICluster { ($0.hasRedis, $0.retention.cachedOutcomes) = (true, 5) }
        let parent = try submitParent(in: cluster, ttl: 30)
        try cluster.post("/api/tasks/\(parent)/complete", #"{"result": 1}"#)
        try cluster.completeUnrelatedTasks(10)
        let id = try #require(TaskID(parent))
        try cluster.wait(for: "the eviction") {
            try cluster.callService { if case .archived = await $0.tasks.task(id, wait: nil) { true } else { false } }
        }
        let payload = #"{"tasks": [{"ref": "a", "task_type": "work", "depends_on": ["\#(parent)"]}]}"#
        try cluster.post("/api/tasks", #"{"task_type": "apus.workflow", "delay": 600, "payload": \#(payload)}"#)
        cluster.world.run(for: .seconds(60))
        #expect(try cluster.get(parent)["result"] == "1")
    }

    @Test func awaitedSignalIsKept() throws {
        let cluster = try APICluster(nodes: 3)
        try cluster.submit()
        try cluster.reportOutcome(
            try #require(try cluster.leaseReadyTasks().first).lease, .suspended(Suspension(signals: ["s"])))
        try cluster.post("/api/signals/s?ttl=1", #""\#(Self.large)""#)
        cluster.world.run(for: .seconds(60))
        let signal = try #require(try cluster.leaseReadyTasks().first?.awaited.first)
        #expect(try hasResult("\(signal.id)", in: cluster))
    }

    @Test(arguments: [false, true]) func nestedWorkflowIsKeptUntilItsResultsAreCollected(failsOver: Bool) throws {
        let cluster = try APICluster(nodes: 3)
        let payload = #"{"tasks": [{"ref": "a", "task_type": "work", "result_ttl": 1}]}"#
        let id = try cluster.post(
            "/api/tasks", #"{"task_type": "apus.workflow", "queue": "q", "payload": \#(payload)}"#)
        try cluster.wait(for: id, toBe: "blocked")
        #expect(try cluster.request("PATCH", "/api/queues/q", #"{"paused": true}"#).status == 200)
        #expect(try cluster.runReadyTasks() == ["a"])
        if failsOver { try cluster.killOwner(of: id) }
        cluster.world.run(for: .seconds(60))
        #expect(try cluster.request("PATCH", "/api/queues/q", #"{"paused": false}"#).status == 200)
        try cluster.wait(for: id, toBe: "completed")
        #expect(try cluster.get(id)["result.results.a"] == "1")
    }

    /// `NESTED` is submitted when `first` has finished.
    @Test(arguments: [
        #""tasks": [FIRST}, {"ref": "b", "depends_on": ["first"], NESTED}]"#, #""tasks": [FIRST}], "always": {NESTED}"#,
        #""tasks": [{"ref": "b", "task_type": "run_number", "compensate": {NESTED}}, FIRST, "depends_on": ["b"]}]"#,
    ])
    func dependencyOfANestedStepIsKeptUntilItsWorkflowIsSubmitted(members: String) throws {
        let cluster = try APICluster(nodes: 3)
        let parent = try submitParent(in: cluster)
        let payload = #"{"tasks": [{"ref": "a", "task_type": "work", "depends_on": ["\#(parent)"]}]}"#
        let body = members.replacing("FIRST", with: #"{"ref": "first", "task_type": "work""#)
            .replacing("NESTED", with: #""task_type": "apus.workflow", "payload": \#(payload)"#)
        try cluster.post("/api/workflows", "{\(body)}", at: 1)
        try cluster.post("/api/tasks/\(parent)/complete", #"{"result": 1}"#)
        cluster.world.run(for: .seconds(60))
        let isCompensated = members.contains("compensate")
        #expect(try cluster.runReadyTasks(failing: isCompensated ? ["first"] : []) == ["first", "a"])
        cluster.world.run(for: Limits.keptResultPeriod + .seconds(8))
        // A failed workflow can be retried, and may then compensate again.
        #expect(try cluster.get(parent).status == (isCompensated ? 200 : 410))
    }

    // MARK: Files

    private func upload(for lease: WorkerLease, in cluster: APICluster) throws -> APICluster.Response {
        try cluster.request("POST", "/api/files?ttl=1", "content", headers: ["Apus-Lease": "\(lease)"])
    }

    private func exists(_ file: String, in cluster: APICluster) throws -> Bool {
        try cluster.request("GET", "/api/files/\(file)").text == "content"
    }

    @Test(arguments: [false, true], [Event.nothing, .parentFailover, .restore]) func fileLivesAsLongAsItsTask(
        isStep: Bool, event: Event
    ) throws {
        let cluster = try APICluster(nodes: 3)
        if isStep {
            try cluster.submitWorkflow(["a": #""result_ttl": 3"#])
        } else {
            try cluster.submit(#""result_ttl": 3"#)
        }
        let lease = try #require(try cluster.leaseReadyTasks().first).lease
        let response = try upload(for: lease, in: cluster)
        #expect(response["task"] == "\(lease.attempt.id)")
        let file = try #require(response["id"])
        try cluster.reportOutcome(lease, .released)
        #expect(try upload(for: lease, in: cluster).status == 410)
        if event == .parentFailover { try cluster.killOwner(of: file) }
        if event == .restore { try cluster.replaceByRestoredBackup(nodes: 3) }
        cluster.world.run(for: .seconds(30))
        #expect(try exists(file, in: cluster))
        #expect(try cluster.runReadyTasks().count == 1)
        cluster.world.run(for: .seconds(6))
        #expect(try !exists(file, in: cluster))
    }

    @Test(arguments: [false, true]) func backupHasFilesThatWereUploadedAfterItBegan(isStep: Bool) throws {
        let cluster = try APICluster { $0.tasksPerSlice = 4 }
        if isStep { try cluster.submitWorkflow(["a": ""]) } else { try cluster.submit() }
        let lease = try #require(try cluster.leaseReadyTasks().first).lease
        var files: [String] = []
        let backup = try cluster.exportBackup {
            cluster.world.run(for: .milliseconds(50))
            while files.count < 10 { files.append(try #require(try upload(for: lease, in: cluster)["id"])) }
        }
        try cluster.replace(byRestoring: backup, nodes: 3)
        #expect(try files.count(where: { try exists($0, in: cluster) }) == 10)
    }
}
