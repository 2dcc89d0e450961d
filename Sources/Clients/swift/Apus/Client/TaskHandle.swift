import Foundation

/// A reference to a submitted task.
public struct TaskHandle<Parameters: TaskParameters>: Sendable {
    /// The ID of the task.
    public let id: String
    let client: Client

    private var path: String { get throws { "/api/tasks/\(try Client.escapedPathSegment(id))" } }

    /// Waits for the task to finish and returns its result. It returns at most 2 seconds after `timeout`.
    ///
    /// - Throws: `TaskFailed` if the task finishes without a result or its result was lost, `WaitTimedOut` if it does
    ///   not finish within `timeout`, `Unavailable` if no node responds or a large result is unreachable, or
    ///   `Undecodable`.
    public func result(timeout: Duration = .seconds(60)) async throws -> Parameters.Output {
        let result = try await client.poll(task: id, until: .now + max(timeout, .zero)) { response -> RawJSON? in
            let state = try JSON.decode(TaskState.self, from: response)
            // The API returns null both for a result that the cluster has lost and for a result that really is null.
            // Only the `result_lost` error distinguishes the two cases.
            if state.status == "completed", state.error?.type != "result_lost" { return state.result ?? .null }
            guard ["completed", "failed", "cancelled", "expired"].contains(state.status) else { return nil }
            // Dropped: the error of a missing codec, which must not hide the task's own error.
            let logs = try? state.error?.logs.map { try client.decoded($0, subject: "logs").decode([String].self) }
            throw TaskFailed(
                id: id, status: state.status, failure: state.error.map { ($0.type, $0.message) }, logs: logs ?? [])
        }
        return try client.decoded(result, subject: "result").decode(Parameters.Output.self)
    }

    /// Cancels the task. If the task is running, its handler is cancelled cooperatively.
    public func cancel() async throws { try await client.call("DELETE", path) }

    /// Retries a failed, cancelled or expired task. Retrying a workflow step also resumes its workflow.
    ///
    /// - Parameter parameters: A new payload, or `nil` to keep the current one.
    public func retry(with parameters: Parameters? = nil) async throws {
        let body = try parameters.map { try JSON.encode(["payload": client.encodedPayload($0)]) }
        _ = try await client.send(ClusterRequest("POST", "\(path)/retry", body))
    }
}

extension Client {
    /// Encodes a payload that is sent without its task type.
    func encodedPayload<Parameters: TaskParameters>(_ parameters: Parameters) throws -> RawJSON {
        try encoded(JSON.encode(parameters, hasTextDates: Parameters.hasTextDates), forType: Parameters.taskType)
    }
}

private struct TaskState: Decodable {
    struct Failure: Decodable {
        var type: String
        var message: String
        var logs: RawJSON?
    }
    var status: String
    var result: RawJSON?
    var error: Failure?
}
