import ApusEventLoop
import ApusPrimitives
import ApusRegistry

/// Registers this node in the Redis registry and discovers other nodes there. Also drives `ClusterBootstrap` and
/// `OutcomeWriter`.
actor RegistryActor: NodeActor {
    nonisolated let node: NodeContext

    private var cluster: ClusterID?
    /// The latest rejection for each kind of write. A successful write clears its entry.
    private var rejections: [Write: RegistryError] = [:]  // Bound: at most one entry per kind of write.
    private var isStarted = false
    private var isStopped = false
    private var timer: (any ScheduledAction)?
    private let bootstrap: ClusterBootstrap
    let outcomes: OutcomeWriter
    /// Why the registry is unreachable. Nil if it is connected or no connection has been attempted.
    private var outage: String?
    /// The cluster ID stored in the registry if it differs from this node's cluster, otherwise nil.
    private var otherCluster: ClusterID?

    init(_ node: NodeContext, candidate: ClusterID) {
        self.node = node
        bootstrap = ClusterBootstrap(node, candidate: candidate)
        outcomes = OutcomeWriter(node)
    }

    /// Whether no write of a task outcome to the registry is in flight or can start now. Outcomes whose large result
    /// cannot be fetched are ignored.
    var isIdle: Bool {
        outcomes.writesInFlight == 0 && (!outcomes.hasMore || !node.registry.isConnected || rejections[.result] != nil)
    }

    /// Whether the registry is connected and accepts writes. Nil if no registry is configured.
    var isConnected: Bool? {
        node.registry.storesResults ? node.registry.isConnected && rejections.isEmpty : nil
    }

    /// The error that makes the registry unusable, or nil if there is none.
    var problem: String? { outage ?? Write.allCases.lazy.compactMap { self.rejections[$0] }.first?.description }

    /// The reason why this node, which has not joined a cluster yet, cannot find a cluster to join. Nil if no reason is
    /// known.
    var discoveryBlocker: String? {
        problem.map { "Redis is unavailable (\($0))" }
            ?? bootstrap.blocker
            ?? (node.registry.storesResults ? nil : node.seedBlocker)
    }

    /// A warning if the registry is reachable but misconfigured, otherwise nil. See also `Registry.warning`.
    var warning: String? {
        otherCluster.map {
            "Redis is registered to a different cluster with the same name (\($0)), so new nodes join that cluster; "
                + "stop its nodes, then delete the Redis key apus:\(node.configuration.cluster):uuid"
        } ?? node.registry.warning
    }

    func start() {
        isStarted = true
        node.registry.start { [self] event in handleRegistryEvent(event) }
        runMaintenance()
    }

    func stop() {
        isStopped = true
        outcomes.stop()
        timer?.cancel()
        // A node that failed during startup never registered, so it has nothing to remove.
        guard isStarted else { return }
        node.registry.unregister(node.identity) { [node] result in
            if case .failure(.unsupported) = result { return }
            guard case .failure(let error) = result, error != .stopped else { return }
            node.ignore(
                "\(error)", at: .registry,
                effect: "other nodes will try to contact this node until its Redis entry expires")
        }
    }

    private func handleRegistryEvent(_ event: RegistryEvent) {
        node.views.onLoop { $0.tieBreaker.handleRegistryEvent(event) }
        switch event {
        case .connected(let isFresh):
            bootstrap.delayBootstrapAfterRegistryConnects()
            outage = nil
            rejections = [:]
            node.logger.info("connected to Redis", metadata: ["fresh": "\(isFresh)"])
            if let cluster { storeOrVerifyClusterID(cluster) } else { fetchClusterID() }
            registerNode()
            if isFresh { node.queue.onLoop { $0.rewriteOutcomesToRegistry() } }
            outcomes.writeQueuedOutcomes()
        case .emptied:
            node.logger.warning("Redis lost its data; rewriting the results that this node still holds")
            if let cluster { storeOrVerifyClusterID(cluster) }
            registerNode()
            node.queue.onLoop { $0.rewriteOutcomesToRegistry() }
        case .shardDisconnected:
            node.logger.warning("disconnected from a Redis shard; rewriting the results that this node still holds")
            node.queue.onLoop { $0.rewriteOutcomesToRegistry() }
        case .disconnected(let error):
            outage = "\(error)"
            node.logger.warning("disconnected from Redis", metadata: ["reason": "\(error)"])
        }
    }

    // MARK: Discovery

    private func fetchClusterID() {
        node.registry.fetchClusterID { [node] result in
            let cluster =
                node.valueOrLogError(
                    result, at: .registry,
                    effect: "this node looks for its cluster through the seed addresses only, without Redis") ?? nil
            node.membership.onLoop { $0.joinCluster(registeredAs: cluster) }
        }
    }

    private func runMaintenance() {
        guard !isStopped else { return }
        if otherCluster != nil, let cluster { storeOrVerifyClusterID(cluster) }
        registerNode()
        discoverMembers()
        bootstrap.bootstrapIfNeeded()
        bootstrap.warnIfRegisteredClusterIsUnreachable()
        outcomes.retryDeferredWrites()
        timer = node.scheduler.schedule(after: cluster == nil ? .milliseconds(250) : Limits.registryInterval) {
            [self] in
            runMaintenance()
        }
    }

    private func registerNode() {
        guard node.registry.isConnected else { return }
        let identity = node.identity
        let member = RegisteredMember(
            cluster: cluster, name: identity.name, generation: identity.generation, gossip: node.profile.gossip,
            peer: node.profile.peer, http: node.profile.http)
        node.registry.register(member, ttl: Limits.registryInterval * 4) { [self] result in
            recordWriteResult(of: .member, result: result.map { _ in true })
        }
    }

    /// Records whether the registry accepted a write. Every failed write is retried later.
    func recordWriteResult(of write: Write, result: Result<Bool, RegistryError>) {
        switch result {
        case .success: rejections[write] = nil
        case .failure(let error):
            if case .refused = error { rejections[write] = error }
            // Record the error without raising a warning, because `apus status` already reports the registry as
            // disconnected.
            node.ignore("\(error)", at: .registry, effect: write.effect, raisesWarning: false)
        }
    }

    private func discoverMembers() {
        guard node.registry.isConnected else { return }
        node.registry.listMembers { [self] result in contactListedMembers(result) }
    }

    private func contactListedMembers(_ result: Result<MemberListing, RegistryError>) {
        switch result {
        case .success(let listing):
            if let error = listing.cleanupError {
                node.ignore(
                    "\(error)", at: .registry,
                    effect: "the addresses of removed nodes cannot be deleted from Redis, and will accumulate there")
            }
            if let other = listing.members.filter({ $0.name != node.name }).compactMap(\.cluster).first {
                bootstrap.recordExistingCluster(other)
            }
            let seeds = listing.members.filter { $0.name != node.name }.map(\.gossip)
            if !seeds.isEmpty { node.membership.onLoop { $0.handle(.join(seeds: seeds)) } }
        case .failure(let error):
            node.ignore("\(error)", at: .registry, effect: "node discovery will be retried", raisesWarning: false)
        }
    }

    // MARK: Cluster ID

    /// Stores the cluster's ID in the registry and registers this node under it. Called when a view of the cluster is
    /// installed.
    func registerAsMember(of cluster: ClusterID) {
        self.cluster = cluster
        outcomes.cluster = cluster
        bootstrap.markClusterJoined()
        storeOrVerifyClusterID(cluster)
        registerNode()
    }

    private func storeOrVerifyClusterID(_ cluster: ClusterID) {
        guard node.registry.isConnected else { return }
        node.registry.confirmClusterID(cluster) { [self] result in
            recordWriteResult(of: .cluster, result: result.map { _ in true })
            // Dropped: the error, which `recordWriteResult` has logged.
            guard case .success(let other) = result else { return }
            let hasChanged = otherCluster != other
            otherCluster = other == cluster ? nil : other
            if other != cluster, hasChanged {
                node.logger.error(
                    "Redis is registered to a different cluster with the same name",
                    metadata: ["ours": "\(cluster)", "theirs": "\(other)"])
                let isAlone = node.view?.members.count == 1
                if isAlone, cluster == bootstrap.candidate {
                    node.core.requestStop(
                        reason:
                            "this node bootstrapped a new cluster, but one with the same name already exists (\(other)); delete this node's "
                            + "data directory and restart it to join the existing cluster")
                }
            }
        }
    }

    // MARK: Outcomes

    /// Reads a finished task's JSON document from the registry, for a task that is no longer in any ledger. The value
    /// is nil if the registry has no such document.
    func readTaskDocument(_ id: TaskID) async -> Result<[UInt8]?, RegistryError> {
        guard node.registry.storesResults else { return .success(nil) }
        guard node.registry.isConnected else { return .failure(.unavailable("not connected to Redis")) }
        let stored = await withCheckedContinuation { continuation in
            node.registry.readResult(id) { continuation.resume(returning: $0) }
        }
        return stored.map { $0.map(CompactOutcome.jsonDocument) }
    }
}

extension RegistryActor {
    /// The kinds of data that a node writes to the registry.
    enum Write: CaseIterable {
        case member, cluster, result

        var effect: String {
            switch self {
            case .member: "new nodes cannot discover this node through Redis"
            case .cluster: "new nodes may not discover the cluster through Redis"
            case .result: "results stay on the nodes until Redis accepts them"
            }
        }
    }
}

extension Limits {
    /// The interval at which a node renews its registration and discovers other nodes.
    static let registryInterval = Duration.seconds(3)
}
