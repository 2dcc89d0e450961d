import ApusAPIModel
import ApusAPIReports
import HTTPTypes

/// Asks the node of a cluster that has answered before, and another one when that does not any more.
actor WatchClient {
    private var client: ClusterClient
    private var node: String?
    /// Local nodes come and go with their processes: those that run now.
    private let refresh: (@Sendable () throws -> ClusterClient)?

    /// - Parameter refresh: nil: the nodes are learnt from what the cluster says of its members.
    init(_ client: ClusterClient, refresh: (@Sendable () throws -> ClusterClient)? = nil) {
        self.client = client
        self.refresh = refresh
    }

    /// A dead node is known at once. One that is paused looks like one that has much to do.
    private static let preferredNodeTimeout = Duration.seconds(2)
    /// A cluster that is very slow is still worth watching.
    private static let anyNodeTimeout = Duration.seconds(5)

    /// The answer of any node that has one. Throws a sentence if there is none.
    func get<Document: Decodable & Sendable>(_ path: String, as type: Document.Type) async throws -> Document {
        if let node,
            // Dropped: the next node is asked.
            let response = try? await ClusterClient.send(.get, path, to: node, timeout: Self.preferredNodeTimeout),
            response.status == 200
        {
            return try response.exactDocument(as: type)
        }
        node = nil
        if let refresh { client = try refresh() }
        let response = try await client.firstResponse(path, within: Self.anyNodeTimeout) { $0.status == 200 }
        if response.status == 200 { node = response.url }
        return try response.exactDocument(as: type)
    }

    /// Asks for a change, of one node that is there: nothing is sent twice.
    func send(_ method: HTTPRequest.Method, _ path: String, body: [UInt8]? = nil) async throws -> ClusterClient.Response
    {
        let response = try await ClusterClient.send(
            method, path, to: try await client.reachableNode(), body: body, timeout: .seconds(12))
        guard (200..<300).contains(response.status) else { throw response.problem }
        return response
    }

    /// A node that answers; nil: none does.
    func currentNode() async -> String? {
        if let node { return node }
        node = try? await client.reachableNode()  // Dropped: whoever asks for a document is told.
        return node
    }

    /// The node may be gone: the next one that answers is asked from now on.
    func invalidateNode(_ node: String) { if self.node == node { self.node = nil } }

    /// Learns where the members are, so that it goes on when the node that was named by the user dies.
    func updateNodes(from members: [MemberDocument]) {
        guard refresh == nil, let first = client.nodes.first, let scheme = first.split(separator: ":").first else {
            return
        }
        let aliveNodes = members.filter { $0.state == "alive" }.map { "\(scheme)://\($0.http)" }
        // Behind a load balancer, only what the user has named can be reached.
        client = ClusterClient(nodes: [first] + aliveNodes.filter { $0 != first })
    }
}
