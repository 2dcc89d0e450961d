import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Foundation
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Tests the parsing and validation of workflow submissions.
@Suite struct WorkflowParserTests {
    private func parse(_ body: String) throws(Problem) -> WorkflowDraft {
        try WorkflowParser.parse(Array(body.utf8), now: Samples.time)
    }

    private func errors(_ body: String) -> [ProblemDocument.Item] {
        do {
            _ = try parse(body)
            return []
        } catch {
            return error.document.errors
        }
    }

    @Test func taskGraphIsParsed() throws {
        let draft = try parse(
            #"""
            {"name":"order","on_task_failure":"continue","tasks":[
              {"ref":"pay","task_type":"echo","payload":{"a":1.50},"depends_on":["pick"],
               "compensate":{"task_type":"noop","priority":9}},
              {"ref":"pick","task_type":"sleep","priority":7},
              {"ref":"send","task_type":"noop","depends_on":["pay","01900000-0000-7000-8000-000000000001"],
               "on_dependency_failure":"run"}],
             "on_success":{"task_type":"noop"},"always":{"task_type":"echo","payload":[1]}}
            """#)
        #expect(draft.name == "order")
        #expect(draft.plan.stopsOnFailure == false)
        #expect(draft.plan.callbacks.map(\.occasion) == [.success, .always])
        #expect(draft.steps.map(\.ref) == ["pay", "pick", "send"])
        #expect(draft.steps.map(\.parents) == [[1], [], [0]])
        #expect(draft.steps[0].spec.payload == Array(#"{"a":1.50}"#.utf8))
        #expect(draft.steps[0].spec.dependencies.onFailure == .cancel)
        #expect(draft.steps[0].compensation?.priority.rawValue == 9)
        #expect(draft.steps[2].spec.dependencies.onFailure == .run)
        #expect(draft.steps[2].spec.dependencies.parents.count == 1)
        let ids = (1...4).map { TaskID(high: 1, low: $0) }
        let specs = draft.rootAndStepSpecs(ids: ids)
        #expect(specs.count == 4 && specs[0].kind == .workflow)
        #expect(specs[1].dependencies.parents == [ids[2]])
        #expect(specs[3].dependencies.parents.first == ids[1])
        #expect(specs.dropFirst().allSatisfy { $0.workflow?.workflow == ids[0] && $0.workflow?.isStep == true })
    }

    @Test func eachChainStepDependsOnThePreviousOne() throws {
        let draft = try parse(#"{"chain":[{"task_type":"a"},{"ref":"x","task_type":"b"},{"task_type":"c"}]}"#)
        #expect(draft.steps.map(\.ref) == ["1", "x", "3"])
        #expect(draft.steps.map(\.parents) == [[], [0], [1]])
    }

    @Test(arguments: [(#""any""#, 1 as UInt16?), (#""all""#, nil), ("2", 2)])
    func gatherDependsOnTheLeafTasks(policy: String, needed: UInt16?) throws {
        let draft = try parse(
            #"{"tasks":[{"ref":"a","task_type":"t"},{"ref":"b","task_type":"t","depends_on":["a"]},"#
                + #"{"ref":"c","task_type":"t"}],"gather":{"task_type":"gather","policy":\#(policy)}}"#)
        #expect(draft.steps.last?.ref == "gather")
        #expect(draft.steps.last?.parents == [1, 2])
        #expect(draft.steps.last?.spec.dependencies.needed == needed)
    }

    @Test(
        arguments: [
            ("[]", "", "must be an object with \"tasks\", got an array"),
            ("{}", "/tasks", "must have at least one task"),
            (#"{"tasks":[{"task_type":"t"}]}"#, "/tasks/0/ref", "is required"),
            (#"{"tasks":[{"ref":"a"}]}"#, "/tasks/0/task_type", "is required"),
            (#"{"tasks":[{"ref":"a","task_type":"t","priority":11}]}"#, "/tasks/0/priority", nil),
            (
                #"{"tasks":[{"ref":"a","task_type":"t"},{"ref":"a","task_type":"t"}]}"#, "/tasks/1/ref",
                #"must be unique, but another step also has the ref "a""#
            ),
            (
                #"{"tasks":[{"ref":"alpha","task_type":"t"},{"ref":"b","task_type":"t","depends_on":["alpa"]}]}"#,
                "/tasks/1/depends_on/0",
                #"refers to "alpa", which is not a step of this workflow; did you mean "alpha"?"#
            ),
            (
                #"{"tasks":[{"ref":"a","task_type":"t","depends_on":["c"]},{"ref":"b","task_type":"t","depends_on":["a"]},"#
                    + #"{"ref":"c","task_type":"t","depends_on":["b"]},{"ref":"d","task_type":"t","depends_on":["c"]}]}"#,
                "/tasks/0/depends_on", "creates a dependency cycle: a -> b -> c -> a"
            ),
            (
                #"{"tasks":[{"ref":"a","task_type":"t","depends_on":["a"]}]}"#, "/tasks/0/depends_on",
                "creates a dependency cycle: a -> a"
            ),
            (#"{"tasks":[{"ref":"a","task_type":"t"}],"on_sucess":{}}"#, "/on_sucess", nil),
            (
                #"{"tasks":[{"ref":"a","task_type":"t","compensate":{"task_type":"t","delay":1}}]}"#,
                "/tasks/0/compensate", nil
            ),
            (
                #"{"tasks":[{"ref":"a","task_type":"t","gather":"any"}]}"#, "/tasks/0/gather",
                "requires at least one task in \"depends_on\""
            ),
            (#"{"tasks":[{"ref":"a","task_type":"t"}],"chain":[{"task_type":"t"}]}"#, "/chain", nil),
            (#"{"tasks":[{"ref":"a","task_type":"t"}],"gather":{"task_type":"t","policy":2}}"#, "/gather/gather", nil),
            (#"{"chain":[{"task_type":"t"},{"task_type":"t","depends_on":["1"]}]}"#, "/chain/1/depends_on", nil),
            (
                #"{"tasks":[{"ref":"a","task_type":"t","depends_on":["0000019B-0000-7000-8000-00000000000A","0000019b-0000-7000-8000-00000000000a"]}]}"#,
                "/tasks/0/depends_on/1", "must not appear more than once"
            ),
            (
                "{\"chain\":[" + Array(repeating: #"{"task_type":"t"}"#, count: 1000).joined(separator: ",")
                    + #"],"gather":{"task_type":"t"}}"#, "/gather",
                "exceeds the limit of 1000 tasks per workflow, which includes the gather task"
            ),
        ] as [(String, String, String?)])
    func invalidWorkflowIsRejectedWithFieldPointer(body: String, pointer: String, detail: String?) {
        let errors = errors(body)
        #expect(errors.map(\.pointer) == [pointer], "\(errors)")
        if let detail { #expect(errors.first?.detail == detail) }
    }

    @Test func workflowSizeIsLimited() {
        func tasks(_ count: Int) -> String {
            "{\"tasks\":[" + (0..<count).map { "{\"ref\":\"r\($0)\",\"task_type\":\"t\"}" }.joined(separator: ",")
                + "]}"
        }
        #expect(errors(tasks(Limits.workflowTasks)).isEmpty)
        #expect(errors(tasks(Limits.workflowTasks + 1)).map(\.pointer) == ["/tasks"])
        let large = String(repeating: "x", count: Limits.payloadBytes - 2)
        let five = (0..<5).map { "{\"ref\":\"r\($0)\",\"task_type\":\"t\",\"payload\":\"\(large)\"}" }
        #expect(errors("{\"tasks\":[\(five.joined(separator: ","))]}").map(\.pointer) == ["/tasks"])
    }

    @Test func idempotencyDigestCoversTheExactBody() throws {
        let body = #"{"tasks":[{"ref":"a","task_type":"t"}],"idempotency_key":"k","idempotency_window":60}"#
        let draft = try parse(body)
        #expect(draft.idempotency?.key == "k" && draft.idempotency?.window == 60_000)
        #expect(try parse(body + " ").idempotency?.body != draft.idempotency?.body)
        let plain = #"{"tasks":[{"ref":"a","task_type":"t"}]}"#
        #expect(try parse(plain).idempotency == nil)
        #expect(
            try WorkflowParser.parse(Array(plain.utf8), now: Samples.time, idempotencyKey: "h").idempotency?.key == "h")
        #expect(
            errors(#"{"tasks":[{"ref":"a","task_type":"t"}],"idempotency_window":60}"#).map(\.pointer) == [
                "/idempotency_window"
            ])
        #expect(
            errors(#"{"tasks":[{"ref":"a","task_type":"t"}],"idempotency_key":""}"#).map(\.pointer) == [
                "/idempotency_key"
            ])
    }

    /// Workflow steps inherit queue defaults like any other task.
    @Test func stepsInheritDefaultsFromTheirQueue() throws {
        var settings = ClusterSettings()
        settings = try settings.applying(.queue("mail", [.maxRetries(9), .timeout(1500)]), forViewNumber: 7)
        let body = #"{"tasks":[{"ref":"a","task_type":"t","queue":"mail"},{"ref":"b","task_type":"t"}]}"#
        let draft = try WorkflowParser.parse(Array(body.utf8), now: Samples.time, settings: settings)
        #expect(draft.steps.map(\.spec.retry.maxRetries) == [9, 3])
        #expect(draft.steps.map(\.spec.timeout) == [1500, 300_000])
    }

    @Test func repeatedRequestReturnsTheExistingWorkflow() async throws {
        let api = RouteHarness()
        let id = try #require(TaskID("01980000-0000-7000-8000-000000000001"))
        var root = TaskSpec(type: WorkflowDraft.taskType)
        root.workflow = WorkflowPart(workflow: id, ref: "", role: .root(WorkflowPlan()))
        let snapshot = TaskSnapshot(
            id: id, spec: root, status: .blocked, owner: Samples.node(1), createdAt: Samples.time)
        api.service.update { state in
            state.workflowSubmission = .repeated(id)
            state.workflow = .success(WorkflowSnapshot(root: snapshot, tasks: [], failedBy: nil))
        }
        let headers: HTTPFields = [.contentType: "application/json", .idempotencyKey: "\"k\""]
        let body = #"{"tasks":[{"ref":"a","task_type":"t"}]}"#
        let response = try await api(.post, "/api/workflows", headers: headers, body: body)
        #expect(response.status == 200 && response.headers[.idempotentReplayed] == "true")
        #expect(try response.decoded(as: WorkflowDocument.self).id == id)
        api.service.update { $0.workflow = .failure(.unavailable("nobody is there")) }
        let later = try await api(.post, "/api/workflows", headers: headers, body: body)
        #expect(later.status == 503 && later.headers[.location] == "/api/workflows/\(id)")
        api.service.update { $0.workflowSubmission = .rejected(.keyConflict(id), step: nil) }
        #expect(try await api(.post, "/api/workflows", headers: headers, body: body).status == 422)
    }
}
