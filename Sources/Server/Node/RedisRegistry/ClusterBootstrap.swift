import ApusPrimitives
import ApusRegistry

/// Decides whether a node without a view bootstraps a new cluster.
///
/// With a registry, the node must win the founder claim, a short-lived lock in Redis. Without a registry, a node that
/// has no seeds bootstraps at once. A node with seeds must be the first seed, reach a majority of the seeds, and have
/// seen no cluster for a while. The majority prevents a first seed that restarts with an empty disk during a partition
/// from bootstrapping a second cluster.
///
/// `@unchecked`: accessed only on the event loop.
final class ClusterBootstrap: @unchecked Sendable {
    private let node: NodeContext
    private var hasJoined = false
    let candidate: ClusterID
    private let startedAt: Instant
    private var hasSeenCluster = false
    /// The time at which this node first requested the Redis lock that allows it to bootstrap the cluster. This is a
    /// lower bound for the time at which the lock was granted. Nil if the node neither holds nor is requesting the
    /// lock.
    private var claimedAt: Instant?
    /// The existing cluster that the registry lists and that this node is waiting to join. Nil if there is none or the
    /// node has joined.
    private var awaitedCluster: ClusterID?
    private(set) var hasLoggedAwaitedCluster = false
    /// The earliest time at which this node may request the Redis lock for bootstrapping a cluster. The delay matters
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
    func recordExistingCluster(_ cluster: ClusterID?) {
        hasSeenCluster = true
        if !hasJoined { awaitedCluster = cluster }
    }

    func markClusterJoined() {
        hasJoined = true
        awaitedCluster = nil
        hasLoggedAwaitedCluster = false
    }

    func bootstrapIfNeeded() {
        guard !hasJoined, node.view == nil, !knowsCluster else { return }
        if node.registry.storesResults {
            guard node.registry.isConnected, node.now >= earliestClaim else { return }
            if claimedAt.map({ node.now - $0 > Limits.founderTTL + .seconds(1) }) ?? true { claimedAt = node.now }
            node.registry.proposeClusterID(candidate, ttl: Limits.founderTTL) { [self] result in
                bootstrapIfClaimWasWon(result)
            }
        } else {
            let count = node.seeds.count
            guard count > 1 else {
                if count == 0 || node.isFirstSeed { node.views.bootstrapCluster(candidate) }
                return
            }
            if node.isFirstSeed, node.now - startedAt > Limits.bootstrapDelay,
                count - node.missingSeeds.count > count / 2
            {
                node.views.bootstrapCluster(candidate)
            }
        }
    }

    /// Whether this node has ever seen another node that belongs to a cluster. If so, this node waits to be added to
    /// that cluster instead of bootstrapping a new one.
    private var knowsCluster: Bool {
        if !hasSeenCluster {
            hasSeenCluster = node.components.membership.onLoop { $0.members }.contains {
                $0.id.name != node.name && $0.viewNumber > 0
            }
        }
        return hasSeenCluster
    }

    private func bootstrapIfClaimWasWon(_ result: Result<FounderClaim, RegistryError>) {
        switch result {
        case .success(let claim) where claim.id == candidate:
            // Bootstrap only if this node acquired the bootstrap lock in Redis recently. If this process was paused in
            // the meantime, the lock may be about to expire.
            if !knowsCluster, let claimedAt, node.now - claimedAt < Limits.founderClaimValidity {
                node.views.bootstrapCluster(candidate)
            }
        case .success(let claim):
            claimedAt = nil
            // Another node holds the bootstrap lock in Redis. Do not commit to joining its cluster until that cluster
            // really exists. The other node may exit before it creates the cluster, and its lock then expires.
            guard claim.isConfirmed else { return }
            // Remember locally that a cluster exists, so that this node does not bootstrap another one if Redis loses
            // its data.
            hasSeenCluster = true
            awaitedCluster = claim.id
        case .failure(let error):
            node.components.registry.onLoop { $0.recordWriteResult(of: .cluster, result: .failure(error)) }
        }
    }

    func warnIfRegisteredClusterIsUnreachable() {
        guard let awaitedCluster, !hasLoggedAwaitedCluster, node.now - startedAt > .seconds(10) else { return }
        hasLoggedAwaitedCluster = true
        node.logger.warning(
            "Redis lists an existing cluster, but none of its nodes responds",
            metadata: [
                "cluster": "\(awaitedCluster)",
                "advice": "start that cluster's nodes, or delete its keys from Redis and restart this node",
            ])
    }
}

extension Limits {
    /// How long a node's claim in Redis to bootstrap the cluster lasts. Another node may claim after that.
    static let founderTTL = Duration.seconds(10)
    /// How long after requesting the bootstrap lock in Redis a node may still bootstrap the cluster. Shorter than the
    /// lock's lifetime (`founderTTL`), so that the lock cannot expire during the bootstrap.
    static let founderClaimValidity = Duration.seconds(5)
    /// How long a cluster's members may need to reconnect to the registry, or to notice that it was emptied, and
    /// register again. See `RedisRegistry.Settings`.
    static let registryRepopulationDelay = Duration.seconds(2)
    /// How long the first seed listens for an existing cluster before it bootstraps one.
    static let bootstrapDelay = Duration.seconds(2)
}
