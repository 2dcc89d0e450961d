import ApusAPIReports
import HTTPTypes

/// A client for long-running commands. It keeps using the node that last responded, and switches to another when that
/// node fails.
actor WatchClient {
    private var client: ClusterClient
    private var node: String?
    /// A function that returns a client for the local nodes that are currently running. Nil if the cluster was given by
    /// URL.
    private let refresh: (@Sendable () throws -> ClusterClient)?

    /// Creates a client.
    ///
    /// - Parameter refresh: Returns a client for the local nodes that are currently running. If nil, other nodes are
    ///   discovered from the cluster's member list instead.
    init(_ client: ClusterClient, refresh: (@Sendable () throws -> ClusterClient)? = nil) {
        self.client = client
        self.refresh = refresh
    }

    /// How long to wait for the preferred node before trying the others. A dead node fails immediately, but a paused
    /// node just does not respond.
    private static let preferredNodeTimeout = Duration.seconds(2)
    /// The timeout of a request that is sent to all nodes. It is longer than `preferredNodeTimeout`, so that a very
    /// slow cluster can still be watched.
    private static let anyNodeTimeout = Duration.seconds(5)

    /// Fetches a document from any node that can serve it. Throws a `CommandFailure` if none can.
    func fetchDocument<Document: Decodable & Sendable>(at path: String, as type: Document.Type) async throws -> Document
    {
        if let node,
            // Dropped: the preferred node's error, because the request is then sent to all nodes.
            let response = try? await ClusterClient.send(.get, path, to: node, timeout: Self.preferredNodeTimeout),
            response.status == 200
        {
            return try response.decodePreservingUserJSON(as: type)
        }
        node = nil
        if let refresh { client = try refresh() }
        let response = try await client.fetchFirstAcceptableResponse(path, within: Self.anyNodeTimeout) {
            $0.status == 200
        }
        if response.status == 200 { node = response.url }
        return try response.decodePreservingUserJSON(as: type)
    }

    /// Sends a modifying request to one reachable node, without retrying.
    func send(_ method: HTTPRequest.Method, _ path: String, body: [UInt8]? = nil) async throws -> ClusterClient.Response
    {
        let response = try await ClusterClient.send(
            method, path, to: try await client.findReachableNodeURL(), body: body, timeout: .seconds(12))
        guard (200..<300).contains(response.status) else { throw response.problem }
        return response
    }

    /// Returns the URL of a responsive node, or nil if there is none.
    func responsiveNodeURL() async -> String? {
        if let node { return node }
        // Dropped: the connection error; `fetchDocument` reports it too.
        node = try? await client.findReachableNodeURL()
        return node
    }

    /// Stops preferring a node that may have died. The next node that responds takes its place.
    func stopPreferringNode(at node: String) { if self.node == node { self.node = nil } }

    /// Adds the addresses of the cluster's members, so that the client survives the failure of the node that the user
    /// named.
    func updateNodeURLs(from members: [MemberDocument]) {
        guard refresh == nil, let first = client.nodes.first, let scheme = first.split(separator: ":").first else {
            return
        }
        let aliveNodes = members.filter { $0.state == "alive" }.map { "\(scheme)://\($0.http)" }
        // Keep the user's URL, because behind a load balancer it is the only reachable address.
        client = ClusterClient(nodes: [first] + aliveNodes.filter { $0 != first })
    }
}
