/// Reports this node's liveness and readiness, for load balancers and orchestrators.
public protocol HealthService: Sendable {
    func nodeHealth() async -> NodeHealth

    /// Returns whether the node is making progress, that is, its event loop completed a turn within the last second.
    func isLive() async -> Bool

    /// Returns the reason why the node does not accept submissions, or nil if it does.
    func notReadyReason() async -> String?

    /// Describes why new tasks would have fewer replicas than required, or fewer than they will have shortly. Returns
    /// nil if there is no shortage.
    func replicaShortage() async -> String?

    /// Returns the reason why no other node should be stopped yet after this node's start, although this node already
    /// accepts submissions. Returns nil if there is nothing to wait for.
    func rollingRestartBlocker() async -> String?
}
