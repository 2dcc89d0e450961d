import ApusPrimitives
import ApusRegistry

/// Decides whether a node without a view bootstraps a new cluster.
///
/// With a registry, the node must hold the claim of `Registry.claimBootstrap`. Without a registry, a node that
/// has no seeds bootstraps at once. A node with seeds must be the first seed, reach a majority of the seeds, and have
/// seen no cluster for a while. The majority prevents a first seed that restarts with an empty disk during a partition
/// from bootstrapping a second cluster.
final class ClusterBootstrap {
    private let node: NodeContext
    private var hasJoined = false
    let candidate: ClusterID
    private let startedAt: Instant
    private var hasSeenCluster = false
    /// The registry's latest reason why this node must wait instead of bootstrapping. Nil if there is none or the node
    /// has joined.
    private var awaited: BootstrapClaim?
    private var hasLoggedWait = false
    /// The earliest time at which this node may claim the right to bootstrap a cluster. The delay matters
    /// if Redis lost its data while a cluster is running, because that cluster's members need time to register again.
    private var earliestClaim = Instant.distantFuture

    init(_ node: NodeContext, candidate: ClusterID) {
        self.node = node
        self.candidate = candidate
        startedAt = node.now
    }

    func delayBootstrapAfterRegistryConnects() {
        earliestClaim = node.now + Limits.registryRepopulationDelay
    }

    /// Records that the registry lists a member of an existing cluster. This node then never bootstraps a cluster, even
    /// if the registry is emptied later.
    func recordExistingCluster(_ cluster: ClusterID) {
        hasSeenCluster = true
        if !hasJoined { awaited = .clusterExists(cluster) }
    }

    func markClusterJoined() {
        hasJoined = true
        awaited = nil
    }

    func bootstrapIfNeeded() {
        guard !hasJoined, node.view == nil, !knowsCluster else { return }
        if node.registry.storesResults {
            guard node.registry.isConnected, node.now >= earliestClaim else { return }
            node.registry.claimBootstrap(by: node.name) { [self] in bootstrapIfClaimWasWon($0) }
        } else {
            let count = node.seeds.count
            guard count > 1 else {
                if count == 0 || node.isFirstSeed {
                    node.views.onLoop { [candidate] in $0.bootstrapCluster(candidate) }
                }
                return
            }
            if node.isFirstSeed, node.now - startedAt > Limits.bootstrapDelay,
                count - node.missingSeeds(since: startedAt).count > count / 2
            {
                node.views.onLoop { [candidate] in $0.bootstrapCluster(candidate) }
            }
        }
    }

    /// Whether this node has ever seen another node that belongs to a cluster. If so, this node waits to be added to
    /// that cluster instead of bootstrapping a new one.
    private var knowsCluster: Bool {
        if !hasSeenCluster {
            hasSeenCluster = node.membership.onLoop { $0.members }.contains {
                $0.id.name != node.name && $0.viewNumber > 0
            }
        }
        return hasSeenCluster
    }

    private func bootstrapIfClaimWasWon(_ result: Result<BootstrapClaim, RegistryError>) {
        switch result {
        case .success(.held(by: node.name)):
            if !knowsCluster { node.views.onLoop { [candidate] in $0.bootstrapCluster(candidate) } }
        case .success(.held(let holder)):
            // Keep claiming, because an operator may delete the claim of a node that will not return.
            if !hasJoined { awaited = .held(by: holder) }
        case .success(.clusterExists(let cluster)):
            recordExistingCluster(cluster)
        case .failure(let error):
            node.registryActor.onLoop { $0.recordWriteResult(of: .cluster, result: .failure(error)) }
        }
    }

    /// Why this node has waited unusually long for the cluster that the registry names, and what an operator can do.
    var blocker: String? {
        guard node.now - startedAt > Limits.silentBootstrapWait else { return nil }
        switch awaited {
        case nil: return nil
        case .clusterExists: return "Redis lists an existing cluster, but none of its nodes responds; start those nodes"
        case .held(let holder):
            return "\(holder) began to bootstrap the cluster and has not finished; start it, or, if it will never "
                + "return, delete the Redis key apus:\(node.configuration.cluster):founder"
        }
    }

    func warnIfRegisteredClusterIsUnreachable() {
        guard !hasLoggedWait, let awaited, let blocker else { return }
        hasLoggedWait = true
        switch awaited {
        case .held: node.logger.warning("cannot bootstrap the cluster", metadata: ["reason": "\(blocker)"])
        case .clusterExists(let cluster):
            node.logger.warning(
                "Redis lists an existing cluster, but none of its nodes responds",
                metadata: [
                    "cluster": "\(cluster)",
                    "advice": "start that cluster's nodes, or delete its keys from Redis and restart this node",
                ])
        }
    }
}

extension Limits {
    /// How long a new node waits for the cluster that the registry names before it reports a problem.
    static let silentBootstrapWait = Duration.seconds(10)
    /// How long a cluster's members may need to reconnect to the registry, or to notice that it was emptied, and
    /// register again. See `RedisRegistry.Settings`.
    static let registryRepopulationDelay = Duration.seconds(2)
    /// How long the first seed listens for an existing cluster before it bootstraps one.
    static let bootstrapDelay = Duration.seconds(2)
}
