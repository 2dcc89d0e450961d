import ApusEventLoop
import ApusPrimitives
import ApusRegistry

/// The node's side of the registry: says that the node is there, and finds others. `Founding` and `OutcomeWriter` work for it.
actor RegistryLink {
    nonisolated let node: NodeContext
    nonisolated var unownedExecutor: UnownedSerialExecutor { node.scheduler.serialExecutor }

    private var cluster: ClusterID?
    /// What the registry has refused last, by the kind of write; one that it takes again is no more among them.
    private var refusals: [Write: RegistryError] = [:]  // Bound: kinds of writes.
    private var isStarted = false
    private var isStopped = false
    private var timer: (any ScheduledAction)?
    private let founding: Founding
    nonisolated let outcomes: OutcomeWriter
    /// Why the registry cannot be reached; nil: it can, or has not been tried.
    private var outage: String?
    /// The registry says that its cluster is another one.
    private var otherCluster: ClusterID?

    init(_ node: NodeContext, candidate: ClusterID) {
        self.node = node
        founding = Founding(node, candidate: candidate)
        outcomes = OutcomeWriter(node)
    }

    /// Nothing waits for the registry, or it could not be written now. Nobody waits for results that cannot be had.
    var isIdle: Bool {
        outcomes.underWay == 0 && (!outcomes.hasMore || !node.registry.isConnected || refusals[.result] != nil)
    }

    /// Whether the registry does what it is for: one that refuses writes is of no more use than one that is away.
    var isConnected: Bool? {
        node.registry.storesResults ? node.registry.isConnected && refusals.isEmpty : nil
    }

    /// Why it is not, in the registry's own words.
    var problem: String? { outage ?? Write.allCases.lazy.compactMap { self.refusals[$0] }.first?.description }

    /// What keeps a node without a cluster from finding one by the registry; nil: nothing is known.
    var obstacle: String? {
        problem.map { "Redis is unavailable (\($0))" }
            ?? (founding.isAwaitedTold
                ? "Redis lists an existing cluster, but none of its nodes responds; start those nodes" : nil)
            ?? (node.registry.storesResults ? nil : node.seedObstacle)
    }

    /// What is wrong with a registry that is there; see also `Registry.caution`.
    var caution: String? {
        otherCluster.map {
            "Redis is registered to a different cluster with the same name (\($0)), so new nodes join that cluster; "
                + "stop its nodes, then delete the Redis key apus:\(node.configuration.cluster):uuid"
        } ?? node.registry.caution
    }

    func start() {
        isStarted = true
        node.registry.start { [self] event in onLoop { $0.happened(event) } }
        lookAfter()
    }

    func stop() {
        isStopped = true
        outcomes.stop()
        timer?.cancel()
        // A node that failed during startup never registered, and neither does a node without Redis.
        guard isStarted else { return }
        node.registry.unregister(node.identity) { [node] result in
            if case .failure(.unsupported) = result { return }
            guard case .failure(let error) = result, error != .stopped else { return }
            node.ignore(
                "\(error)", at: .registry, "other nodes will try to contact this node until its Redis entry expires")
        }
    }

    private func happened(_ event: RegistryEvent) {
        node.views.registryChanged(event)
        switch event {
        case .connected(let isFresh):
            founding.registryConnected()
            outage = nil
            refusals = [:]
            node.logger.info("connected to Redis", metadata: ["fresh": "\(isFresh)"])
            if let cluster { confirm(cluster) } else { askForCluster() }
            register()
            if isFresh { node.colleagues.queue.onLoop { $0.rewriteOutcomes() } }
            outcomes.write()
        case .emptied:
            node.logger.warning("Redis lost its data; rewriting the results that this node still holds")
            if let cluster { confirm(cluster) }
            register()
            node.colleagues.queue.onLoop { $0.rewriteOutcomes() }
        case .disconnected(let error):
            outage = "\(error)"
            node.logger.warning("disconnected from Redis", metadata: ["reason": "\(error)"])
        }
    }

    // MARK: Discovery

    private func askForCluster() {
        node.registry.clusterID { [node] result in
            let cluster =
                node.value(
                    of: result, at: .registry,
                    "this node looks for its cluster through the seed addresses only, without Redis") ?? nil
            node.colleagues.membership.onLoop { $0.registryNames(cluster) }
        }
    }

    private func lookAfter() {
        guard !isStopped else { return }
        if otherCluster != nil, let cluster { confirm(cluster) }
        register()
        discover()
        founding.foundIfNeeded()
        founding.tellAwaited()
        outcomes.retry()
        timer = node.scheduler.schedule(after: cluster == nil ? .milliseconds(250) : Limits.registryInterval) {
            [self] in
            onLoop { $0.lookAfter() }
        }
    }

    private func register() {
        guard node.registry.isConnected else { return }
        let identity = node.identity
        let member = RegisteredMember(
            cluster: cluster, name: identity.name, generation: identity.generation, gossip: node.profile.gossip,
            peer: node.profile.peer, http: node.profile.http)
        node.registry.register(member, ttl: Limits.registryInterval * 4) { [self] result in
            onLoop { $0.answered(.member, result.map { _ in true }) }
        }
    }

    /// Takes note of what the registry refuses. Each write is repeated.
    func answered(_ write: Write, _ result: Result<Bool, RegistryError>) {
        switch result {
        case .success: refusals[write] = nil
        case .failure(let error):
            if case .refused = error { refusals[write] = error }
            // `status` says that the registry is not connected.
            node.ignore("\(error)", at: .registry, write.effect, isComplaint: false)
        }
    }

    private func discover() {
        guard node.registry.isConnected else { return }
        node.registry.members { [self] result in onLoop { $0.discovered(result) } }
    }

    private func discovered(_ result: Result<MemberListing, RegistryError>) {
        switch result {
        case .success(let listing):
            if let error = listing.obstacle {
                node.ignore(
                    "\(error)", at: .registry,
                    "the addresses of removed nodes cannot be deleted from Redis, and will accumulate there")
            }
            if let other = listing.members.first(where: { $0.name != node.name && $0.cluster != nil }) {
                founding.heard(of: other.cluster)
            }
            let seeds = listing.members.filter { $0.name != node.name }.map(\.gossip)
            if !seeds.isEmpty { node.colleagues.membership.onLoop { $0.handle(.join(seeds: seeds)) } }
        case .failure(let error):
            node.ignore("\(error)", at: .registry, "node discovery will be retried", isComplaint: false)
        }
    }

    // MARK: The cluster

    /// A view of this cluster was installed.
    func joined(_ cluster: ClusterID) {
        self.cluster = cluster
        outcomes.cluster = cluster
        founding.joined()
        confirm(cluster)
        register()
    }

    private func confirm(_ cluster: ClusterID) {
        guard node.registry.isConnected else { return }
        node.registry.confirmCluster(cluster) { [self] result in
            onLoop { link in
                link.answered(.cluster, result.map { _ in true })
                guard case .success(let other) = result else { return }  // Dropped: it was told.
                let isNews = link.otherCluster != other
                link.otherCluster = other == cluster ? nil : other
                if other != cluster, isNews {
                    link.node.logger.error(
                        "Redis is registered to a different cluster with the same name",
                        metadata: ["ours": "\(cluster)", "theirs": "\(other)"])
                    let isAlone = link.node.view?.members.count == 1
                    if isAlone, cluster == link.founding.candidate {
                        link.node.colleagues.node.stopBecause(
                            "this node bootstrapped a new cluster, but one with the same name already exists (\(other)); delete this node's "
                                + "data directory and restart it to join the existing cluster")
                    }
                }
            }
        }
    }

    // MARK: Outcomes

    /// The document of a task that no ledger holds any more.
    func read(_ id: TaskID) async -> Result<[UInt8]?, RegistryError> {
        guard node.registry.storesResults else { return .success(nil) }
        guard node.registry.isConnected else { return .failure(.unavailable("not connected to Redis")) }
        return await withCheckedContinuation { continuation in
            node.registry.readResult(id) { continuation.resume(returning: $0) }
        }
    }
}

extension RegistryLink {
    /// What is written into the registry.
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
    /// How often a node says that it is there, and looks who else is.
    static let registryInterval = Duration.seconds(3)
}
