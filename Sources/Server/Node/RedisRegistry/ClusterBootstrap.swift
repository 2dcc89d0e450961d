import ApusPrimitives
import ApusRegistry

/// A node without a view founds a cluster if the registry lets it, or, without a registry, if it is the first of its
/// seeds (or has none), most of the seeds are there, and it has heard of no cluster for a while.
///
/// Most of them, since a first seed that comes back with an empty disk to a network that is cut must not take the
/// silence for a beginning.
///
/// `@unchecked`: only touched on the loop.
final class ClusterBootstrap: @unchecked Sendable {
    private let node: NodeContext
    private var hasJoined = false
    let candidate: ClusterID
    private let startedAt: Instant
    private var hasSeenCluster = false
    /// When this node may have got the claim that it has; nil: it has asked for none.
    private var claimedAt: Instant?
    /// The cluster that the registry names, as long as none of its members has answered.
    private var awaitedCluster: ClusterID?
    private(set) var hasLoggedAwaitedCluster = false
    /// No cluster is founded by the registry's word before that: it may have been emptied under one that runs.
    private var earliestClaim = Instant.distantFuture

    init(_ node: NodeContext, candidate: ClusterID) {
        self.node = node
        self.candidate = candidate
        startedAt = node.now
    }

    func handleRegistryConnected() {
        earliestClaim = node.now + Limits.registryRepopulationDelay
    }

    /// The registry lists a member of it. That is not forgotten if the registry is emptied.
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
                if count == 0 || node.isFirstSeed { bootstrapCluster() }
                return
            }
            if node.isFirstSeed, node.now - startedAt > Limits.bootstrapDelay,
                count - node.missingSeeds.count > count / 2
            {
                bootstrapCluster()
            }
        }
    }

    private func bootstrapCluster() { node.views.bootstrapCluster(candidate) }

    /// Somebody is in a cluster already, even if nothing has been heard of it for a while: this node will be asked into it.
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
            // The claim of a node that was stopped meanwhile may be about to end.
            if !knowsCluster, let claimedAt, node.now - claimedAt < Limits.founderClaimValidity { bootstrapCluster() }
        case .success(let claim):
            claimedAt = nil
            // Its founder may end before it has founded: then somebody else may, once the claim has.
            guard claim.isConfirmed else { return }
            // It is not forgotten if the registry is.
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
    /// How long a founder has to found before another may.
    static let founderTTL = Duration.seconds(10)
    /// How long a founder may take to found, of that time.
    static let founderClaimValidity = Duration.seconds(5)
    /// How long the members of a cluster may need to find a registry that comes back, or to notice that it was emptied, and to
    /// write themselves down there again. See `RedisRegistry.Settings`.
    static let registryRepopulationDelay = Duration.seconds(2)
    /// How long the first seed listens for an existing cluster before it founds one.
    static let bootstrapDelay = Duration.seconds(2)
}
