import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Rules that hold on every path by which a task is created: declared defaults, repeats, cycles and limits per key.
@Suite(.secondTier) struct SubmissionRuleTests {
    private let cluster: APICluster

    init() throws { cluster = try APICluster() }

    private func declare(_ defaults: String) throws {
        #expect(try cluster.request("PUT", "/api/apps/shop", #"{"types": {"work": \#(defaults)}}"#).status == 200)
    }

    @Test func nullMeansOmitted() throws {
        try declare(
            #"{"queue": "q", "priority": 8, "delivery": "at_most_once", "result_ttl": 60, "retry": {"backoff": "linear"}}"#
        )
        #expect(try cluster.request("PATCH", "/api/queues/q", #"{"max_retries": 9, "timeout": 7}"#).status == 200)
        let nulls = [
            "queue", "priority", "delivery", "result_ttl", "retry", "max_retries", "timeout", "delay", "expires_in",
            "on_dependency_failure",
        ]
        .map { #""\#($0)": null"# }.joined(separator: ", ")
        try cluster.submit()
        try cluster.submit(nulls + #", "run_at": "2000-01-01T00:00:00Z""#)
        let specs = try cluster.leaseReadyTasks().map(\.spec)
        try #require(specs.count == 2)
        #expect(specs[0] == specs[1] && specs[1].delivery == .atMostOnce && specs[1].timeout == 7000)
    }

    @Test func followUpTasksGetTheirTypesDefaults() throws {
        try declare(#"{"delivery": "at_most_once", "result_ttl": 60}"#)
        try cluster.submitWorkflow(["a": #""result_ttl": 600"#], #""always": {"task_type": "work"}"#)
        try cluster.reportOutcome(try #require(try cluster.leaseReadyTasks().first).lease, .completed([0x31]))
        try cluster.restartNode(0)
        cluster.world.run(for: .seconds(5))
        let callback = try #require(try cluster.leaseReadyTasks().first).spec
        #expect(callback.delivery == .atMostOnce && callback.resultTTL == 60_000)
    }

    @Test(arguments: [
        #"{"ref": "x", "group": "g", "depends_on": ["all"]}"#, #"{"ref": "x", "group": "g", "depends_on": ["after"]}"#,
        #"{"ref": "x", "group": "g", "depends_on": ["member"]}"#, #"{"ref": "x", "depends_on": ["WORKFLOW"]}"#,
        #"{"ref": "y", "after_group": "h"}, {"ref": "x", "group": "g", "depends_on": ["y"]}"#,
    ])
    func cycleInALaterPartIsRefused(steps: String) throws {
        let workflow = try cluster.submitWorkflow(
            [
                "first": #""group": "g""#, "all": #""after_group": "g""#, "after": #""depends_on": ["all"]"#,
                "member": #""group": "h", "depends_on": ["all"]"#,
            ], #""more": true"#)
        func add(_ steps: String) throws -> APICluster.Response {
            let tasks = steps.replacing("WORKFLOW", with: workflow).replacing("{", with: #"{"task_type": "work", "#)
            return try cluster.request(
                "POST", "/api/workflows/\(workflow)/tasks", #"{"last": true, "tasks": [\#(tasks)]}"#)
        }
        let response = try add(steps)
        #expect(response.status == 422 && response.text.contains("cycle"), "\(response.text)")
        #expect(try add(#"{"ref": "x", "group": "h", "depends_on": ["after"]}"#).status == 202)
        #expect(try cluster.runReadyTasks().count == 5)
    }

    /// `OUTSIDE` is a task that depends on `awaited`.
    @Test(arguments: [
        ("WORKFLOW", #""task_type": "work", "depends_on": ["OUTSIDE"]"#),
        ("ALL", #""task_type": "work", "group": "g", "depends_on": ["OUTSIDE"]"#),
        ("WORKFLOW", #""task_type": "work", "depends_on": ["OTHER"]"#),
        (
            "ALL",
            #""task_type": "apus.workflow", "payload": {"tasks": [{"ref": "a", "task_type": "work", "depends_on": ["WORKFLOW"]}]}"#
        ),
    ])
    func cycleThroughOtherTasksIsRefused(awaited: String, fields: String) throws {
        let workflow = try cluster.submitWorkflow(["all": #""after_group": "g""#], #""more": true"#)
        let parent = awaited == "ALL" ? try cluster.stepID("all", of: workflow) : workflow
        let outside = try cluster.submit(#""depends_on": ["\#(parent)"]"#)
        let other = try cluster.submitWorkflow(["a": #""depends_on": ["\#(outside)"]"#])
        func add(_ fields: String) throws -> APICluster.Response {
            let step = fields.replacing("WORKFLOW", with: workflow).replacing("OUTSIDE", with: outside)
                .replacing("OTHER", with: other)
            return try cluster.request(
                "POST", "/api/workflows/\(workflow)/tasks", #"{"tasks": [{"ref": "x", \#(step)}]}"#)
        }
        let response = try add(fields)
        #expect(response.status == 422 && response.text.contains("cycle"), "\(response.text)")
        if awaited == "ALL" { #expect(try add(#""task_type": "work", "depends_on": ["OUTSIDE"]"#).status == 202) }
    }

    @Test func repeatedPartIsAcceptedAfterItBecameInvalid() throws {
        let workflow = try cluster.submitWorkflow(["a": ""], #""more": true"#)
        let soon = try #require(TaskID(workflow)).createdAt + .seconds(2)
        let body = #"{"tasks": [{"ref": "b", "task_type": "run_number", "expires_at": "\#(soon.rfc3339)"}]}"#
        let path = "/api/workflows/\(workflow)/tasks"
        let first = try cluster.request("POST", path, body)
        cluster.world.run(for: .seconds(5))
        #expect(try first.status == 202 && cluster.request("POST", path, body).text == first.text)
        let other = try cluster.request("POST", path, body.replacing(#""b""#, with: #""c""#))
        #expect(other["errors.0.pointer"] == "/tasks/0/expires_at")
    }

    @Test func lateStepOfANestedWorkflowIsNamed() throws {
        let step = #"{"task_type": "work", "expires_at": "2000-01-01T00:00:00Z"}"#
        let body = #"{"task_type": "apus.workflow", "idempotency_key": "k", "payload": {"chain": [\#(step)]}}"#
        #expect(try cluster.request("POST", "/api/tasks", body)["errors.0.pointer"] == "/payload/chain/0/expires_at")
    }

    @Test func nullIsAllowedWhereAValueIsNot() throws {
        try cluster.submit(#""name": null, "data": null, "payload": 1"#)
        try cluster.post("/api/tasks", #"{"name": null, "type": "work", "payload": 1, "data": null}"#)
        let task = #"{"task_type": "work", "payload": 1, "run_at": null, "unique": null, "idempotency_key": null}"#
        #expect(try cluster.request("PUT", "/api/subscriptions/s", #"{"topic": "t", "task": \#(task)}"#).status < 300)
        try cluster.post("/api/topics/t", #"{"payload": 2, "data": null}"#)
        #expect(try cluster.runReadyTasks() == ["1", "1", "s"])
    }

    @Test(arguments: [TaskSpec.messageMoveType, TaskSpec.backupType, TaskSpec.deliveryType])
    func handlerCannotAddAStepOfAReservedType(type: String) throws {
        let workflow = try #require(TaskID(try cluster.submitWorkflow(["a": ""])))
        let draft = WorkflowDraft(steps: [WorkflowDraft.Step(ref: "b", spec: TaskSpec(type: type), parents: [])])
        let outcome = try cluster.callService { try? await $0.workflows.extendWorkflow(workflow, with: draft) }
        #expect(outcome == .unknownTaskTypes([type], nearest: nil))
    }

    @Test(arguments: [
        ("/api/tasks", #"{"task_type": "work", "idempotency_key": "k", "depends_on": ["PARENT"]}"#),
        (
            "/api/tasks/batch",
            #"[{"task_type": "work", "idempotency_key": "k", "ordering_key": "o", "depends_on": ["PARENT"]}]"#
        ),
        (
            "/api/workflows",
            #"{"idempotency_key": "k", "tasks": [{"ref": "a", "task_type": "work", "depends_on": ["PARENT"]}]}"#
        ),
        ("/api/workflows", #"{"idempotency_key": "k", "chain": [{"task_type": "work", "expires_at": "SOON"}]}"#),
        (
            "/api/tasks",
            #"{"task_type": "apus.workflow", "idempotency_key": "k", "payload": {"chain": [{"task_type": "work", "expires_at": "SOON"}]}}"#
        ),
    ])
    func repeatIsRecognizedAfterItBecameInvalid(path: String, template: String) throws {
        let parent = try cluster.post("/api/tasks", #"{"task_type": "run_number", "result_ttl": 1}"#)
        let soon = try #require(TaskID(parent)).createdAt + .seconds(2)
        let body = template.replacing("PARENT", with: parent).replacing("SOON", with: soon.rfc3339)
        let idPath = path.hasSuffix("batch") ? "results.0.id" : "id"
        let first = try #require(try cluster.request("POST", path, body)[idPath])
        cluster.world.run(for: .seconds(5))
        let repeated = try cluster.request("POST", path, body)
        #expect(repeated.status < 300 && repeated[idPath] == first, "\(repeated.text)")
        let other = try cluster.request("POST", path, body.replacing(#""k""#, with: #""new""#))
        #expect(other[idPath] == nil && other.text.contains("invalid-input"), "\(other.text)")
    }

    @Test(arguments: [false, true]) func concurrentChangesLeaveAnAdministrator(revokingBoth: Bool) throws {
        try StandingPromises(APICluster(nodes: 3)).raceForLockout(revokingBoth: revokingBoth)
    }
}
