import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger

/// The `gather` task type, which returns the outcomes of its dependencies as `{"parents":[{"id","status","result"}]}`,
/// in the order of `depends_on`. `result` is null if a dependency has no result.
///
/// Dependencies that are fetched in pages, such as the steps of a group, are ordered by ID and also have a `ref` field.
struct GatherHandler: TaskHandler {
    let taskType = "gather"

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        var json = Array(#"{"parents":["#.utf8)
        guard attempt.spec.hasPagedParents else {
            for parent in attempt.parents { try await appendParentResult(parent, of: attempt, to: &json) }
            return json + Array("]}".utf8)
        }
        var cursor: TaskID?
        repeat {
            try Task.checkCancellation()
            let page = try await attempt.requireCluster().parents(of: attempt.id, after: cursor)
            for step in page.parents {
                let parent = ParentTask(
                    id: step.id, status: step.outcome?.end.name, result: step.outcome?.result,
                    resultBytes: Int(step.outcome?.resultBytes ?? 0))
                try await appendParentResult(parent, stepName: step.ref, of: attempt, to: &json)
            }
            cursor = page.next
        } while cursor != nil
        return json + Array("]}".utf8)
    }

    private func appendParentResult(
        _ parent: ParentTask, stepName ref: String? = nil, of attempt: TaskAttempt, to json: inout [UInt8]
    ) async throws {
        if json.last != UInt8(ascii: "[") { json.append(UInt8(ascii: ",")) }
        let result = try await attempt.result(of: parent)
        json += #"{"id":"\#(parent.id)","#.utf8
        if let ref { json += Array(#""ref":"#.utf8) + OrderedJSON.string(ref).bytes + [UInt8(ascii: ",")] }
        json += #""status":"\#(parent.status ?? "open")","result":"#.utf8
        json += result ?? Array("null".utf8)
        json.append(UInt8(ascii: "}"))
        guard json.count <= Limits.resultBytes else {
            throw HandlerError(
                type: "result_too_large",
                message:
                    "the combined results of the dependencies exceed the result limit of \(Limits.resultBytes) bytes",
                isRetryable: false)
        }
    }
}
