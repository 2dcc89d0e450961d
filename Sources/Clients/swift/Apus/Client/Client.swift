public import Foundation

/// Submits tasks to a cluster and fetches their results. Any node can serve any request.
public struct Client: Sendable {
    package var cluster: any ClusterTransport
    /// How long a request is retried before it throws `Unavailable`. The default is the `APUS_TIMEOUT` environment
    /// variable in seconds, or 30 seconds.
    ///
    /// A web application should use about 3 seconds. Long polls, batches and file transfers get additional time, and so
    /// does any body for as long as it moves at 16 KiB per second.
    public var timeout: Duration
    /// Encrypts or compresses what this client submits, and decodes the results. The default is no codec.
    public var codec: PayloadCodec?

    /// Creates a client that fails over between the given nodes.
    ///
    /// - Parameters:
    ///   - nodes: Node URLs such as `http://127.0.0.1:8000`. The default is the `APUS_URL` environment variable.
    ///   - token: The API token, if the cluster requires one. The default is the `APUS_TOKEN` environment variable.
    public init(_ nodes: String..., token: String? = nil) { self.init(cluster: HTTPTransport(nodes, token: token)) }

    package init(cluster: any ClusterTransport, codec: PayloadCodec? = nil) {
        self.cluster = cluster
        self.codec = codec
        // Dropped: an invalid setting, which `HTTPTransport` and `Node` report.
        timeout = (try? Self.timeoutSetting.get()) ?? Self.standardTimeout
    }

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
        let submission = Submission(parameters, options.withIdempotencyKey { cluster.keys?.nextKey(for: kind) })
        var request = ClusterRequest(
            "POST", "/api/tasks", try encodingTasks(in: submission.encodedJSON()),
            headers: DeclaredTypes.header(declaring: DeclaredTypes.taskTypes(in: parameters)), isIdempotent: true)
        request.submittedKind = kind
        let response = try await TracePropagation.withSubmitSpan(taskType: Parameters.taskType) {
            try await send(request)
        }
        LibraryMetrics.countSubmissions(1, ofType: Parameters.taskType)
        return TaskHandle(id: try JSON.decode(AcceptedResponse.self, from: response).id, client: self)
    }

    /// Calls any route of the HTTP API, for example `client.call("PATCH", "/api/queues/mail", ["rate_limit": 5])`.
    ///
    /// - Returns: The JSON response body, in which encoded values remain encoded.
    @discardableResult
    public func call(_ method: String, _ path: String, _ body: (any Encodable & Sendable)? = nil) async throws -> Data {
        var json = try body.map { RawJSON(unchecked: try JSON.encode($0)) }
        if let codec { json = try json.map { try codec.encodingValues(in: $0, sentTo: path) } }
        return try await send(
            ClusterRequest(method, path, json?.data, extraTime: Self.longPollTime(path: path, body: json)))
    }

    /// The `wait` that a request has in its query or body, within the limit that nodes accept.
    private static func longPollTime(path: String, body: RawJSON?) -> Duration {
        let query = path.drop { $0 != "?" }.dropFirst().split(separator: "&")
        let text = query.first { $0.hasPrefix("wait=") }.map { String($0.dropFirst(5)) } ?? body?["wait"]?.description
        return text.flatMap(Double.init).flatMap { $0 > 0 ? .seconds(min($0, 60)) : nil } ?? .zero
    }

    /// Returns a handle for an existing task, which may have been submitted by another process.
    public func task<Parameters: TaskParameters>(_ type: Parameters.Type, id: String) -> TaskHandle<Parameters> {
        TaskHandle(id: id, client: self)
    }
}

/// The response to submitting a task or a workflow, or to uploading a file.
struct AcceptedResponse: Decodable { var id: String }
