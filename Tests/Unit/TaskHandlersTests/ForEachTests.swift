import ApusPrimitives
import ApusTaskExecution
import Foundation
import Synchronization
import Testing

@testable import ApusTaskHandlers

@Suite(.timeLimit(.minutes(1))) struct ForEachTests {
    private static let workflow = TaskID(high: 0x0199_0000_0000_7000, low: 1 << 63)
    private static let parent = TaskID(high: 0x0199_0000_0000_7000, low: 1 << 63 | 1)
    let work: Workspace
    private let batchSizes = BatchSizes()

    /// Records the size of each batch of added tasks.
    private final class BatchSizes: Sendable { let all = Mutex<[Int]>([]) }

    init() throws { work = try Workspace() }

    /// Runs the handler as the workflow step `split`, and returns the added tasks and the result.
    private func run(
        _ payload: String, after result: String? = nil, parents: Int = 1, failing failure: HandlerError? = nil
    ) async throws -> (added: [ChildTask], result: String) {
        let added = Mutex<[ChildTask]>([])
        let plain = try work.attempt(Array(payload.utf8))
        let access = WorkflowAccess(id: Self.workflow, ref: "split") { tasks throws(HandlerError) in
            if let failure { throw failure }
            added.withLock { $0 += tasks }
            batchSizes.all.withLock { $0.append(tasks.count) }
            return tasks.indices.map { TaskID(high: 1, low: UInt64($0)) }
        }
        let all = (0..<(result == nil ? 0 : parents)).map { number in
            ParentTask(
                id: TaskID(high: Self.parent.high, low: Self.parent.low + UInt64(number)), status: "completed",
                result: result.map { Array($0.utf8) }, resultBytes: result?.utf8.count ?? 0)
        }
        let attempt = TaskAttempt(
            id: plain.id, spec: plain.spec, token: plain.token, deadline: plain.deadline,
            workDirectory: plain.workDirectory, node: plain.node, parents: all, workflow: access)
        let bytes = try await ForEachHandler().run(attempt)
        return (added.withLock { $0 }, String(decoding: bytes, as: UTF8.self))
    }

    @Test func aTaskIsAddedForEachItem() async throws {
        let (added, result) = try await run(#"{"task_type":"echo","items":[{"b":1.50,"a":2},"x",null]}"#)
        #expect(added.map(\.ref) == ["split-0", "split-1", "split-2"])
        #expect(added.allSatisfy { $0.taskType == "echo" && $0.dependsOn.isEmpty })
        #expect(added.map { String(decoding: $0.payload, as: UTF8.self) }.last == "null")
        #expect(result.hasPrefix(#"{"added":["00000000-0000-0001-"#))
    }

    /// A ref is limited to 63 bytes, including the generated suffix.
    @Test func longRefsAreShortenedToFitTheirSuffix() {
        let long = String(repeating: "é", count: 31)
        let refs = ["0", "998", "then"].map { ForEachHandler.childStepName(suffix: $0, parentStepName: long) }
        #expect(refs.allSatisfy { $0.utf8.count <= 63 && $0.hasPrefix("ééé") } && Set(refs).count == 3)
        #expect(refs[0].hasSuffix("-0") && refs[2].hasSuffix("-then"))
        #expect(
            ForEachHandler.childStepName(suffix: "0", parentStepName: long)
                != ForEachHandler.childStepName(suffix: "0", parentStepName: long.dropLast() + "e"))
        #expect(
            ForEachHandler.childStepName(suffix: "then", parentStepName: String(repeating: "r", count: 58)) == String(
                repeating: "r", count: 58)
                + "-then")
    }

    @Test(arguments: [
        (#"{"task_type":"echo"}"#, "[1,2]"), (#"{"task_type":"echo","from":"rows"}"#, #"{"rows":[1,2]}"#),
    ])
    func itemsCanComeFromTheParentResult(payload: String, result: String) async throws {
        let (added, _) = try await run(payload, after: result)
        #expect(added.map { String(decoding: $0.payload, as: UTF8.self) } == ["1", "2"])
    }

    @Test func thenTaskDependsOnAllItemTasks() async throws {
        let (added, _) = try await run(#"{"task_type":"echo","items":[1,2],"then":"gather"}"#)
        #expect(
            added.last
                == ChildTask(
                    ref: "split-then", taskType: "gather", payload: Array("null".utf8), dependsOn: [0, 1]))
        let (alone, _) = try await run(#"{"task_type":"echo","items":[],"then":"gather"}"#)
        #expect(alone.map(\.ref) == ["split-then"], "also for an empty list")
        #expect(try await run(#"{"task_type":"echo","items":[]}"#).result == #"{"added":[]}"#)
    }

    @Test(
        arguments: [
            ("{}", nil, "task_type is required"),
            (#"{"task_type":"echo"}"#, nil, "this task has 0"),
            (#"{"task_type":"echo","items":1}"#, nil, "payload.items is a number, expected an array"),
            (#"{"task_type":"echo","items":[],"from":"a"}"#, nil, "combined with \"items\""),
            (#"{"task_type":"echo"}"#, "{}", "is an object, expected an array"),
            (#"{"task_type":"echo","from":"a"}"#, #"{"b":[]}"#, "no field \"a\""),
            (#"{"task_type":"echo","items":[],"group":""}"#, nil, "payload.group must be 1 to 63 bytes"),
            (#"{"task_type":"echo","item":[]}"#, nil, "did you mean \"items\""),
        ] as [(String, String?, String)])
    func invalidPayloadsAreRejected(payload: String, result: String?, message: String) async throws {
        let failure = await #expect(throws: HandlerError.self) { try await run(payload, after: result) }
        #expect(failure?.message.contains(message) == true, "\(failure?.message ?? "")")
        #expect(failure?.isRetryable == false)
    }

    private func items(_ count: Int, _ item: String = "1") -> String {
        "[" + Array(repeating: item, count: count).joined(separator: ",") + "]"
    }

    @Test(
        arguments: [
            (999, "", nil, [999]), (1000, "", "split", [1000]), (1001, "", "split", [1000, 1]),
            (100, #","then":"gather""#, nil, [101]), (101, #","then":"gather""#, "split", [101, 1]),
            (2, #","group":"pages""#, "pages", [2]), (0, #","group":"pages","then":"gather""#, "pages", [1]),
            (100_000, "", "split", Array(repeating: 1000, count: 100)),
        ] as [(Int, String, String?, [Int])])
    func manyItemsAreAddedAsAGroup(count: Int, extraFields: String, group: String?, parts: [Int]) async throws {
        let (added, _) = try await run(#"{"task_type":"echo","items":\#(items(count))\#(extraFields)}"#)
        #expect(batchSizes.all.withLock { $0 } == parts)
        #expect(Set(added.prefix(count).map(\.group)).subtracting([group]).isEmpty)
        guard let then = added.dropFirst(count).first else { return }
        #expect(then.ref == "split-then" && then.group == nil && then.afterGroup == group)
        #expect(then.dependsOn.count == (group == nil ? count : 0))
    }

    @Test func largeItemsAreAddedInSmallerBatches() async throws {
        let largest = quoted(String(repeating: "x", count: Limits.payloadBytes - 2))
        _ = try await run(#"{"task_type":"echo","group":"g"}"#, after: items(4, largest))
        #expect(batchSizes.all.withLock { $0 } == [3, 1])
        let failure = await #expect(throws: HandlerError.self) {
            try await run(#"{"task_type":"echo","group":"g"}"#, after: "[1,\"x\(largest.dropFirst())]")
        }
        #expect(failure?.message.hasPrefix("item 1 is 1048577 bytes") == true)
        #expect(batchSizes.all.withLock { $0 } == [3, 1], "no step is added")
    }

    @Test func itemAndParentCountsAreLimited() async throws {
        let many = await #expect(throws: HandlerError.self) {
            try await run(#"{"task_type":"echo","items":\#(items(100_001))}"#)
        }
        #expect(many?.message.contains("100001 items") == true)
        let two = await #expect(throws: HandlerError.self) {
            try await run(#"{"task_type":"echo"}"#, after: "[1]", parents: 2)
        }
        #expect(two?.message.contains("this task has 2") == true)
    }

    @Test func aFullNodeSuspendsTheAttempt() async throws {
        let rejection = HandlerError(type: "workflow_full", message: "m", isRetryable: true)
        await #expect(throws: AttemptSuspended.self) {
            try await run(#"{"task_type":"echo","items":[1]}"#, failing: rejection)
        }
    }

    @Test func workflowRejectionFailsTheAttempt() async throws {
        let rejection = HandlerError(type: "workflow_unavailable", message: "m", isRetryable: true)
        let failure = await #expect(throws: HandlerError.self) {
            try await run(#"{"task_type":"echo","items":[1]}"#, failing: rejection)
        }
        #expect(failure == rejection)
    }

    @Test func failsOutsideAWorkflow() async throws {
        let attempt = try work.attempt(Array(#"{"task_type":"echo","items":[1]}"#.utf8))
        let failure = await #expect(throws: HandlerError.self) { try await ForEachHandler().run(attempt) }
        #expect(failure?.type == "not_in_workflow")
        #expect(failure?.isRetryable == false)
    }
}
