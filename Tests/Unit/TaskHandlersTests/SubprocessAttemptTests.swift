import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import Foundation
import Testing

@testable import ApusTaskHandlers

/// Tests the data exchanged with an attempt that runs in a subprocess. The process tests cover real subprocesses.
@Suite struct SubprocessAttemptTests {
    let work: Workspace

    init() throws { work = try Workspace() }

    private func runSerialized(_ attempt: SubprocessAttempt) async -> SubprocessOutput {
        await AttemptProcess.runAttempt(encoded: attempt.bytes, handlers: BuiltinHandlers.makeHandlers(http: work.http))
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

    private func roundTrip(_ output: SubprocessOutput) throws -> SubprocessOutput {
        try SubprocessOutput(output.kind, output.bytes)
    }

    @Test func resultsAndFailuresAreReturnedUnchanged() async throws {
        let query = #"{"input":{"rows":[{"a":1}]}}"#
        guard
            case .result(let result) = try roundTrip(
                await runSerialized(try await SubprocessAttempt(attempt("data", query))))
        else {
            Issue.record("expected a result")
            return
        }
        let inProcess = try await work.run("data", query)
        #expect(result == inProcess.bytes)
        let expectedError = try await work.failure("data", #"{"inputs":1}"#)
        guard
            case .failure(let error) = try roundTrip(
                await runSerialized(SubprocessAttempt(attempt("data", #"{"inputs":1}"#))))
        else {
            Issue.record("expected a failure")
            return
        }
        #expect(error == expectedError)
    }

    /// The subprocess cannot fetch a large result by itself.
    @Test func parentResultsAreSentWithTheAttempt() async throws {
        let parent = ParentTask(
            id: TaskID(high: 5, low: 6), status: "completed", result: nil, resultBytes: 5, failure: ("a", "b"))
        let subprocessAttempt = try SubprocessAttempt(
            try await SubprocessAttempt(attempt("gather", "null", parents: [parent])).bytes)
        #expect(
            subprocessAttempt.parents.first?.result == Array("[1,2]".utf8)
                && subprocessAttempt.parents.first?.failure?.message == "b")
        guard case .result(let result) = await runSerialized(subprocessAttempt) else {
            Issue.record("expected a result")
            return
        }
        #expect(String(decoding: result, as: UTF8.self).contains(#""result":[1,2]"#))
    }

    /// Runs an attempt as `SubprocessHandler` does, but without starting a process.
    private func run(_ attempt: TaskAttempt) async throws -> (result: OrderedJSON, requests: [SubprocessClusterRequest])
    {
        var subprocessAttempt = try await SubprocessAttempt(attempt)
        var requests: [SubprocessClusterRequest] = []
        while true {
            switch try roundTrip(await runSerialized(subprocessAttempt)) {
            case .result(let result): return (try JSONParser.parse(result), requests)
            case .failure(let error): throw error
            case .clusterRequest(let request):
                requests.append(request)
                subprocessAttempt.clusterResponses.append(try await request.perform(for: attempt))
            }
        }
    }

    @Test func tasksAreAddedThroughTheNode() async throws {
        let workflow = WorkflowAccess(id: TaskID(high: 7, low: 8), ref: "split") { tasks throws(HandlerError) in
            tasks.map { _ in TaskID(high: 9, low: 9) }
        }
        func added(_ rest: String) async throws -> [[ChildTask]] {
            let payload = #"{"task_type":"echo","items":[1,2],"then":"gather"\#(rest)}"#
            let (result, requests) = try await run(attempt("for_each", payload, workflow: workflow))
            #expect(result["added"]?.elements.map(\.text) == Array(repeating: "\(TaskID(high: 9, low: 9))", count: 3))
            return requests.map { if case .add(let tasks) = $0 { tasks } else { [] } }
        }
        let few = try await added("")
        #expect(few.map { $0.map(\.ref) } == [["split-0", "split-1", "split-then"]])
        #expect(few.last?.last?.dependsOn == [0, 1])
        let grouped = try await added(#","group":"g""#)
        #expect(grouped.map { $0.map(\.group) } == [["g", "g"], [nil]] && grouped.last?.last?.afterGroup == "g")
    }

    @Test(.needsLibvips) func filesAreReadAndStoredThroughTheNode() async throws {
        let onePixelPNG =
            "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mP8z8BQDwAEhQGAhKmMIQAAAABJRU5ErkJggg=="
        let cluster = InMemoryClusterAccess()
        let input = await cluster.storeFile(StoredFile(Array(try #require(Data(base64Encoded: onePixelPNG)))), for: 1)
        var image = try attempt(
            "image", #"{"operation":"resize","width":8,"input":{"file_id":"\#(input)"},"output":"file_id"}"#)
        image.cluster = cluster
        let (result, requests) = try await run(image)
        let stored = try await cluster.fetchFile(try #require(result["file_id"]?.text.flatMap { TaskID($0) }))
        #expect(requests == [.file(input), .store(stored, milliseconds: 86_400_000)])
        #expect(stored.contentType == "image/jpeg" && stored.bytes.count == result["bytes"]?.count)
    }

    @Test func parentPagesAreReadThroughTheNode() async throws {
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
        #expect(alone?.type == "cluster_unavailable", "the group is not silently ignored")
        join.cluster = InMemoryClusterAccess(
            steps: zip(ids, outcomes).map { PagedParent(id: $0, ref: "g\($0.low)", outcome: $1) })
        let (result, requests) = try await run(join)
        let parents = result["parents"]?.elements ?? []
        #expect(parents.map { $0["result"]?.rendered } == ["7", "[1,2]", "null"])
        #expect(parents.map { $0["ref"]?.text } == ["g1", "g2", "g3"] && parents.last?["status"]?.text == "open")
        #expect(
            requests == [.parents(of: join.id, after: nil), .result(ids[1]), .parents(of: join.id, after: ids[1])])
    }
}

/// Stores files in memory, and returns the steps of one group in pages of two.
private actor InMemoryClusterAccess: ClusterAccess {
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
