import ApusAPIModel
import ApusPrimitives
public import ApusTaskExecution
import ApusTaskLedger
import Foundation
import Synchronization

/// `apus.workflow`: a task whose payload is a workflow. So steps, schedules and subscriptions can start one.
///
/// Its first attempt submits the workflow, under a key made of the task and its run, and waits for the end. The next one returns
/// `{"workflow": ID, "results": {REF: ...}}` with the results of the last steps, or fails as the workflow has.
public final class NestedWorkflowHandler: TaskHandler {
    public let taskType = TaskSpec.nestedType
    private let api = Mutex<DirectAPI?>(nil)

    public init() {}

    /// A node needs its handlers before it has a service: this is called before it starts.
    public func open(_ api: DirectAPI) { self.api.withLock { $0 = api } }

    public func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        guard let inner = attempt.awaited.last else {
            throw AttemptWaits(Suspension(tasks: [try await submit(attempt)]))
        }
        guard let outcome = inner.outcome else { throw AttemptWaits(Suspension(tasks: [inner.id])) }
        guard outcome.end == .completed else {
            let cause = outcome.failure.map { ": \($0.message)" } ?? ""
            throw HandlerError(
                type: "workflow_failed", message: "workflow \(inner.id) is \(outcome.end.name)\(cause)",
                isRetryable: false)
        }
        return try await results(of: inner.id)
    }

    private func submit(_ attempt: TaskAttempt) async throws -> TaskID {
        var headers = ["Idempotency-Key": "\(taskType)/\(attempt.id)/\(attempt.token.run)"]
        headers["traceparent"] = attempt.spec.labels["traceparent"]
        let answer = try await ask("POST", "/api/workflows", attempt.payload, headers)
        let id = JSONPullParser.value(at: ["id"], in: answer).flatMap {
            TaskID(String(decoding: $0.dropFirst().dropLast(), as: UTF8.self))
        }
        guard let id else { throw Self.failure(500, answer) }
        return id
    }

    private func results(of id: TaskID) async throws -> [UInt8] {
        let document = Data(try await ask("GET", "/api/workflows/\(id)"))
        let workflow = try JSONDecoder().decode(WorkflowDocument.self, from: document)
        let parents = Set(workflow.edges.map(\.from))
        let last = workflow.tasks.filter {
            $0.role == "step" && $0.group == nil && $0.status == "completed" && !parents.contains($0.ref)
        }
        var json = Array("{\"workflow\":\"\(id)\",\"results\":{".utf8)
        for step in last {
            let task = try await ask("GET", "/api/tasks/\(step.id)")
            let result = JSONPullParser.value(at: ["result"], in: task) ?? Array("null".utf8)[...]
            if json.last != UInt8(ascii: "{") { json.append(UInt8(ascii: ",")) }
            json += JSONWriter.bytes(of: step.ref) + [UInt8(ascii: ":")] + result
            // A thousand steps may have gigabytes.
            guard json.count <= Limits.resultBytes else {
                throw HandlerError(
                    type: "result_too_large",
                    message:
                        "the last steps of workflow \(id) have more than the \(Limits.resultBytes) bytes of a result",
                    isRetryable: false)
            }
        }
        return json + "}}".utf8
    }

    /// A cluster that changes costs no retry: the attempt waits, and the next one asks again.
    private func ask(
        _ method: String, _ path: String, _ body: [UInt8] = [], _ headers: [String: String] = [:]
    ) async throws -> [UInt8] {
        let answer = await api.withLock { $0 }?.answer(method, path, body, headers: headers) ?? (status: 503, body: [])
        switch answer.status {
        case 200, 202: return answer.body
        case 503, 504: throw AttemptWaits(Suspension(delay: 1000))
        default: throw Self.failure(answer.status, answer.body)
        }
    }

    private static func failure(_ status: Int, _ body: [UInt8]) -> HandlerError {
        // Dropped: what is no problem's document has no detail.
        let detail = (try? JSONDecoder().decode(ProblemDocument.self, from: Data(body)))?.detail ?? "status \(status)"
        return HandlerError(type: "workflow_refused", message: detail, isRetryable: status != 422 && status != 410)
    }
}
