/// Reports this node's liveness and readiness, for load balancers and orchestrators.
public protocol HealthService: Sendable {
    func nodeHealth() async -> HealthDocument

    /// Returns whether the node is making progress, that is, its event loop completed a turn within the last second.
    func isLive() async -> Bool

    /// Returns the reason why the node does not accept submissions, or nil if it does.
    func notReadyReason() async -> String?

    /// Returns a message if new tasks would be stored with too few replicas, or nil if there are enough. There are too
    /// few if the count is below the configured number, or below the number that the cluster is about to provide.
    func replicaShortage() async -> String?

    /// Returns the reason why a rolling restart must not stop the next node yet, or nil if the restart can continue.
    /// This node may already accept submissions while a reason remains.
    func rollingRestartBlocker() async -> String?

    /// Waits until a starting node accepts submissions, but not beyond the given uptime. The ports open before the node
    /// has joined, and a proxy that has not noticed the restart sends requests at once.
    func waitForStartup(untilUptime limit: Duration) async

    /// Records the response to a readiness probe, from which the node learns that it is behind a load balancer.
    func recordReadinessProbe(isReady: Bool)
}
