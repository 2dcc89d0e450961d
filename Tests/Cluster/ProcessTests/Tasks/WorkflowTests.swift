import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Workflows that are submitted to one node and queried through another.
    @Suite(.secondTier) struct Workflows {
        private func submit(_ body: String, at node: TestNode) async throws -> AcceptedWorkflowDocument {
            try await node.send(.post, "/api/workflows", body: body).decodeSuccessBody(
                as: AcceptedWorkflowDocument.self)
        }

        private func awaitFinishedWorkflow(_ id: TaskID, at node: TestNode, _ cluster: LocalCluster) async throws
            -> WorkflowDocument
        {
            try await cluster.waitUntil("the workflow has finished") {
                let response = try await node.send(.get, "/api/workflows/\(id)")
                guard response.status == 200 else { return false }
                return try response.decodeSuccessBody(as: WorkflowDocument.self).finishedAt != nil
            }
            return try await node.get("/api/workflows/\(id)", as: WorkflowDocument.self)
        }

        @Test func workflowGraphRunsAndIsVisibleOnEveryNode() async throws {
            try await LocalCluster.run { cluster in
                let accepted = try await submit(
                    #"""
                    {"name":"report","tasks":[
                      {"ref":"a","task_type":"echo","payload":1,"delay":600},{"ref":"b","task_type":"echo","payload":2},
                      {"ref":"c","task_type":"sleep","payload":{"milliseconds":300},"depends_on":["a"]}],
                     "gather":{"task_type":"gather","policy":"all"},
                     "on_success":{"task_type":"noop"},"on_failure":{"task_type":"noop"},"always":{"task_type":"noop"}}
                    """#, at: cluster.nodes[0])
                #expect(accepted.tasks.map(\.ref) == ["a", "b", "c", "gather"])
                let early = try await cluster.nodes[1].get("/api/workflows/\(accepted.id)", as: WorkflowDocument.self)
                #expect(early.finishedAt == nil)
                #expect(early.edges.contains { $0.from == "a" && $0.to == "c" })
                try await cluster.nodes[0].endDelay(of: try #require(accepted.tasks.first).id)
                let workflow = try await awaitFinishedWorkflow(accepted.id, at: cluster.nodes[2], cluster)
                #expect(workflow.status == "completed")
                #expect(workflow.progress.completed == 4)
                #expect(workflow.tasks.map(\.ref).sorted() == ["a", "always", "b", "c", "gather", "on_success"])
                let gathered = try await cluster.nodes[1].task(try #require(accepted.tasks.last?.id))
                #expect(gathered.result?.text.contains("parents") == true)
                let list = try await cluster.nodes[1].get("/api/workflows", as: WorkflowListDocument.self)
                #expect(list.workflows.map(\.name) == ["report"])
                // The workflow itself does not appear in task listings.
                let tasks = try await cluster.nodes[1].get("/api/tasks", as: TaskListDocument.self)
                #expect(!tasks.tasks.contains { $0.id == accepted.id })
            }
        }

        @Test func sagaIsCompensatedDespiteOwnerCrash() async throws {
            try await LocalCluster.run { cluster in
                let victim = cluster.nodes[0]
                let undo = #""compensate":{"task_type":"sleep","payload":{"milliseconds":200,"count_file":"undo.txt"}}"#
                var ids: [TaskID] = []
                for _ in 0..<5 {
                    ids.append(
                        try await submit(
                            #"{"chain":[{"ref":"a","task_type":"noop",\#(undo)},{"ref":"b","task_type":"noop",\#(undo)},"#
                                + #"{"ref":"c","task_type":"sleep","payload":{"milliseconds":800},\#(undo)},"#
                                + #"{"ref":"d","task_type":"fail","max_retries":0,\#(undo)}]}"#, at: victim
                        ).id)
                }
                try await cluster.waitUntil("a step is running") {
                    try await cluster.nodes[1].get("/api/workflows/\(ids[0])", as: WorkflowDocument.self)
                        .progress.completed >= 2
                }
                try await victim.kill()
                for id in ids {
                    let workflow = try await awaitFinishedWorkflow(id, at: cluster.nodes[2], cluster)
                    #expect(workflow.status == "failed")
                    #expect(workflow.failedBy == "d")
                    let undone = workflow.tasks.filter { $0.role == "compensation" }
                        .sorted { ($0.startedAt?.milliseconds ?? 0) < ($1.startedAt?.milliseconds ?? 0) }
                    #expect(undone.map(\.ref) == ["c", "b", "a"])
                    #expect(undone.allSatisfy { $0.status == "completed" })
                }
            }
        }

        @Test func anyNodeCanAddTasksToRunningWorkflow() async throws {
            try await LocalCluster.run { cluster in
                let accepted = try await submit(
                    #"{"tasks":[{"ref":"a","task_type":"noop","delay":600}]}"#, at: cluster.nodes[0])
                let path = "/api/workflows/\(accepted.id)/tasks"
                let body =
                    #"{"tasks":[{"ref":"b","task_type":"echo","depends_on":["a"]},"#
                    + #"{"ref":"c","task_type":"gather","depends_on":["b"]}]}"#
                let first = try await cluster.nodes[1].send(.post, path, body: body)
                    .decodeSuccessBody(as: ExtendedWorkflowDocument.self)
                #expect(first.tasks.map(\.ref) == ["a", "b", "c"])
                // Repeat the request, as a client would after a lost response.
                let second = try await cluster.nodes[2].send(.post, path, body: body)
                    .decodeSuccessBody(as: ExtendedWorkflowDocument.self)
                #expect(second == first)
                try await cluster.nodes[0].endDelay(of: try #require(accepted.tasks.first).id)
                let workflow = try await awaitFinishedWorkflow(accepted.id, at: cluster.nodes[2], cluster)
                #expect(workflow.status == "completed")
                #expect(workflow.progress.total == 3)
                let late = try await cluster.nodes[1].send(
                    .post, path, body: #"{"tasks":[{"ref":"d","task_type":"noop"}]}"#)
                #expect(late.status == 409)
            }
        }

        /// The result of one step determines how many tasks are added, and the node that adds them is killed.
        @Test func forEachStepAddsTasksDespiteOwnerCrash() async throws {
            try await LocalCluster.run { cluster in
                let victim = cluster.nodes[0]
                var ids: [TaskID] = []
                for _ in 0..<10 {
                    ids.append(
                        try await submit(
                            #"{"tasks":[{"ref":"list","task_type":"echo","payload":[10,20,30]},"#
                                + #"{"ref":"split","task_type":"for_each","depends_on":["list"],"priority":9,"#
                                + #""payload":{"task_type":"echo","then":"gather"}}]}"#, at: victim
                        ).id)
                }
                try await victim.kill()
                for id in ids {
                    let workflow = try await awaitFinishedWorkflow(id, at: cluster.nodes[1], cluster)
                    #expect(workflow.status == "completed")
                    #expect(
                        workflow.tasks.map(\.ref).sorted()
                            == ["list", "split", "split-0", "split-1", "split-2", "split-then"])
                    let last = try #require(workflow.tasks.first { $0.ref == "split-then" }?.id)
                    let gathered = try await cluster.nodes[2].task(last)
                    #expect(gathered.priority == 9, "the same as for the task that added the step")
                    let text = gathered.result?.text ?? ""
                    #expect(["10", "20", "30"].allSatisfy { text.contains("\"result\":\($0)") }, "\(text)")
                }
            }
        }

        @Test func cancelledWorkflowStartsNoFurtherSteps() async throws {
            try await LocalCluster.run { cluster in
                // The test acts as the worker of the first step, so that the step is running during the cancellation.
                let owner = cluster.nodes[0]
                let worker = #"{"worker": "w", "task_types": ["held"]"#
                #expect(try await owner.send(.post, "/api/leases", body: worker + "}").status == 200)
                let accepted = try await submit(#"{"chain":[{"task_type":"held"},{"task_type":"noop"}]}"#, at: owner)
                let leases = try await owner.send(.post, "/api/leases", body: worker + #", "wait": 20}"#)
                let text = String(decoding: leases.body, as: UTF8.self)
                let lease = try #require(text.firstMatch(of: /"lease":"([^"]+)"/)).output.1
                let response = try await cluster.nodes[1].send(.delete, "/api/workflows/\(accepted.id)")
                #expect(response.status == 202)
                let completion = try await owner.send(.post, "/api/leases/\(lease)/complete", body: #"{"result": 1}"#)
                #expect(completion.status == 200)
                let workflow = try await awaitFinishedWorkflow(accepted.id, at: cluster.nodes[2], cluster)
                #expect(workflow.status == "cancelled")
                #expect(workflow.tasks.last?.status == "cancelled")
                let again = try await cluster.nodes[1].send(.delete, "/api/workflows/\(accepted.id)")
                #expect(again.status == 409)
            }
        }
    }
}
