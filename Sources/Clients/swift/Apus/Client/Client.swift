public import Foundation

/// Submits tasks to a cluster and fetches their results. Any node can serve any request.
public struct Client: Sendable {
    let cluster: any ClusterTransport

    /// Creates a client that fails over between the given nodes.
    ///
    /// - Parameters:
    ///   - nodes: Node URLs such as `http://127.0.0.1:8000`. The default is the `APUS_URL` environment variable.
    ///   - token: The API token, if the cluster requires one. The default is the `APUS_TOKEN` environment variable.
    public init(_ nodes: String..., token: String? = nil) { self.init(cluster: HTTPTransport(nodes, token: token)) }

    package init(cluster: any ClusterTransport) { self.cluster = cluster }

    /// Submits a task, and returns once it is durably stored.
    ///
    /// If a response is lost, the client retries on the next node with the same idempotency key, so only one task is
    /// created.
    @discardableResult
    public func submit<Parameters: TaskParameters>(
        _ parameters: Parameters, options: TaskOptions = TaskOptions()
    ) async throws -> TaskHandle<Parameters> {
        let options = options.merging(defaults: Parameters.options)
        let kind = KeyGenerator.TaskKind(type: Parameters.taskType, queue: options.queue)
        let body = try Submission(parameters, options.withIdempotencyKey { cluster.keys?.nextKey(for: kind) })
            .encodedJSON()
        let headers = DeclaredTypes.header(declaring: DeclaredTypes.taskTypes(in: parameters))
        let response = try await TracePropagation.withSubmitSpan(taskType: Parameters.taskType) {
            try await KeyGenerator.$submittedKind.withValue(kind) {
                try await cluster.sendWithRetry("POST", "/api/tasks", body, headers: headers)
            }
        }
        return TaskHandle(id: try JSONDecoder().decode(AcceptedResponse.self, from: response).id, cluster: cluster)
    }

    /// Calls any route of the HTTP API, for example `client.call("PATCH", "/api/queues/mail", ["rate_limit": 5])`.
    ///
    /// - Returns: The JSON response body.
    @discardableResult
    public func call(_ method: String, _ path: String, _ body: (any Encodable & Sendable)? = nil) async throws -> Data {
        try await cluster.sendWithRetry(method, path, try body.map { try JSON.encoder().encode($0) })
    }

    /// Returns a handle for an existing task, which may have been submitted by another process.
    public func task<Parameters: TaskParameters>(_ type: Parameters.Type, id: String) -> TaskHandle<Parameters> {
        TaskHandle(id: id, cluster: cluster)
    }
}

/// The response to submitting a task or a workflow, or to uploading a file.
struct AcceptedResponse: Decodable { var id: String }
