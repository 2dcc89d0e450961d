import ApusAPIModel
import ApusEventLoop
import ApusPrimitives
import ApusRegistry
import ApusService
import ApusTaskLedger
import ApusViews

/// The node's side of the registry: says that the node is there, finds others, and stores outcomes.
///
/// Outcomes are written once their ledger has committed them, at most `Limits.registryWrites` at a time; those that fail
/// wait until the registry is back. They stay in the ledger until they are written.
actor ResultArchive {
    nonisolated let node: NodeContext
    nonisolated var unownedExecutor: UnownedSerialExecutor { node.scheduler.serialExecutor }

    private var cluster: ClusterID?
    private var waiting: OutcomeQueue
    private var underWay = 0
    /// Workflows whose steps are not known yet: tried again at the next look.
    private var unfinished: [TaskID] = []
    /// Those whose results are kept by nodes that could not be asked: tried again as well.
    private var away: [TaskID] = []
    /// What the registry has refused last, by the kind of write; one that it takes again is no more among them.
    private var refusals: [Write: RegistryError] = [:]  // Bound: kinds of writes.
    private var isStopped = false
    private var timer: (any ScheduledAction)?
    private var written: [(id: TaskID, token: Token)] = []
    private(set) var need = RegistryNeed()
    private let candidate: ClusterID
    private let began: Instant
    private var hasHeardOfCluster = false
    /// When this node may have got the claim that it has; nil: it has asked for none.
    private var claimedAt: Instant?
    /// Why the registry cannot be reached; nil: it can, or has not been tried.
    private var outage: String?
    /// The cluster that the registry names, as long as none of its members has answered.
    private var awaited: ClusterID?
    private var isAwaitedTold = false
    /// No cluster is founded by the registry's word before that: it may have been emptied under one that runs.
    private var claimAt = Instant.distantFuture
    /// The registry says that its cluster is another one.
    private var otherCluster: ClusterID?

    init(_ node: NodeContext, candidate: ClusterID) {
        self.node = node
        self.candidate = candidate
        waiting = OutcomeQueue(limit: node.configuration.retention.unwrittenOutcomes)
        began = node.now
    }

    /// Nothing waits for the registry, or it could not be written now. Nobody waits for results that cannot be had.
    var isIdle: Bool {
        underWay == 0
            && (waiting.isEmpty && unfinished.isEmpty || !node.registry.isConnected || refusals[.result] != nil)
    }

    /// Whether the registry does what it is for: one that refuses writes is of no more use than one that is away.
    var isConnected: Bool? {
        node.registry.storesResults ? node.registry.isConnected && refusals.isEmpty : nil
    }

    /// Why it is not, in the registry's own words.
    var problem: String? { outage ?? Write.allCases.lazy.compactMap { self.refusals[$0] }.first?.description }

    /// What keeps a node without a cluster from finding one by the registry; nil: nothing is known.
    var obstacle: String? {
        problem.map { "the registry is of no help (\($0))" }
            ?? (isAwaitedTold ? "the registry names a cluster of which no member answers: start its members" : nil)
            ?? (node.registry.storesResults ? nil : node.seedObstacle)
    }

    /// What is wrong with a registry that is there; see also `Registry.caution`.
    var caution: String? {
        otherCluster.map {
            "the registry belongs to another cluster with this one's name (\($0)): new nodes join that one, and not this one; "
                + "stop its nodes, then remove the key apus:\(node.configuration.cluster):uuid from Redis"
        } ?? node.registry.caution
    }

    func start() {
        node.registry.start { [self] event in onLoop { $0.happened(event) } }
        lookAfter()
    }

    func stop() {
        isStopped = true
        timer?.cancel()
        node.registry.unregister(node.identity) { [node] result in
            guard case .failure(let error) = result, error != .stopped else { return }
            node.ignore("\(error)", at: .registry, "others look for this node until its entry expires")
        }
    }

    private func happened(_ event: RegistryEvent) {
        node.views.registryChanged(event)
        switch event {
        case .connected(let isFresh):
            claimAt = node.now + Limits.registryNotice
            #if PLANTED_BUGS
            if PlantedBug.isActive(.emptyIsNew) { claimAt = node.now }
            #endif
            outage = nil
            refusals = [:]
            node.logger.info("registry connected", metadata: ["fresh": "\(isFresh)"])
            if let cluster { confirm(cluster) } else { askForCluster() }
            register()
            if isFresh { node.colleagues.queue.onLoop { $0.rewriteOutcomes() } }
            write()
        case .emptied:
            node.logger.warning("the registry was emptied: writing again what is held here")
            if let cluster { confirm(cluster) }
            register()
            node.colleagues.queue.onLoop { $0.rewriteOutcomes() }
        case .disconnected(let error):
            outage = "\(error)"
            node.logger.warning("registry disconnected", metadata: ["reason": "\(error)"])
        }
    }

    // MARK: Discovery

    private func askForCluster() {
        node.registry.clusterID { [node] result in
            let cluster = node.value(of: result, at: .registry, "the cluster is looked for at the seeds alone") ?? nil
            node.colleagues.membership.onLoop { $0.registryNames(cluster) }
        }
    }

    private func lookAfter() {
        guard !isStopped else { return }
        if otherCluster != nil, let cluster { confirm(cluster) }
        register()
        discover()
        foundIfNeeded()
        tellAwaited()
        waiting.putBack(unfinished + away)
        (unfinished, away) = ([], [])
        write()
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
    private func answered(_ write: Write, _ result: Result<Bool, RegistryError>) {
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
                node.ignore("\(error)", at: .registry, "names of nodes that are gone pile up in the registry")
            }
            // Not forgotten if the registry is emptied.
            if let other = listing.members.first(where: { $0.name != node.name && $0.cluster != nil }) {
                hasHeardOfCluster = true
                if cluster == nil { awaited = other.cluster }
            }
            let seeds = listing.members.filter { $0.name != node.name }.map(\.gossip)
            if !seeds.isEmpty { node.colleagues.membership.onLoop { $0.handle(.join(seeds: seeds)) } }
        case .failure(let error):
            node.ignore("\(error)", at: .registry, "other nodes are looked for again in a moment", isComplaint: false)
        }
    }

    // MARK: Founding

    /// A node without a view founds a cluster if the registry lets it, or, without a registry, if it is the first of its
    /// seeds (or has none), most of the seeds are there, and it has heard of no cluster for a while.
    ///
    /// Most of them, since a first seed that comes back with an empty disk to a network that is cut must not take the
    /// silence for a beginning.
    private func foundIfNeeded() {
        guard cluster == nil, node.view == nil, !knowsCluster else { return }
        if node.registry.storesResults {
            guard node.registry.isConnected, node.now >= claimAt else { return }
            if claimedAt.map({ node.now - $0 > Limits.founderTTL + .seconds(1) }) ?? true { claimedAt = node.now }
            node.registry.claimFounder(candidate, ttl: Limits.founderTTL) { [self] result in
                onLoop { $0.claimed(result) }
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
        case .failure(let error): answered(.cluster, .failure(error))
        }
    }

    private func tellAwaited() {
        guard let awaited, !isAwaitedTold, node.now - began > .seconds(10) else { return }
        isAwaitedTold = true
        node.logger.warning(
            "the registry names a cluster that nobody answers for",
            metadata: [
                "cluster": "\(awaited)",
                "advice": "start its members; or remove its keys from the registry, and start this node again",
            ])
    }

    /// A view of this cluster was installed.
    func joined(_ cluster: ClusterID) {
        self.cluster = cluster
        awaited = nil
        isAwaitedTold = false
        confirm(cluster)
        register()
    }

    private func confirm(_ cluster: ClusterID) {
        guard node.registry.isConnected else { return }
        node.registry.confirmCluster(cluster) { [self] result in
            onLoop { archive in
                archive.answered(.cluster, result.map { _ in true })
                guard case .success(let other) = result else { return }  // Dropped: it was told.
                let isNews = archive.otherCluster != other
                archive.otherCluster = other == cluster ? nil : other
                if other != cluster, isNews {
                    archive.node.logger.error(
                        "the registry belongs to another cluster of the same name",
                        metadata: ["ours": "\(cluster)", "theirs": "\(other)"])
                    let isAlone = archive.node.view?.members.count == 1
                    if isAlone, cluster == archive.candidate {
                        archive.node.colleagues.node.stopBecause(
                            "it has founded a cluster beside another one of the same name (\(other)); remove its data folder, "
                                + "and it will join that one")
                    }
                }
            }
        }
    }

    // MARK: Outcomes

    func ended(_ record: TaskRecord) {
        guard node.registry.storesResults else { return }
        #if PLANTED_BUGS
        if PlantedBug.isActive(.resultNeverArchived) { return }
        #endif
        waiting.append(record.id) { id in node.colleagues.queue.onLoop { $0.owner.task(id) != nil } }
        write()
    }

    private func write() {
        guard node.registry.isConnected, !isStopped, let cluster else { return }
        while underWay < Limits.registryWrites, let id = waiting.popFirst() {
            guard isWhole(id) else {
                unfinished.append(id)
                continue
            }
            guard let record = end(of: id) else { continue }
            underWay += 1
            if record.detachedResult == nil { write(record, record.result, cluster) } else { fetch(record) }
        }
    }

    /// Whether the steps are known, if it is a workflow: after a takeover that takes a while.
    private func isWhole(_ id: TaskID) -> Bool {
        node.colleagues.queue.onLoop { queue in
            queue.owner.task(id)?.spec.isWorkflow != true || queue.owner.workflow(id) != nil
        }
    }

    /// Of the latest run, if it is committed. If not, it comes by itself once it is.
    private func end(of id: TaskID) -> TaskRecord? {
        node.colleagues.queue.onLoop { queue in
            guard let record = queue.owner.task(id), record.status.isFinal else { return nil }
            #if PLANTED_BUGS
            if PlantedBug.isActive(.redisBeforeCommit) { return record }
            #endif
            return queue.owner.isTellable(record) ? record : nil
        }
    }

    /// The registry is given the whole document, also if the result is kept elsewhere.
    private func fetch(_ record: TaskRecord) {
        let service = NodeService(node)
        Task.detached(executorPreference: node.handlerExecutor) { [self] in
            guard let (id, detached) = record.detachedResult else { return }
            let loaded = await service.load(id, detached)
            node.scheduler.execute { self.onLoop { $0.fetched(record, loaded) } }
        }
    }

    private func fetched(_ record: TaskRecord, _ loaded: LoadedResult) {
        guard let cluster, !isStopped else { return underWay -= 1 }
        switch loaded {
        case .here(let result): write(record, .inline(result), cluster)
        case .lost:
            node.logger.error(
                "a result is lost with the disks that kept it", metadata: ["task": "\(record.id)"])
            write(record, nil, cluster)
        case .away:
            underWay -= 1
            // The node that keeps it may come back.
            away.append(record.id)
        }
    }

    private func write(_ record: TaskRecord, _ result: TaskResult?, _ cluster: ClusterID) {
        let (id, token) = (record.id, record.resultToken)
        let stored = StoredResult(
            id: id, token: token, document: document(record, result, cluster),
            ttl: .milliseconds(Int64(clamping: max(1, record.spec.resultTTL))))
        node.registry.writeResult(stored) { [self] outcome in
            onLoop { archive in
                if case .success(.written) = outcome {
                    archive.need.note(stored.document.count, for: stored.ttl, at: archive.node.now)
                }
                archive.wrote(id, token, outcome)
            }
        }
    }

    private func wrote(_ id: TaskID, _ token: Token, _ result: Result<WriteOutcome, RegistryError>) {
        underWay -= 1
        answered(.result, result.map { _ in true })
        switch result {
        case .success:
            if written.isEmpty { node.scheduler.execute { [self] in onLoop { $0.tellWritten() } } }
            written.append((id, token))
        case .failure(let error):
            #if PLANTED_BUGS
            if PlantedBug.isActive(.unwrittenResultForgotten) {
                return node.colleagues.queue.onLoop { $0.archived([(id, token)]) }
            }
            #endif
            waiting.putBack([id])
            switch error {
            case .refused, .overloaded, .unsupported:
                // It is there and does not want more: full, read-only, or too busy. Not again before the next look.
                return
            case .unavailable, .timedOut, .disconnected, .malformed, .stopped:
                break
            }
        }
        write()
    }

    private func tellWritten() {
        let outcomes = written
        written.removeAll()
        node.colleagues.queue.onLoop { $0.archived(outcomes) }
    }

    /// As `GET /api/tasks/{id}` shows it, with the cluster's id before it.
    private func document(_ record: TaskRecord, _ result: TaskResult?, _ cluster: ClusterID) -> [UInt8] {
        let view = node.view
        var snapshot = TaskSnapshot(record, owner: node.name, in: view, at: node.now, timestamp: node.timestamp)
        // In the registry it is whole, or lost.
        if let bytes = result?.inline {
            snapshot.result = bytes
            snapshot.detached = nil
        } else {
            snapshot.loseResult()
        }
        guard record.spec.isWorkflow,
            let workflow = node.colleagues.queue.onLoop({ $0.snapshot(ofWorkflow: record.id) })
        else {
            let size = 1024 + record.cost + (result?.byteCount ?? 0)
            let whole = head(cluster) + JSONWriter.bytes(of: TaskDocument(snapshot), reserving: size).dropFirst()
            guard whole.count > Limits.registryDocumentBytes else { return whole }
            // The result is what it is kept for. An earlier version took payloads that leave no room for it.
            snapshot.spec.payload = Array("null".utf8)
            return head(cluster) + JSONWriter.bytes(of: TaskDocument(snapshot)).dropFirst()
        }
        let document = WorkflowDocument(workflow)
        let whole = head(cluster) + JSONWriter.bytes(of: document, reserving: 4096).dropFirst()
        return whole.count > Limits.registryDocumentBytes
            ? head(cluster) + JSONWriter.bytes(of: document.withoutEdges).dropFirst() : whole
    }

    private func head(_ cluster: ClusterID) -> [UInt8] { Array("{\"cluster\":\"\(cluster)\",".utf8) }

    /// The document of a task that no ledger holds any more.
    func read(_ id: TaskID) async -> Result<[UInt8]?, RegistryError> {
        guard node.registry.storesResults else { return .success(nil) }
        guard node.registry.isConnected else { return .failure(.unavailable("the registry is not connected")) }
        return await withCheckedContinuation { continuation in
            node.registry.readResult(id) { continuation.resume(returning: $0) }
        }
    }
}

extension ResultArchive {
    /// What is written into the registry.
    fileprivate enum Write: CaseIterable {
        case member, cluster, result

        var effect: String {
            switch self {
            case .member: "new nodes do not find this one by the registry"
            case .cluster: "new nodes may not find the cluster by the registry"
            case .result: "results wait in the ledgers"
            }
        }
    }
}

extension TaskSnapshot {
    /// - Parameters:
    ///   - owner: the node whose ledger has it.
    ///   - view: says whom that ledger was made for. What ran there was not stolen, though another one may own it now.
    ///   - now: the two clocks at one moment: what is due by one is shown by the other.
    init(_ record: TaskRecord, owner: NodeName, in view: View?, at now: Instant, timestamp: Timestamp) {
        let worker = record.worker
        let founder = view?.ledgers.first { TaskID.tag(of: $0.id) == record.id.ledgerTag }?.founder.name
        self.init(
            id: record.id, spec: record.spec, status: record.status, owner: owner, attempt: record.begunAttempts,
            run: record.run, interruptions: record.interruptions, worker: worker,
            stolenBy: worker == owner || worker == founder ? nil : worker,
            createdAt: record.id.createdAt, startedAt: record.startedAt, finishedAt: record.finishedAt,
            dueAt: record.due.map { Timestamp(milliseconds: timestamp.milliseconds + ($0 - now).milliseconds) },
            result: record.result?.inline, finalToken: record.finalToken, detached: record.result?.detached,
            failure: record.failure, isCancelRequested: record.isCancelRequested,
            duplicatesDiscarded: record.duplicatesDiscarded, parents: record.parents, progress: record.progress,
            checkpoint: record.checkpoint)
    }
}

extension Limits {
    /// How often a node says that it is there, and looks who else is.
    static let registryInterval = Duration.seconds(3)
    /// Results on their way to the registry at a time.
    static let registryWrites = 256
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
