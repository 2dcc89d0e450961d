import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Retrying and cancelling workflows through each API route.
@Suite(.secondTier) struct WorkflowRetryTests {
    private static let undo = #""compensate": {"task_type": "work", "queue": "undo"}"#
    private let cluster: APICluster

    init() throws { cluster = try APICluster() }

    private func submitOrderWorkflow(_ fields: String = "", members: String = "") throws -> (id: String, ship: String) {
        let id = try cluster.submitWorkflow(
            [
                "pay": Self.undo + fields, "ship": #""depends_on": ["pay"]"# + fields,
                "mail": #""depends_on": ["ship"]"# + fields,
            ], members)
        return (id, try cluster.stepID("ship", of: id))
    }

    @Test(arguments: ["filter", "ids", "letter", "task"]) func everyRouteRetriesTheWholeWorkflow(route: String) throws {
        let (id, ship) = try submitOrderWorkflow()
        #expect(try cluster.runReadyTasks(failing: ["ship"]) == ["pay", "ship", "undo pay"])
        switch route {
        case "filter":
            #expect(try cluster.request("POST", "/api/dead-letters/retry", #"{"queue": "default"}"#)["count"] == "1")
        case "ids":
            #expect(try cluster.request("POST", "/api/dead-letters/retry", #"{"ids": ["\#(ship)"]}"#)["count"] == "1")
        case "letter": try cluster.post("/api/dead-letters/\(ship)/retry")
        default: try cluster.post("/api/tasks/\(ship)/retry")
        }
        #expect(try cluster.runReadyTasks() == ["pay", "ship", "mail"])
        #expect(try cluster.get(id)["status"] == "completed")
    }

    @Test func bulkRetryResumesPausedWorkflow() throws {
        _ = try submitOrderWorkflow(members: #""on_task_failure": "pause""#)
        try cluster.runReadyTasks(failing: ["ship"])
        let response = try cluster.request("POST", "/api/dead-letters/retry", "{}")
        #expect(response["count"] == "1" && response["left"] == "0")
        #expect(try cluster.runReadyTasks() == ["ship", "mail"])
    }

    @Test func stepCannotBeRetriedAfterItsWorkflowExpires() throws {
        let (id, ship) = try submitOrderWorkflow(#", "result_ttl": 5"#)
        try cluster.runReadyTasks(failing: ["ship"])
        try cluster.wait(for: "the end of result_ttl") { try cluster.get(id).status == 410 }
        #expect(try cluster.request("POST", "/api/tasks/\(ship)/retry").status == 409)
        let response = try cluster.request("POST", "/api/dead-letters/retry", "{}")
        #expect(response["count"] == "0" && response["left"] == "0" && response["rejected"] == "1")
        #expect(try cluster.runReadyTasks().isEmpty)
    }

    @Test func aFailedCompensationDoesNotRunAfterItsWorkflowWasRetried() throws {
        let (id, _) = try submitOrderWorkflow()
        try cluster.runReadyTasks(failing: ["ship", "undo pay"])
        try cluster.post("/api/workflows/\(id)/retry")
        #expect(try cluster.runReadyTasks() == ["ship", "mail"])
        try cluster.post("/api/dead-letters/retry", "{}")
        #expect(try cluster.runReadyTasks().isEmpty)
    }

    @Test func unstartedStepsKeepDelayAndExpiryAfterRetry() throws {
        let id = try cluster.submitWorkflow(
            [
                "pay": "", "tomorrow": #""depends_on": ["pay"], "delay": 86400"#,
                "approval": #""task_type": "apus.wait", "depends_on": ["pay"], "expires_in": 2"#,
            ], #""on_task_failure": "continue""#)
        try cluster.runReadyTasks(failing: ["pay"])
        try cluster.post("/api/workflows/\(id)/retry")
        try cluster.restartNode(0)
        cluster.world.run(for: .seconds(3))
        #expect(try cluster.runReadyTasks() == ["pay"])
        #expect(try cluster.get(try cluster.stepID("tomorrow", of: id))["status"] == "scheduled")
        try cluster.wait(for: try cluster.stepID("approval", of: id), toBe: "expired")
    }

    @Test(arguments: [false, true]) func noStepOfAGroupRunsWithAResultThatWasUndone(hasFailover: Bool) throws {
        let cluster = try APICluster { $0.tasksPerSlice = 8 }
        let members = (0..<30).map {
            #"{"ref": "g\#($0)", "task_type": "work", "group": "g", "depends_on": ["session", "check"]}"#
        }
        let id = try cluster.post(
            "/api/workflows",
            #"{"tasks": [{"ref": "session", "task_type": "run_number", \#(Self.undo)}, {"ref": "check", "task_type": "work"}, \#(members.joined(separator: ","))]}"#
        )
        #expect(try cluster.runReadyTasks(failing: ["check"]) == ["check", "undo session"])
        try cluster.post("/api/workflows/\(id)/retry")
        if hasFailover { try cluster.restartNode(0) }
        var results: [[UInt8]?] = []
        try cluster.wait(for: "all steps") {
            for task in try cluster.leaseReadyTasks() {
                if task.spec.group != nil { results.append(task.parents[0]?.result) }
                try cluster.reportOutcome(task.lease, .completed(Array("1".utf8)))
            }
            return results.count == 30
        }
        #expect(results.allSatisfy { $0 == Array("2".utf8) })
    }

    @Test func stepsAddedByCompensatedStepAreReplacedOnRetry() throws {
        let id = try cluster.submitWorkflow(["reserve": Self.undo, "other": #""depends_on": ["reserve"]"#])
        func reserve(_ seats: [Int]) throws {
            cluster.world.run(for: .milliseconds(300))
            let task = try #require(try cluster.leaseReadyTasks().first)
            let steps = seats.enumerated().map { #"{"ref": "seat-\#($0)", "task_type": "work", "payload": \#($1)}"# }
            try cluster.post(
                "/api/workflows/\(id)/tasks",
                #"{"added_by": "\#(task.lease.attempt.id)", "tasks": [\#(steps.joined(separator: ","))]}"#)
            try cluster.reportOutcome(task.lease, .completed(Array("1".utf8)))
        }
        try reserve([1, 2, 3])
        try cluster.runReadyTasks(failing: ["other"])
        try cluster.post("/api/workflows/\(id)/retry")
        try reserve([8, 9])
        #expect(try cluster.runReadyTasks().sorted() == ["other", "seat-0", "seat-1"])
        #expect(try cluster.get(try cluster.stepID("seat-1", of: id))["payload"] == "9")
        #expect(
            try cluster.request("POST", "/api/workflows/\(id)/tasks", #"{"added_by": "\#(id)", "last": true}"#).status
                == 422)
    }

    private static let nested =
        #""task_type": "apus.workflow", "payload": {"chain": [{"ref": "charge", "task_type": "work"}, {"ref": "mail", "task_type": "work"}]}"#

    @Test func aNestedWorkflowStopsWheneverItsTaskIsCancelled() throws {
        for delay in stride(from: 0, to: 30_000, by: 1000) {
            let id = try cluster.post("/api/tasks", "{\(Self.nested)}")
            cluster.world.run(for: .microseconds(delay))
            #expect(try cluster.request("DELETE", "/api/tasks/\(id)").status < 300)
        }
        #expect(try cluster.runReadyTasks().isEmpty)
    }

    @Test(arguments: [false, true]) func aRetryContinuesANestedWorkflow(isInnerRetriedFirst: Bool) throws {
        let id = try cluster.submitWorkflow(["inner": Self.nested])
        #expect(try cluster.runReadyTasks(failing: ["mail"]) == ["charge", "mail"])
        var ran: [String] = []
        if isInnerRetriedFirst {
            let inner = try #require(try cluster.get(try cluster.stepID("inner", of: id))["checkpoint.workflow"])
            try cluster.post("/api/workflows/\(inner)/retry")
            ran = try cluster.runReadyTasks()
        }
        try cluster.post("/api/workflows/\(id)/retry")
        #expect(try ran + cluster.runReadyTasks() == ["mail"])
        #expect(try cluster.get(id)["status"] == "completed")
    }

    @Test func aNestedStepDoesNotRunAfterTheOuterCompensation() throws {
        try cluster.submitWorkflow([
            "pay": Self.undo, "inner": Self.nested + #", "queue": "outer", "depends_on": ["pay"]"#,
        ])
        #expect(try cluster.runReadyTasks(failing: ["mail"]) == ["pay", "charge", "mail", "undo pay"])
        #expect(try cluster.request("POST", "/api/dead-letters/retry", #"{"queue": "default"}"#)["rejected"] == "1")
        try cluster.post("/api/dead-letters/retry", "{}")
        #expect(try cluster.runReadyTasks() == ["pay", "mail"])
    }

    @Test func aMisspeltTypeInANestedWorkflowIsRejected() throws {
        let task = #"{"task_type": "apus.workflow", "payload": {"tasks": [{"ref": "a", "type": "wrok"}]}}"#
        let requests = [
            ("POST", "/api/tasks", task), ("POST", "/api/workflows", #"{"chain": [\#(task)]}"#),
            ("PUT", "/api/schedules/nightly", #"{"cron": "0 3 * * *", "task": \#(task)}"#),
        ]
        for (method, path, body) in requests {
            let response = try cluster.request(method, path, body)
            #expect(response.status == 422 && response.text.contains("wrok"), "\(path): \(response.text)")
        }
    }

    @Test func theLastPartClosesTheWorkflowEvenIfOneOfItsStepsFailsAtOnce() throws {
        let failed = try cluster.submit()
        try cluster.runReadyTasks(failing: ["null"])
        let id = try cluster.submitWorkflow(["first": ""], #""more": true"#)
        try cluster.post(
            "/api/workflows/\(id)/tasks",
            #"{"last": true, "tasks": [{"ref": "last", "task_type": "work", "depends_on": ["\#(failed)"]}]}"#)
        try cluster.wait(for: id, toBe: "failed")
        #expect(try cluster.get(try cluster.stepID("(more)", of: id))["status"] == "completed")
    }

    @Test func aLastPartForAFailedWorkflowIsRejected() throws {
        let id = try cluster.submitWorkflow(["first": ""], #""more": true"#)
        try cluster.runReadyTasks(failing: ["first"])
        #expect(try cluster.request("POST", "/api/workflows/\(id)/tasks", #"{"last": true}"#).status == 409)
        try cluster.post("/api/workflows/\(id)/retry")
        cluster.world.run(for: .milliseconds(300))
        #expect(try cluster.get(try cluster.stepID("(more)", of: id))["expires_at"] != "null")
    }

    @Test func aRetriedCallbackGetsTheResultsOfAGroup() throws {
        let cluster = try APICluster { $0.retention.cachedOutcomes = 1 }
        try cluster.submitWorkflow(
            ["a": #""group": "g""#, "b": #""group": "g""#], #""on_success": {"task_type": "work"}"#)
        try cluster.runReadyTasks(failing: ["on_success"])
        try cluster.completeUnrelatedTasks(5)
        try cluster.post("/api/dead-letters/retry", "{}")
        let callback = try #require(try cluster.leaseReadyTasks().first).lease.attempt.id
        let parents = try cluster.request("GET", "/api/tasks/\(callback)/parents")
        #expect(parents["parents.1.result"] == "1", "\(parents.text)")
    }

    @Test func waitAtMostContinuesWithoutFailedSteps() throws {
        let id = try cluster.submitWorkflow([
            "good": #""group": "g""#, "bad": #""group": "g""#, "sum": #""after_group": "g", "wait_at_most": 2"#,
        ])
        #expect(try cluster.runReadyTasks(failing: ["bad"]).last == "sum")
        #expect(try cluster.get(id)["status"] == "completed")
    }

    @Test func fullWorkflowRejectsMoreStepsAndNeverFinishesInTheFuture() throws {
        let cluster = try APICluster { $0.tasksPerSlice = Limits.tasksPerSlice }
        let steps = (0..<Limits.workflowTasks).map { #"{"ref": "s\#($0)", "task_type": "work"}"# }
        let id = try cluster.post("/api/workflows", #"{"tasks": [\#(steps.joined(separator: ","))]}"#)
        let more = try cluster.request(
            "POST", "/api/workflows/\(id)/tasks", #"{"tasks": [{"ref": "x", "task_type": "work"}]}"#)
        #expect(more.status == 422 && more.text.contains("at most 1000 ungrouped steps"), "\(more.text)")
        _ = try cluster.request("DELETE", "/api/workflows/\(id)")
        try cluster.wait(for: id, toBe: "cancelled")
        let end = try #require(try cluster.get(id)["finished_at"].flatMap { Timestamp(rfc3339: $0) })
        #expect(end.milliseconds <= cluster.world.nodes[0].clock.microsecondsSince1970 / 1000)
    }
}
