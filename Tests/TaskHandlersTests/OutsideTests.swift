import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import Foundation
import Testing

@testable import ApusTaskHandlers

/// An attempt in a process of its own: what goes there and comes back. `TrapTests` has the processes.
@Suite struct OutsideTests {
    let work: Workspace

    init() throws { work = try Workspace() }

    private func answer(_ attempt: SubprocessAttempt) async -> SubprocessOutput {
        await AttemptProcess.runAttempt(encoded: attempt.bytes, BuiltinHandlers.all(http: work.http))
    }

    private func attempt(
        _ type: String, _ payload: String, parents: [ParentTask] = [], workflow: WorkflowAccess? = nil
    ) throws -> TaskAttempt {
        TaskAttempt(
            id: TaskID(high: 1, low: 2), spec: TaskSpec(type: type, payload: Array(payload.utf8)),
            token: FencingToken(run: 1, term: .first, attempt: 3), deadline: Timestamp(milliseconds: 4),
            workDirectory: work.path,
            node: try #require(NodeName("node-1")), parents: parents, workflow: workflow,
            fetchResult: { _ in Array("[1,2]".utf8) })
    }

    private func again(_ answer: SubprocessOutput) throws -> SubprocessOutput {
        try SubprocessOutput(answer.kind, answer.bytes)
    }

    @Test func resultsAndFailuresComeBackAsTheyAre() async throws {
        let query = #"{"input":{"rows":[{"a":1}]}}"#
        guard case .result(let result) = try again(await answer(try await SubprocessAttempt(attempt("data", query))))
        else {
            Issue.record("no result")
            return
        }
        let inside = try await work.run("data", query)
        #expect(result == inside.bytes)
        let wrong = try await work.failure("data", #"{"inputs":1}"#)
        guard case .failure(let error) = try again(await answer(SubprocessAttempt(attempt("data", #"{"inputs":1}"#))))
        else {
            Issue.record("no failure")
            return
        }
        #expect(error == wrong)
    }

    /// The other process can ask nobody for a large result.
    @Test func resultsOfParentsGoWithIt() async throws {
        let parent = ParentTask(
            id: TaskID(high: 5, low: 6), status: "completed", result: nil, resultBytes: 5, failure: ("a", "b"))
        let there = try SubprocessAttempt(
            try await SubprocessAttempt(attempt("gather", "null", parents: [parent])).bytes)
        #expect(there.parents.first?.result == Array("[1,2]".utf8) && there.parents.first?.failure?.message == "b")
        guard case .result(let result) = await answer(there) else {
            Issue.record("no result")
            return
        }
        #expect(String(decoding: result, as: UTF8.self).contains(#""result":[1,2]"#))
    }

    /// Does what `OutsideHandler` does, without the processes.
    private func run(_ attempt: TaskAttempt) async throws -> (result: JSONValue, questions: [SubprocessClusterRequest])
    {
        var there = try await SubprocessAttempt(attempt)
        var questions: [SubprocessClusterRequest] = []
        while true {
            switch try again(await answer(there)) {
            case .result(let result): return (try JSONParser.parse(result), questions)
            case .failure(let error): throw error
            case .clusterRequest(let question):
                questions.append(question)
                there.clusterResponses.append(try await question.perform(for: attempt))
            }
        }
    }

    @Test func tasksAreAddedByItsNode() async throws {
        let workflow = WorkflowAccess(id: TaskID(high: 7, low: 8), ref: "split") { tasks throws(HandlerError) in
            tasks.map { _ in TaskID(high: 9, low: 9) }
        }
        func added(_ rest: String) async throws -> [[ChildTask]] {
            let payload = #"{"task_type":"echo","items":[1,2],"then":"gather"\#(rest)}"#
            let (result, questions) = try await run(attempt("for_each", payload, workflow: workflow))
            #expect(result["added"]?.elements.map(\.text) == Array(repeating: "\(TaskID(high: 9, low: 9))", count: 3))
            return questions.map { if case .add(let tasks) = $0 { tasks } else { [] } }
        }
        let few = try await added("")
        #expect(few.map { $0.map(\.ref) } == [["split-0", "split-1", "split-then"]])
        #expect(few.last?.last?.dependsOn == [0, 1])
        let grouped = try await added(#","group":"g""#)
        #expect(grouped.map { $0.map(\.group) } == [["g", "g"], [nil]] && grouped.last?.last?.afterGroup == "g")
    }

    @Test func filesAreReadAndStoredByItsNode() async throws {
        let dot = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mP8z8BQDwAEhQGAhKmMIQAAAABJRU5ErkJggg=="
        let cluster = MemoryCluster()
        let input = await cluster.storeFile(StoredFile(Array(try #require(Data(base64Encoded: dot)))), for: 1)
        var image = try attempt(
            "image", #"{"operation":"resize","width":8,"input":{"file_id":"\#(input)"},"output":"file_id"}"#)
        image.cluster = cluster
        let (result, questions) = try await run(image)
        let made = try await cluster.fetchFile(try #require(result["file_id"]?.text.flatMap { TaskID($0) }))
        #expect(questions == [.file(input), .store(made, milliseconds: 86_400_000)])
        #expect(made.contentType == "image/jpeg" && made.bytes.count == result["bytes"]?.count)
    }

    @Test func pagesOfParentsAreReadByItsNode() async throws {
        let ids = (1...3).map { TaskID(high: 3, low: $0) }
        let outcomes: [ParentOutcome?] = [
            ParentOutcome(end: .completed, result: Array("7".utf8)), ParentOutcome(end: .completed, resultBytes: 5),
            nil,
        ]
        var spec = TaskSpec(type: "gather")
        spec.join = TaskSpec.Join(group: "g")
        var join = TaskAttempt(
            id: TaskID(high: 1, low: 2), spec: spec, token: FencingToken(run: 1, term: .first, attempt: 1),
            deadline: Timestamp(milliseconds: 4), workDirectory: work.path, node: try #require(NodeName("node-1")),
            fetchResult: { _ in Array("[1,2]".utf8) })
        let alone = await #expect(throws: HandlerError.self) { try await GatherHandler().run(join) }
        #expect(alone?.type == "cluster_unavailable", "it does not pass the group over in silence")
        join.cluster = MemoryCluster(
            steps: zip(ids, outcomes).map { PagedParent(id: $0, ref: "g\($0.low)", outcome: $1) })
        let (result, questions) = try await run(join)
        let parents = result["parents"]?.elements ?? []
        #expect(parents.map { $0["result"]?.rendered } == ["7", "[1,2]", "null"])
        #expect(parents.map { $0["ref"]?.text } == ["g1", "g2", "g3"] && parents.last?["status"]?.text == "open")
        #expect(
            questions == [.parents(of: join.id, after: nil), .result(ids[1]), .parents(of: join.id, after: ids[1])])
    }
}

/// Files, and the steps of one group in pages of two.
private actor MemoryCluster: ClusterAccess {
    private var files: [TaskID: StoredFile] = [:]
    private let steps: [PagedParent]

    init(steps: [PagedParent] = []) { self.steps = steps }

    func fetchFile(_ id: TaskID) throws(HandlerError) -> StoredFile {
        guard let file = files[id] else { throw .invalidPayload("no file") }
        return file
    }

    func storeFile(_ file: StoredFile, for milliseconds: UInt64) -> TaskID {
        let id = TaskID(high: 0x0199_0000_0000_7000, low: 1 << 63 | UInt64(files.count))
        files[id] = file
        return id
    }

    func parents(of task: TaskID, after cursor: TaskID?) -> ParentPage {
        let rest = steps.filter { step in cursor.map { $0 < step.id } ?? true }
        return ParentPage(parents: Array(rest.prefix(2)), next: rest.count > 2 ? rest[1].id : nil)
    }
}
