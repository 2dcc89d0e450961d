package import Foundation

/// A request to the HTTP API.
package struct ClusterRequest: Sendable {
    package let method: String
    /// The path and the query, without `wait`.
    package let path: String
    package let body: Data?
    package var headers: [String: String]
    /// For a long poll: how long the node may hold the request.
    var wait: Duration?
    /// Added to the timeouts of a request that takes long, such as a batch or a file transfer.
    var extraTime: Duration
    /// A time after which not even a transfer that is making progress continues.
    var limit: ContinuousClock.Instant?
    /// Whether repeating the request is harmless, so that it can leave a silent node quickly.
    var isIdempotent: Bool
    /// The kind of the tasks that the request submits, to which the response's advice on keys applies.
    var submittedKind: KeyGenerator.TaskKind?

    package init(
        _ method: String, _ path: String, _ body: Data? = nil, headers: [String: String] = [:],
        extraTime: Duration = .zero,
        isIdempotent: Bool = false
    ) {
        (self.method, self.path, self.body, self.headers, self.extraTime) = (method, path, body, headers, extraTime)
        self.isIdempotent = isIdempotent || method == "GET"
    }

    /// The path and the whole query.
    package var target: String { wait.map { "\(path)?wait=\(($0.seconds * 1000).rounded(.up) / 1000)" } ?? path }

    /// How long a healthy node may take before it responds: the long poll, and a second for each MiB of the body.
    var expectedDelay: Duration { (wait ?? .zero) + .seconds(Double(body?.count ?? 0) / Double(1 << 20)) }
}

/// Sends the requests of clients and workers to a cluster: remote nodes, an embedded node, or a test cluster.
package protocol ClusterTransport: Sendable {
    /// Nil if the cluster gives no advice on idempotency keys.
    var keys: KeyGenerator? { get }

    /// The Unix time by which durable sleeps end.
    var unixMilliseconds: Int64 { get async }

    /// Sends a request to one node, without retrying. A long poll may return before its `wait` is over.
    ///
    /// - Throws: `Refused` if the request is invalid, or `Unavailable` if a retry may succeed.
    func send(_ request: ClusterRequest, within timeout: Duration) async throws -> Data
}

extension ClusterTransport {
    package var keys: KeyGenerator? { nil }

    package var unixMilliseconds: Int64 { get async { Int64(Date().timeIntervalSince1970 * 1000) } }
}
