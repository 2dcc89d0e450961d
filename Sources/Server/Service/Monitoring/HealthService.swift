/// Reports this node's liveness and readiness, for load balancers and orchestrators.
public protocol HealthService: Sendable {
    func nodeHealth() async -> NodeHealth

    /// Returns whether the node is making progress, that is, its event loop completed a turn within the last second.
    func isLive() async -> Bool

    /// Returns the reason why the node does not accept submissions, or nil if it does.
    func notReadyReason() async -> String?

    /// Describes why new tasks would be stored with too few replicas: fewer than configured, or fewer than the cluster
    /// is about to provide. Returns nil if there is no shortage.
    func replicaShortage() async -> String?

    /// Returns the reason why a rolling restart must not stop the next node yet, or nil if the restart can continue.
    /// This node may already accept submissions while a reason remains.
    func rollingRestartBlocker() async -> String?
}
