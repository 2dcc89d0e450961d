package import ApusPrimitives
package import ApusService
package import ApusTaskExecution
package import ApusTaskLedger
package import ApusViews
package import Logging
import Synchronization

/// One node of a cluster: the actors, composed, on the platform that they are given. See `Node` for its life.
///
/// What the simulator runs is this, whole.
package final class NodeCore: Sendable {
    let context: NodeContext
    private let platform: NodePlatform
    private let stopState = Mutex(StopState())

    private struct StopState {
        var reason: String?
        var waiters: [CheckedContinuation<String, Never>] = []
    }

    /// What the transport has to know before it is made.
    package static func identity(_ configuration: NodeConfiguration, _ stored: StoredNode) -> NodeID {
        NodeID(name: configuration.name, generation: stored.record.generation)
    }

    /// - Parameters:
    ///   - stored: what the volume held, recovered.
    ///   - handlers: what the node can run.
    package init(
        _ configuration: NodeConfiguration, on platform: NodePlatform, stored: StoredNode,
        handlers: [any TaskHandler], logger: Logger
    ) {
        var random = SeededGenerator(seed: platform.seed)
        self.platform = platform
        func advertised(_ address: Address) -> Address { Address(host: configuration.advertise, port: address.port) }
        let profile = MemberProfile(
            gossip: advertised(configuration.gossip), peer: advertised(configuration.peer),
            http: advertised(configuration.http), disk: stored.disk, store: stored.store,
            slots: UInt16(clamping: configuration.slots))
        context = NodeContext(
            configuration: configuration, identity: Self.identity(configuration, stored), profile: profile,
            platform: platform, logger: logger)
        context.components = NodeComponents(
            membership: GossipActor(context, known: stored.record.view, seed: random.next()),
            views: ViewDriver(context, record: stored.record, former: stored.previousGeneration, seed: random.next()),
            queue: OwnedQueue(context, taskTypes: Set(handlers.map(\.taskType)), seed: random.next()),
            replicas: Replicas(context, recovered: stored.ledgers, closed: stored.closed),
            ledgerWriter: LedgerWriter(context, recovered: stored.journal),
            fence: PermitManager(context, known: stored.record.view),
            slots: SlotPool(context, handlers: handlers, seed: random.next()),
            registry: RegistryActor(context, candidate: ClusterID(high: random.next(), low: random.next())),
            results: ResultStore(context, files: stored.results),
            workerRequests: WorkerRequests(context, types: stored.workerTypes), activity: LiveStatsRecorder(context),
            history: HistoryRecorder(context, on: platform.history, recovered: stored.ledgers), node: self)
    }

    package var service: any ClusterService { NodeService(context) }
    package var name: NodeName { context.name }

    // MARK: Life

    /// Listens to peers and gossip, and begins to join. Returns before the node is a member: `service.unreadiness` tells.
    package func start() async throws {
        await context.components.ledgerWriter.open(on: context.loop)
        // Before any primary can ask.
        await onLoop { [context] in
            context.authenticator.onRejection = { [weak context] reason in
                context?.ignore(reason, at: .clusterKey, "the connection was closed", raisesWarning: false)
            }
            guard let view = context.view else { return }
            context.replicas.restoreView(view)
        }
        _ = try await context.transport.start(delegate: RPCDispatcher(context))
        try await onLoop { [self] in
            let actors = context.components
            let channel = try platform.openGossip(
                { bytes, address in actors.membership.onLoop { $0.receive(bytes, from: address) } },
                { address in actors.membership.onLoop { $0.handle(.portUnreachable(address)) } })
            platform.observePauses(Limits.permitPauseThreshold) { [context] gap in
                context.fence.handlePause(lasting: gap)
            }
            actors.membership.onLoop { $0.start(channel) }
            context.views.start()
            context.fence.start()
            actors.queue.onLoop { $0.start() }
            actors.slots.onLoop { $0.start() }
            actors.registry.onLoop { $0.start() }
            context.results.start()
            actors.workerRequests.onLoop { $0.start() }
            context.activity.start()
            context.history.start()
            for notice in context.unauthenticatedNotices { context.logger.warning("\(notice)") }
        }
        context.logger.info("node started", metadata: ["generation": "\(context.identity.generation)"])
    }

    func setSeeds(_ seeds: [Seed]) {
        context.seeds = seeds
        context.scheduler.execute { [actors = context.components] in
            actors.membership.onLoop { $0.handle(.join(seeds: seeds.flatMap(\.addresses))) }
        }
    }

    /// Takes no new work, hands its ledgers over, finishes what runs here, and leaves. Gives up waiting after `limit`: what
    /// is left is taken over like that of a node that died. Returns at once when the node cannot go on: see `breakdown`.
    ///
    /// - Parameter beforeFarewell: runs while the node is still a member, and can therefore still forward requests.
    package func leave(within limit: Duration, beforeLeaving: () async -> Void = {}) async {
        let actors = context.components
        let deadline = context.now + limit
        await onLoop {
            actors.queue.onLoop { $0.drain() }
            actors.slots.onLoop { $0.drain() }
        }
        // Twice in a row: a voter that had not heard of the drain may just be giving this node a new ledger.
        var idleChecks = 0
        while idleChecks < 2, context.now < deadline {
            let isDone = await onLoop { [context] in
                // Without anybody to commit with, outcomes cannot be settled: nothing is left to wait for but the handlers.
                let isSettled = actors.slots.onLoop {
                    $0.isIdle || !$0.isBusy && !context.views.hasLivePeer
                }
                return isSettled && !context.views.isNeeded && actors.registry.onLoop { $0.isIdle }
                    && (context.results.count == 0 || !actors.queue.onLoop { $0.isHandingOver })
            }
            idleChecks = isDone ? idleChecks + 1 : 0
            // A state to be reached, looked at twenty times a second: nobody is waiting for the result more urgently.
            await sleep(for: .milliseconds(50))
        }
        // A node that breaks down says nothing: the others find out, as when it is killed.
        guard fatalFailure == nil else { return }
        await beforeLeaving()
        await actors.membership.leave()
        context.logger.info("left the cluster")
    }

    /// Stops the actors, makes the journal durable, and closes the links. The loop has to run until this returns.
    package func stop() async {
        let actors = context.components
        await onLoop { [context] in
            actors.registry.onLoop { $0.stop() }
            context.results.stop()
            actors.workerRequests.onLoop { $0.stop() }
            context.activity.stop()
            actors.slots.onLoop { $0.stop() }
            context.fence.stop()
            actors.queue.onLoop { $0.stop() }
            context.views.stop()
            actors.membership.onLoop { $0.stop() }
            context.registry.stop()
        }
        await actors.ledgerWriter.close(on: context.loop)
        await actors.history.close(on: context.loop)
        await context.transport.shutdown()
    }

    /// The node cannot go on. The first reason counts, but for those of a node that leaves in good order.
    func requestStop(_ reason: String) {
        let waiters = stopState.withLock { stopState -> [CheckedContinuation<String, Never>] in
            guard stopState.reason.map({ Self.isGracefulStop($0) }) ?? true else { return [] }
            stopState.reason = reason
            defer { stopState.waiters = [] }
            return stopState.waiters
        }
        for waiter in waiters { waiter.resume(returning: reason) }
    }

    /// The reason if a client has asked for it.
    package static let leaveRequestedByClient = "asked to leave"

    private static let leaveRequestedLocally = "told to leave"
    private static func isGracefulStop(_ reason: String) -> Bool {
        reason == leaveRequestedByClient || reason == leaveRequestedLocally
    }

    /// `failure` returns: nobody needs to know any more.
    package func cancelStopWait() { requestStop(Self.leaveRequestedLocally) }

    /// Why the node cannot even hand over what it has; nil as long as it can.
    package var fatalFailure: String? { stopReason.flatMap { Self.isGracefulStop($0) ? nil : $0 } }

    /// Why the node cannot go on; nil as long as it can.
    package var stopReason: String? { stopState.withLock { $0.reason } }

    /// Returns when the node cannot go on, and why.
    package func waitForStopReason() async -> String {
        await withCheckedContinuation { continuation in
            let reason = stopState.withLock { stopState -> String? in
                if stopState.reason == nil { stopState.waiters.append(continuation) }
                return stopState.reason
            }
            if let reason { continuation.resume(returning: reason) }
        }
    }

    /// Nothing of the node runs any more: its actors, which refer to each other in a circle, are freed. A process of its own
    /// need not do this; the simulator ends thousands of nodes.
    package func releaseComponents() { context.releaseComponents() }

    // MARK: The loop

    private func sleep(for duration: Duration) async {
        await withCheckedContinuation { continuation in
            context.scheduler.execute { [context] in
                _ = context.scheduler.schedule(after: duration) { continuation.resume() }
            }
        }
    }

    private func onLoop<Value: Sendable>(_ body: @escaping @Sendable () -> Value) async -> Value {
        await withCheckedContinuation { continuation in
            context.scheduler.execute { continuation.resume(returning: body()) }
        }
    }

    private func onLoop<Value: Sendable>(_ body: @escaping @Sendable () throws -> Value) async throws -> Value {
        try await withCheckedThrowingContinuation { continuation in
            context.scheduler.execute { continuation.resume(with: Result { try body() }) }
        }
    }
}

// MARK: - What checkers look at

/// A look into a node, on its loop: for the simulator's checkers.
extension NodeCore {
    package var identity: NodeID { context.identity }
    package var profile: MemberProfile { context.profile }

    /// The view that is installed.
    package var view: View? { context.view }

    package var isConfirmed: Bool { context.views.isConfirmed }

    /// Whether it would start a task now: the view lists it, a majority lets it, and it does not drain.
    package var mayStart: Bool {
        isConfirmed && !context.components.queue.onLoop { $0.isDraining }
            && context.fence.isValid
    }

    /// The ledgers that this node serves: term, what it knows to be committed, and the tasks.
    package var servedLedgers: [ServedLedger] {
        context.components.queue.onLoop { queue in
            queue.owner.ownedLedgers.compactMap { queue.owner.servedLedger($0) }
        }
    }

    /// See `TaskOwner.derivedFault`.
    package var derivedFault: String? { context.components.queue.onLoop { $0.owner.firstInvariantViolation() } }

    /// Why a task that this node owns does not run.
    package func waitCause(of id: TaskID) -> WaitCause? {
        context.components.queue.onLoop { queue in
            queue.owner.task(id).map { queue.owner.waitCause(of: $0, at: context.now) }
        }
    }

    /// What this node, as its home, says is in the way of a schedule's next firing; nil: nothing, or it is no schedule's home.
    package func problem(ofSchedule name: String) -> String? {
        context.components.queue.onLoop { $0.scheduleStatuses(name).first?.problem }
    }

    /// The copies that this node keeps as a backup, ascending.
    package var copies: [LedgerCopy] { context.replicas.copies }

    /// Bytes that it holds and has not written yet.
    package var unwrittenBytes: Int { context.ledgerWriter.journal.status.bufferedBytes }

    /// Whom it knows, itself among them, and whether they live.
    package var knownMembers: [(id: NodeID, isLiving: Bool)] {
        context.components.membership.onLoop { membership in membership.members.map { ($0.id, $0.state.isLiving) } }
    }

    /// How much there is here of what comes and goes, by what that is.
    package var collectionSizes: [String: Int] {
        let queue = context.components.queue.onLoop { queue in
            Dictionary(queue.tableStats.map { ($0.name, $0.entries) }, uniquingKeysWith: { first, _ in first }).merging(
                [
                    "tasks": queue.owner.ownedLedgers.reduce(0) {
                        $0 + (queue.owner.servedLedger($1)?.copy.state.tasks.count ?? 0)
                    },
                    "keys": queue.owner.keySummary.count, "outcomes": queue.owner.outcomeSummary.count,
                    "open tasks": queue.owner.unfinishedCount,
                ], uniquingKeysWith: { first, _ in first })
        }
        let others = [
            "copied tasks": copies.reduce(0) { $0 + $1.state.tasks.count }, "ledgers": view?.ledgers.count ?? 0,
            "journal bytes": context.ledgerWriter.journal.status.bytesOnDisk,
        ]
        return queue.merging(others, uniquingKeysWith: { first, _ in first })
    }

    /// Whom it takes for nodes of another cluster of the same name.
    package var foreignNodeNames: [NodeName] {
        context.components.membership.onLoop { $0.foreignNodes.map(\.name) }
    }
}
