import ApusPrimitives
import ApusRegistry

/// A node without a view founds a cluster if the registry lets it, or, without a registry, if it is the first of its
/// seeds (or has none), most of the seeds are there, and it has heard of no cluster for a while.
///
/// Most of them, since a first seed that comes back with an empty disk to a network that is cut must not take the
/// silence for a beginning.
///
/// `@unchecked`: only touched on the loop.
final class Founding: @unchecked Sendable {
    private let node: NodeContext
    private var hasJoined = false
    let candidate: ClusterID
    private let began: Instant
    private var hasHeardOfCluster = false
    /// When this node may have got the claim that it has; nil: it has asked for none.
    private var claimedAt: Instant?
    /// The cluster that the registry names, as long as none of its members has answered.
    private var awaited: ClusterID?
    private(set) var isAwaitedTold = false
    /// No cluster is founded by the registry's word before that: it may have been emptied under one that runs.
    private var claimAt = Instant.distantFuture

    init(_ node: NodeContext, candidate: ClusterID) {
        self.node = node
        self.candidate = candidate
        began = node.now
    }

    func registryConnected() {
        claimAt = node.now + Limits.registryNotice
    }

    /// The registry lists a member of it. That is not forgotten if the registry is emptied.
    func heard(of cluster: ClusterID?) {
        hasHeardOfCluster = true
        if !hasJoined { awaited = cluster }
    }

    func joined() {
        hasJoined = true
        awaited = nil
        isAwaitedTold = false
    }

    func foundIfNeeded() {
        guard !hasJoined, node.view == nil, !knowsCluster else { return }
        if node.registry.storesResults {
            guard node.registry.isConnected, node.now >= claimAt else { return }
            if claimedAt.map({ node.now - $0 > Limits.founderTTL + .seconds(1) }) ?? true { claimedAt = node.now }
            node.registry.claimFounder(candidate, ttl: Limits.founderTTL) { [self] result in
                claimed(result)
            }
        } else {
            let count = node.seeds.count
            guard count > 1 else {
                if count == 0 || node.isFirstSeed { found() }
                return
            }
            if node.isFirstSeed, node.now - began > Limits.foundingPatience,
                count - node.missingSeeds.count > count / 2
            {
                found()
            }
        }
    }

    private func found() { node.views.found(candidate) }

    /// Somebody is in a cluster already, even if nothing has been heard of it for a while: this node will be asked into it.
    private var knowsCluster: Bool {
        if !hasHeardOfCluster {
            hasHeardOfCluster = node.colleagues.membership.onLoop { $0.members }.contains {
                $0.id.name != node.name && $0.viewNumber > 0
            }
        }
        return hasHeardOfCluster
    }

    private func claimed(_ result: Result<FounderClaim, RegistryError>) {
        switch result {
        case .success(let claim) where claim.id == candidate:
            // The claim of a node that was stopped meanwhile may be about to end.
            if !knowsCluster, let claimedAt, node.now - claimedAt < Limits.claimLife { found() }
        case .success(let claim):
            claimedAt = nil
            // Its founder may end before it has founded: then somebody else may, once the claim has.
            guard claim.isConfirmed else { return }
            // It is not forgotten if the registry is.
            hasHeardOfCluster = true
            awaited = claim.id
        case .failure(let error): node.colleagues.registry.onLoop { $0.answered(.cluster, .failure(error)) }
        }
    }

    func tellAwaited() {
        guard let awaited, !isAwaitedTold, node.now - began > .seconds(10) else { return }
        isAwaitedTold = true
        node.logger.warning(
            "Redis lists an existing cluster, but none of its nodes responds",
            metadata: [
                "cluster": "\(awaited)",
                "advice": "start that cluster's nodes, or delete its keys from Redis and restart this node",
            ])
    }
}

extension Limits {
    /// How long a founder has to found before another may.
    static let founderTTL = Duration.seconds(10)
    /// How long a founder may take to found, of that time.
    static let claimLife = Duration.seconds(5)
    /// How long the members of a cluster may need to find a registry that comes back, or to notice that it was emptied, and to
    /// write themselves down there again. See `RedisRegistry.Settings`.
    static let registryNotice = Duration.seconds(2)
    /// How long the first seed listens for an existing cluster before it founds one.
    static let foundingPatience = Duration.seconds(2)
}
