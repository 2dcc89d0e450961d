import Foundation

/// A task that the cluster has.
public struct TaskHandle<Parameters: TaskParameters>: Sendable {
    public let id: String
    let cluster: any Cluster

    private var path: String { get throws { "/api/tasks/\(try Client.segment(id))" } }

    /// Waits for its end.
    ///
    /// - Throws: `TaskFailed` if it ends without a result, or that is lost; `StillOpen` if it does not end in time; `Unavailable` if the
    ///   nodes that keep a large result do not answer.
    public func result(timeout: Duration = .seconds(60)) async throws -> Parameters.Output {
        let deadline = ContinuousClock.now + timeout
        while true {
            let wait = min(max(deadline - ContinuousClock.now, .zero), .seconds(20))
            let answer = try await cluster.ask("GET", "\(path)?wait=\(wait.seconds)", wait: wait)
            let state = try JSONDecoder().decode(TaskState.self, from: answer)
            switch state.status {
            case "completed":
                // Of what is lost the result reads as null, which may be one.
                if let error = state.error, error.type == "result_lost" {
                    throw TaskFailed(id: id, status: state.status, failure: (error.type, error.message))
                }
                return try JSON.decoder().decode(Completed<Parameters.Output>.self, from: answer).result
            case "failed", "cancelled", "expired":
                throw TaskFailed(id: id, status: state.status, failure: state.error.map { ($0.type, $0.message) })
            default:
                guard ContinuousClock.now < deadline else { throw StillOpen(id: id) }
            }
        }
    }

    /// Has it end without a result. If it runs, its handler is told to stop.
    public func cancel() async throws { _ = try await cluster.ask("DELETE", path) }

    /// Begins a new run of a task that has failed, was cancelled, or has expired. A step takes its workflow along.
    ///
    /// - Parameter parameters: instead of those that it had.
    public func retry(with parameters: Parameters? = nil) async throws {
        let encoder = JSON.encoder(hasTextDates: Parameters.hasTextDates)
        _ = try await cluster.ask(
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
