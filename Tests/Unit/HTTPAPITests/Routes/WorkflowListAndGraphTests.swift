import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Tests the workflow list and the workflow graph.
@Suite struct WorkflowListAndGraphTests {
    private let api = RouteHarness()

    @Test func listFiltersArePassedToTheService() async throws {
        let query = "status=running,failed&text=Order+7&messages=false&created_after=\(Samples.time.rfc3339)&limit=7"
        #expect(try await api(.get, "/api/workflows?\(query)&cursor=\(Samples.id)").status == 200)
        #expect(try await api(.get, "/api/workflows?text=").status == 200)
        var plain = TaskQuery()
        plain.listsWorkflows = true
        var expected = plain
        (expected.statuses, expected.text, expected.listsMessages) = ([.blocked, .failed], "Order 7", false)
        (expected.since, expected.limit, expected.before) = (Samples.time, 7, Samples.id)
        #expect(api.service.update { $0.queries } == [expected, plain])
    }

    @Test func invalidListFiltersAreRejected() async throws {
        let text = "text=" + String(repeating: "x", count: Limits.errorFilterBytes)
        #expect(try await api(.get, "/api/workflows?" + text).status == 200)
        for query in ["status=pending", "status=running,", "messages=yes", "created_after=today", text + "x"] {
            let problem = try await api(.get, "/api/workflows?" + query).problem()
            #expect(problem.errors.map(\.pointer) == ["?" + query.prefix { $0 != "=" }])
        }
    }

    @Test func stepCountsAreNilIfTheOwnerReportsNone() async throws {
        api.service.update { $0.page = TaskPage(tasks: [Samples.workflow.root], next: nil, missing: []) }
        let list = try await api(.get, "/api/workflows").decoded(as: WorkflowListDocument.self)
        #expect(list.workflows.map(\.steps) == [nil] && list.workflows.map(\.heldBy) == [nil])
    }

    // MARK: Graphs

    private struct Step {
        var ref: String
        var type: String
        var parents: [Int] = []
        var status = TaskStatus.completed
    }

    private static func id(_ index: Int) -> TaskID {
        TaskID(high: Samples.id.high, low: 1 << 63 | UInt64(1000 + index))
    }

    private func snapshot(_ steps: [Step]) -> WorkflowSnapshot {
        let tasks = steps.enumerated().map { index, step in
            var task = Samples.task
            (task.id, task.status, task.spec.type) = (Self.id(index), step.status, step.type)
            task.failure = step.status == .failed ? TaskFailure(type: "E", message: "no\nmore", isRetryable: true) : nil
            task.spec.workflow = WorkflowPart(workflow: Samples.id, ref: step.ref, role: .step)
            task.spec.dependencies.parents = step.parents.map(Self.id)
            return task
        }
        return WorkflowSnapshot(root: Samples.workflow.root, tasks: tasks, failedBy: nil)
    }

    private func graph(_ steps: [Step]) -> WorkflowGraphDocument {
        WorkflowGraphDocument(WorkflowDocument(snapshot(steps)), blocker: nil)
    }

    @Test func fourSimilarStepsAreGroupedButThreeAreNot() {
        func fanOut(_ count: Int) -> [Step] {
            [Step(ref: "fetch", type: "a")] + (0..<count).map { Step(ref: "pages-1\($0)", type: "b", parents: [0]) }
                + [Step(ref: "sum", type: "b", parents: Array(1...count))]
        }
        #expect(graph(fanOut(3)).boxes.map(\.after) == [[], [0], [0], [0], [1, 2, 3]])
        #expect(graph(fanOut(4)).boxes.map(\.after) == [[], [0], [1]])
        #expect(graph(fanOut(4)).boxes.map(\.name) == ["fetch", "pages", "sum"])
    }

    @Test func parallelChainsCollapseIntoOneChainOfBoxes() {
        var steps = (0..<500).map { Step(ref: "parse\($0)", type: "parse", parents: [500 + $0], status: .blocked) }
        steps += (0..<500).map { Step(ref: $0 % 2 == 0 ? "get\($0)" : "give\($0)", type: "load") }
        steps[917].status = .failed
        let boxes = graph(steps).boxes
        #expect(boxes.map(\.name) == ["load", "parse"] && boxes.map(\.after) == [[], [0]])
        #expect((boxes[0].steps.completed, boxes[0].steps.failed, boxes[1].steps.waiting) == (499, 1, 500))
        #expect(boxes[0].tasks.count == Limits.listedTasksPerBox && boxes[0].tasks[0].id == Self.id(917))
    }

    @Test(arguments: [0, 1, Limits.graphBoxes, Limits.graphBoxes + 1, Limits.workflowTasks])
    func longChainIsMergedToFitTheBoxLimit(length: Int) {
        let steps = (0..<length).map { Step(ref: "s\($0)", type: "t\($0 % 2)", parents: $0 == 0 ? [] : [$0 - 1]) }
        let boxes = graph(steps).boxes
        #expect(boxes.count == min(length, Limits.graphBoxes))
        #expect(boxes.flatMap(\.tasks).map(\.name) == steps.map(\.ref))
        #expect(boxes.allSatisfy { $0.after == ($0.index == 0 ? [] : [$0.index - 1]) })
        #expect(boxes.allSatisfy { ($0.taskType == nil) == ($0.steps.total > 1) })
    }

    @Test(arguments: 1...UInt64(8)) func randomGraphsKeepAllStepsAndDependencies(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        let steps = (0..<Int.random(in: 100...400, using: &random)).map { index in
            let count = index == 0 ? 0 : Int.random(in: 0...2, using: &random)
            let parents = Set((0..<count).map { _ in Int.random(in: 0..<index, using: &random) })
            return Step(ref: "s\(index)", type: "t\(Int.random(in: 0..<9, using: &random))", parents: parents.sorted())
        }
        let boxes = graph(steps).boxes
        #expect(boxes.count <= Limits.graphBoxes && boxes.reduce(0) { $0 + $1.steps.total } == steps.count)
        let boxOf = Dictionary(uniqueKeysWithValues: boxes.flatMap { box in box.tasks.map { ($0.name, box.index) } })
        for step in steps {
            for parent in step.parents {
                guard let own = boxOf[step.ref], let other = boxOf["s\(parent)"] else { continue }
                #expect(own == other || boxes[own].after.contains(other))
            }
        }
    }

    @Test func workflowStoredInTheRegistryHasAGraph() async throws {
        var workflow = snapshot([Step(ref: "a", type: "a"), Step(ref: "b", type: "b", parents: [0], status: .failed)])
        workflow.root.status = .failed
        let document = JSONWriter.encodedBytes(of: WorkflowDocument(workflow))
        api.service.update { $0.workflow = .failure(.archived(document)) }
        let path = "/api/workflows/\(Samples.id)/graph"
        let graph = try await api(.get, path).decoded(as: WorkflowGraphDocument.self)
        #expect(graph.boxes.map(\.after) == [[], [0]])
        #expect(graph.heldBy?.name == "b" && graph.heldBy?.text == "failed, E: no")
        api.service.update { $0.workflow = .failure(.archived(Array("{".utf8))) }
        #expect(try await api(.get, path).problem().detail.contains("is corrupt"))
    }
}
