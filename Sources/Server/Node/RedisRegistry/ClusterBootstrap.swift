import ApusPrimitives
import ApusRegistry

/// Decides whether a node without a view bootstraps a new cluster.
///
/// With a registry, the node must win the founder claim. Without one, the node must have no seeds, or else it must be
/// the first seed, reach a majority of the seeds, and have seen no cluster for a while. The majority prevents a first
/// seed that restarts with an empty disk during a partition from bootstrapping a second cluster.
///
/// `@unchecked`: accessed only on the event loop.
final class ClusterBootstrap: @unchecked Sendable {
    private let node: NodeContext
    private var hasJoined = false
    let candidate: ClusterID
    private let startedAt: Instant
    private var hasSeenCluster = false
    /// The earliest time at which this node may have won its current claim. Nil if it has no claim.
    private var claimedAt: Instant?
    /// The cluster that the registry lists, until this node has joined it.
    private var awaitedCluster: ClusterID?
    private(set) var hasLoggedAwaitedCluster = false
    /// The earliest time for a founder claim. The registry may have been emptied while a cluster is running, and its
    /// members need time to register again.
    private var earliestClaim = Instant.distantFuture

    init(_ node: NodeContext, candidate: ClusterID) {
        self.node = node
        self.candidate = candidate
        startedAt = node.now
    }

    func handleRegistryConnected() {
        earliestClaim = node.now + Limits.registryRepopulationDelay
    }

    /// Records that the registry lists a member of an existing cluster. The record persists even if the registry is
    /// emptied.
    func recordExistingCluster(_ cluster: ClusterID?) {
        hasSeenCluster = true
        if !hasJoined { awaitedCluster = cluster }
    }

    func handleClusterJoined() {
        hasJoined = true
        awaitedCluster = nil
        hasLoggedAwaitedCluster = false
    }

    func bootstrapIfNeeded() {
        guard !hasJoined, node.view == nil, !knowsCluster else { return }
        if node.registry.storesResults {
            guard node.registry.isConnected, node.now >= earliestClaim else { return }
            if claimedAt.map({ node.now - $0 > Limits.founderTTL + .seconds(1) }) ?? true { claimedAt = node.now }
            node.registry.claimFounder(candidate, ttl: Limits.founderTTL) { [self] result in
                handleClaimResult(result)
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

    /// Whether any node has been seen in a cluster, however long ago. If so, this node waits to be added to that
    /// cluster.
    private var knowsCluster: Bool {
        if !hasSeenCluster {
            hasSeenCluster = node.components.membership.onLoop { $0.members }.contains {
                $0.id.name != node.name && $0.viewNumber > 0
            }
        }
        return hasSeenCluster
    }

    private func handleClaimResult(_ result: Result<FounderClaim, RegistryError>) {
        switch result {
        case .success(let claim) where claim.id == candidate:
            // If this process was paused, its claim may be about to expire.
            if !knowsCluster, let claimedAt, node.now - claimedAt < Limits.founderClaimValidity {
                node.views.bootstrapCluster(candidate)
            }
        case .success(let claim):
            claimedAt = nil
            // The other founder may exit before it bootstraps. Another node can then claim once its claim has expired.
            guard claim.isConfirmed else { return }
            // Remember the cluster even if the registry loses its data.
            hasSeenCluster = true
            awaitedCluster = claim.id
        case .failure(let error): node.components.registry.onLoop { $0.recordWriteResult(.cluster, .failure(error)) }
        }
    }

    func logAwaitedCluster() {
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
    /// How long a founder claim lasts before another node may claim.
    static let founderTTL = Duration.seconds(10)
    /// The part of `founderTTL` during which the founder may still bootstrap.
    static let founderClaimValidity = Duration.seconds(5)
    /// How long a cluster's members may need to reconnect to the registry, or to notice that it was emptied, and
    /// register again. See `RedisRegistry.Settings`.
    static let registryRepopulationDelay = Duration.seconds(2)
    /// How long the first seed listens for an existing cluster before it bootstraps one.
    static let bootstrapDelay = Duration.seconds(2)
}
