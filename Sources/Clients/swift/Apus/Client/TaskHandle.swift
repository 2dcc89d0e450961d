import Foundation

/// A reference to a submitted task.
public struct TaskHandle<Parameters: TaskParameters>: Sendable {
    public let id: String
    let cluster: any ClusterTransport

    private var path: String { get throws { "/api/tasks/\(try Client.escapedPathSegment(id))" } }

    /// Waits for the task to finish and returns its result.
    ///
    /// - Throws: `TaskFailed` if the task finishes without a result or its result was lost, `WaitTimedOut` if it does
    ///   not finish within `timeout`, or `Unavailable` if the nodes that store a large result are unreachable.
    public func result(timeout: Duration = .seconds(60)) async throws -> Parameters.Output {
        let deadline = ContinuousClock.now + timeout
        while true {
            let wait = min(max(deadline - ContinuousClock.now, .zero), .seconds(20))
            let response = try await cluster.sendWithRetry(
                "GET", "\(path)?wait=\(wait.seconds)", extraResponseTime: wait)
            let state = try JSONDecoder().decode(TaskState.self, from: response)
            switch state.status {
            case "completed":
                // The API returns null both for a result that the cluster has lost and for a result that really is
                // null. Only the `result_lost` error distinguishes the two cases.
                if let error = state.error, error.type == "result_lost" {
                    throw TaskFailed(id: id, status: state.status, failure: (error.type, error.message))
                }
                return try JSON.decoder().decode(Completed<Parameters.Output>.self, from: response).result
            case "failed", "cancelled", "expired":
                throw TaskFailed(id: id, status: state.status, failure: state.error.map { ($0.type, $0.message) })
            default:
                guard ContinuousClock.now < deadline else { throw WaitTimedOut(id: id) }
            }
        }
    }

    /// Cancels the task. If the task is running, its handler is cancelled cooperatively.
    public func cancel() async throws { _ = try await cluster.sendWithRetry("DELETE", path) }

    /// Retries a failed, cancelled or expired task. Retrying a workflow step also resumes its workflow.
    ///
    /// - Parameter parameters: A new payload, or `nil` to keep the current one.
    public func retry(with parameters: Parameters? = nil) async throws {
        let encoder = JSON.encoder(hasTextDates: Parameters.hasTextDates)
        _ = try await cluster.sendWithRetry(
            "POST", "\(path)/retry", try parameters.map { try encoder.encode(["payload": $0]) })
    }
}

private struct TaskState: Decodable {
    struct Failure: Decodable {
        var type: String
        var message: String
    }
    var status: String
    var error: Failure?
}

private struct Completed<Output: Decodable>: Decodable { var result: Output }
