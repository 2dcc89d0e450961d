/// Provides the data for checking API tokens, and reports on unauthenticated clients and cluster keys.
public protocol SecurityService: Sendable {
    /// The API token rules of this node's latest view, which may date from before a restart. Nil if the node has no
    /// view. This property is read for every request.
    var tokenRules: TokenRules? { get }

    /// Whether this node is guaranteed to know every confirmed change of the settings, because it holds a valid permit
    /// from a quorum of voters.
    var hasLatestSettings: Bool { get }

    /// Records that `host` sent a request without an API token. The record expires after one hour.
    func recordUnauthenticatedRequest(from host: String)

    /// Returns the hosts that sent any node a request without an API token in the last hour, in ascending order.
    func unauthenticatedClients() async -> ClusterResult<[String]>

    /// Reports which members have which cluster keys. Returns nil if this node has not joined a cluster yet.
    func clusterKeyReport() async -> ClusterKeyReport?
}
