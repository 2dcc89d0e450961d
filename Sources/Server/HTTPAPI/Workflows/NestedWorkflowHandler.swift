import ApusAPIModel
import ApusPrimitives
import ApusService
public import ApusTaskExecution
import ApusTaskLedger
import Foundation
import Synchronization

/// The handler of `apus.workflow`, a task whose payload is a workflow. This task type lets steps, schedules and
/// subscriptions start a workflow.
///
/// The first attempt submits the workflow and waits for it to finish. The next attempt returns `{"workflow": ID,
/// "results": {REF: ...}}` with the results of the final steps, or fails if the workflow failed.
///
/// The link between the task and the workflow is durable in both directions. The task's checkpoint names the workflow,
/// so that a new run of the task retries the workflow. The workflow's idempotency key names the task
/// (`TaskSpec.startingTask`), so that the workflow is cancelled when the task finishes.
public final class NestedWorkflowHandler: TaskHandler {
    public let taskType = TaskSpec.nestedType
    private static let maxSecondsBetweenAttempts: UInt32 = 60
    private let api = Mutex<DirectAPI?>(nil)

    public init() {}

    /// Connects the handler to the node's API. Call this before the node starts. The API cannot be passed to `init`,
    /// because a node needs its handlers before its service exists.
    public func attach(to api: DirectAPI) { self.api.withLock { $0 = api } }

    /// Breaks the reference cycle between a node and this handler.
    package func detachFromAPI() { api.withLock { $0 = nil } }

    /// The contents of the `apus.workflow` task's checkpoint, which identify the workflow that the task started. A
    /// manual retry of the task keeps the checkpoint, unless the task had completed.
    private struct Link: Codable {
        /// The digest of the task's payload. A retry with a different payload starts a new workflow.
        var payloadDigest: String
        /// The task's run number that is used in the workflow's idempotency key. A task's run number increases with
        /// each manual retry.
        var keyRun: UInt32
        /// The number of the task's latest run that submitted or retried the workflow, or found it running.
        var run: UInt32
        var workflow: TaskID?

        var bytes: [UInt8] {
            get throws {
                let encoder = JSONEncoder()
                encoder.outputFormatting = .sortedKeys
                return Array(try encoder.encode(self))
            }
        }
    }

    /// The cluster is temporarily unable to answer a request, and the next attempt must repeat it.
    private struct Unavailable: Error {}

    public func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        do {
            return try await advanceWorkflow(of: attempt)
        } catch is Unavailable {
            // A suspension uses no retry. Its delay grows, because each attempt writes to the journal, and a full disk
            // has little space left for that.
            throw AttemptSuspended(
                Suspension(delay: 1000 * .init(min(attempt.token.attempt, Self.maxSecondsBetweenAttempts))))
        }
    }

    private func advanceWorkflow(of attempt: TaskAttempt) async throws -> [UInt8] {
        let digest = Fingerprint.digest(ofBytes: attempt.payload)
        let fresh = Link(
            payloadDigest: "\(digest.high).\(digest.low)", keyRun: attempt.token.run, run: attempt.token.run)
        // Dropped: the decoding error. A checkpoint that is not a `Link` is treated as missing.
        let saved = try? JSONDecoder().decode(Link.self, from: Data(attempt.checkpoint))
        var link = saved?.payloadDigest == fresh.payloadDigest ? saved ?? fresh : fresh
        // Apus 1.2 saved no checkpoint. A task that was started by that version is waiting for its workflow, so the ID
        // of the awaited task is the workflow's ID.
        if saved == nil, let awaited = attempt.awaited.last,
            awaited.outcome?.end != .completed || attempt.token.run == 1
        {
            link.workflow = awaited.id
        }

        let id =
            if let known = link.workflow { known } else {
                try await submitWorkflow(for: attempt, savingCheckpoint: link)
            }
        link.workflow = id
        let outcome = attempt.awaited.last { $0.id == id }?.outcome
        if outcome?.end == .completed { return try await collectResults(ofWorkflow: id) }
        if link.run < attempt.token.run {
            switch try await sendRequest(method: "POST", path: "/api/workflows/\(id)/retry").status {
            case 202: link.run = attempt.token.run
            // The workflow is still running or has completed, so its outcome is that of this run. The exception is a
            // workflow that an earlier run is still cancelling, which is retried once it has stopped.
            case 409 where outcome == nil:
                if try await !fetchWorkflow(id).isCancelRequested { link.run = attempt.token.run }
            default:
                link = fresh
                link.workflow = try await submitWorkflow(for: attempt, savingCheckpoint: link)
            }
        } else if let outcome {
            let cause = outcome.failure.map { ": \($0.message)" } ?? ""
            throw HandlerError(
                type: "workflow_failed", message: "workflow \(id) finished with status \(outcome.end.name)\(cause)",
                isRetryable: false)
        }
        throw AttemptSuspended(Suspension(tasks: [link.workflow ?? id], checkpoint: try link.bytes))
    }

    /// Submits the workflow and returns its ID. `link` is saved as the checkpoint first, so that a retry finds the
    /// workflow even if this attempt ends right after the submission.
    private func submitWorkflow(for attempt: TaskAttempt, savingCheckpoint link: Link) async throws -> TaskID {
        do {
            try await attempt.saveCheckpoint(try link.bytes)
        } catch let error as HandlerError where error.isRetryable {
            // A failure could end the task, although an earlier attempt has submitted the workflow.
            throw Unavailable()
        }
        var headers = ["Idempotency-Key": TaskSpec.nestedWorkflowIdempotencyKey(of: attempt.id, run: link.keyRun)]
        headers["traceparent"] = attempt.spec.labels["traceparent"]
        headers[CallerLease.headerName] = attempt.lease?.description
        let response = try await fetchResponseBody(
            method: "POST", path: "/api/workflows", body: attempt.payload, headers: headers,
            isInSaga: attempt.spec.saga != nil)
        let id = JSONPullParser.rawValue(atPath: ["id"], in: response).flatMap {
            TaskID(String(decoding: $0.dropFirst().dropLast(), as: UTF8.self))
        }
        guard let id else { throw Self.handlerError(forStatusCode: 500, responseBody: response) }
        return id
    }

    private func fetchWorkflow(_ id: TaskID) async throws -> WorkflowDocument {
        let document = Data(try await fetchResponseBody(method: "GET", path: "/api/workflows/\(id)"))
        return try JSONDecoder().decode(WorkflowDocument.self, from: document)
    }

    private func collectResults(ofWorkflow id: TaskID) async throws -> [UInt8] {
        let workflow = try await fetchWorkflow(id)
        let parents = Set(workflow.edges.map(\.from))
        let last = workflow.tasks.filter {
            $0.role == "step" && $0.group == nil && $0.status == "completed" && !parents.contains($0.ref)
        }
        var json = Array("{\"workflow\":\"\(id)\",\"results\":{".utf8)
        for step in last {
            let task = try await fetchResponseBody(method: "GET", path: "/api/tasks/\(step.id)")
            let result = JSONPullParser.rawValue(atPath: ["result"], in: task) ?? Array("null".utf8)[...]
            if json.last != UInt8(ascii: "{") { json.append(UInt8(ascii: ",")) }
            json += JSONWriter.encodedBytes(of: step.ref) + [UInt8(ascii: ":")] + result
            // Check the size after appending each result, because the results of a thousand workflow steps could total
            // gigabytes.
            guard json.count <= Limits.resultBytes else {
                throw HandlerError(
                    type: "result_too_large",
                    message:
                        "the results of the final steps of workflow \(id) exceed the limit of \(Limits.resultBytes) bytes",
                    isRetryable: false)
            }
        }
        return json + "}}".utf8
    }

    private func fetchResponseBody(
        method: String, path: String, body: [UInt8] = [], headers: [String: String] = [:],
        isInSaga: Bool = false
    ) async throws -> [UInt8] {
        let response = try await sendRequest(
            method: method, path: path, body: body, headers: headers, isInSaga: isInSaga)
        guard response.status == 200 || response.status == 202 else {
            throw Self.handlerError(forStatusCode: response.status, responseBody: response.body)
        }
        return response.body
    }

    /// Sends a request to the in-process API, and throws `Unavailable` unless the response decides it.
    private func sendRequest(
        method: String, path: String, body: [UInt8] = [], headers: [String: String] = [:],
        isInSaga: Bool = false
    ) async throws -> (status: Int, body: [UInt8]) {
        let api = api.withLock { isInSaga ? $0?.inSaga : $0 }
        guard let response = await api?.sendRequest(method: method, path: path, body: body, headers: headers),
            !Self.isUndecided(status: response.status, body: response.body)
        else { throw Unavailable() }
        return response
    }

    /// Returns whether a response leaves open that this or an earlier request has started the workflow.
    private static func isUndecided(status: Int, body: [UInt8]) -> Bool {
        let kinds: [Problem.Kind] = [.unavailable, .unconfirmed, .diskFull]
        return kinds.contains { $0.status.code == status }
            || status == 409
                && JSONPullParser.rawValue(atPath: ["type"], in: body)?.contains(Problem.Kind.keyPending.rawValue.utf8)
                    == true
    }

    private static func handlerError(forStatusCode status: Int, responseBody body: [UInt8]) -> HandlerError {
        let detail =
            // Dropped: the decoding error. The message then falls back to the HTTP status.
            (try? JSONDecoder().decode(ProblemDocument.self, from: Data(body)))?.detail ?? "HTTP status \(status)"
        return HandlerError(type: "workflow_refused", message: detail, isRetryable: status != 422 && status != 410)
    }
}
