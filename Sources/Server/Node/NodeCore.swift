package import ApusPrimitives
package import ApusService
package import ApusTaskExecution
package import ApusTaskLedger
package import ApusViews
package import Logging
import Synchronization

/// Assembles a node's components on a real or simulated platform, and starts and stops them. See `Node` for the
/// lifecycle.
///
/// The simulator runs this type unchanged.
package final class NodeCore: Sendable {
    let context: NodeContext
    private let stopState = Mutex(StopState())

    private struct StopState {
        var reason: String?
        var waiters: [CheckedContinuation<String, Never>] = []
    }

    /// Returns the node's identity, which the transport needs before the node is created.
    package static func nodeID(for configuration: NodeConfiguration, storedState stored: StoredNode) -> NodeID {
        NodeID(name: configuration.name, generation: stored.record.generation)
    }

    /// Creates the node's components without starting them.
    ///
    /// - Parameters:
    ///   - stored: The state recovered from the data directory.
    ///   - handlers: The task handlers that the node runs.
    package init(
        _ configuration: NodeConfiguration, on platform: NodePlatform, stored: StoredNode,
        handlers: [any TaskHandler], logger: Logger
    ) {
        func advertisedAddress(for address: Address) -> Address {
            Address(host: configuration.advertise, port: address.port)
        }
        let profile = MemberProfile(
            gossip: advertisedAddress(for: configuration.gossip), peer: advertisedAddress(for: configuration.peer),
            http: advertisedAddress(for: configuration.http), disk: stored.disk, store: stored.store,
            slots: UInt16(clamping: configuration.slots))
        context = NodeContext(
            configuration: configuration, identity: Self.nodeID(for: configuration, storedState: stored),
            profile: profile, platform: platform, dataRepairs: stored.repairs.count, logger: logger)
        context.setComponents(NodeComponents(core: self, stored: stored, handlers: handlers))
        // A real node is created before its loop runs, and a simulated node on its loop.
        let startJournal = { @Sendable [context] in context.ledgerWriter.onLoop { $0.journal.start() } }
        if platform.scheduler.isCurrent { startJournal() } else { platform.scheduler.execute(startJournal) }
    }

    package var service: any ClusterService { NodeService(context) }
    package var name: NodeName { context.name }

    // MARK: Lifecycle

    /// Starts listening for peers and gossip, and begins to join. Returns before the node is a member; see
    /// `HealthService.notReadyReason`.
    package func start() async throws {
        await context.ledgerWriter.open()
        // Give the replicas the stored view (cluster configuration) before the transport starts. The replicas need the
        // view to reject messages from outdated primaries, which may arrive at once.
        await runOnEventLoop { [context] in
            context.authenticator.state.onRejection = { [weak context] reason in
                context?.ignore(reason, at: .clusterKey, effect: "the connection was closed", raisesWarning: false)
            }
            guard let view = context.view else { return }
            context.replicas.onLoop { $0.restoreView(view) }
        }
        _ = try await context.transport.start(delegate: RPCDispatcher(context))
        try await runOnEventLoop { [context] in
            let channel = try context.platform.openGossip(
                { bytes, address in context.membership.onLoop { $0.receive(bytes, from: address) } },
                { address in context.membership.onLoop { $0.handle(.portUnreachable(address)) } })
            context.platform.observePauses(Limits.permitPauseThreshold) { [context] gap in
                context.permitManager.onLoop { $0.revokePermitAfterProcessPause(lasting: gap) }
            }
            context.membership.onLoop { $0.start(channel) }
            context.views.onLoop { $0.start() }
            context.permitManager.onLoop { $0.start() }
            context.queue.onLoop { $0.start() }
            context.slots.onLoop { $0.start() }
            context.registryActor.onLoop { $0.start() }
            context.results.onLoop { $0.start() }
            context.workerRequests.onLoop { $0.start() }
            context.liveStats.onLoop { $0.start() }
            context.history.onLoop { $0.start() }
            for notice in context.unauthenticatedNotices { context.logger.warning("\(notice)") }
        }
        context.logger.info("node started", metadata: ["generation": "\(context.identity.generation)"])
    }

    func setSeeds(_ seeds: [Seed]) {
        context.seeds = seeds
        context.scheduler.execute { [context] in
            context.membership.onLoop { $0.handle(.join(seeds: seeds.flatMap(\.addresses))) }
        }
    }

    /// Stops accepting work, hands over the node's ledgers, finishes running tasks and leaves the cluster. After
    /// `timeout`, running tasks fail over as if the node had died, but the last replica of any data keeps the node running
    /// (`LastReplicaGuard`). Does not announce the departure if the node has a `fatalFailure`.
    ///
    /// - Parameter beforeLeaving: Runs while the node is still a member and can still forward requests.
    /// - Returns: An error message if the node gave up on a last replica, and otherwise nil.
    package func leave(within timeout: Duration, beforeLeaving: () async -> Void = {}) async -> String? {
        var deadline = context.now + timeout
        var lastReplicas = LastReplicaGuard(context, stallTimeout: timeout)
        await runOnEventLoop { [context] in
            context.queue.onLoop {
                $0.isLeaving = true
                $0.drain()
            }
            context.slots.onLoop { $0.drain() }
        }
        // Leave only after two consecutive checks find no remaining work. A single check is not enough, because a voter
        // that does not know of the drain yet may be about to assign this node a new ledger.
        var idleChecks = 0
        while idleChecks < 2, fatalFailure == nil {
            let isCopying = await lastReplicas.isCopying()
            // The new replica still has to take over the ledger.
            if isCopying { deadline = max(deadline, context.now + Limits.handoverAfterCopy) }
            guard context.now < deadline else { break }
            let isDone = await runOnEventLoop { [context] in
                // If no peer is alive, task outcomes cannot be committed. In that case, wait only until the running
                // handlers have returned.
                let isSettled = context.slots.onLoop {
                    $0.isIdle || !$0.isBusy && !context.views.onLoop { $0.hasLivePeer }
                }
                return isSettled && !context.views.onLoop { $0.isNeeded } && context.registryActor.onLoop { $0.isIdle }
                    && (context.results.onLoop { $0.count } == 0 || !context.queue.onLoop { $0.isHandingOver })
            }
            idleChecks = isDone && !isCopying ? idleChecks + 1 : 0
            // Polling every 50 ms is fast enough for a shutdown.
            await context.scheduler.sleep(for: .milliseconds(50))
        }
        // After a fatal failure, do not announce that this node is leaving. Its peers then detect the failure as if the
        // process had been killed.
        guard fatalFailure == nil else { return nil }
        let failure = await lastReplicas.failureOnExit()
        if let failure { context.logger.error("\(failure)") }
        await beforeLeaving()
        await context.membership.leave()
        context.logger.info("left the cluster")
        return failure
    }

    /// Stops the components, flushes the journal and closes the links. The event loop must keep running until this
    /// method returns.
    package func stop() async {
        await runOnEventLoop { [context] in
            context.registryActor.onLoop { $0.stop() }
            context.results.onLoop { $0.stop() }
            context.resultRepairer.onLoop { $0.stop() }
            context.workerRequests.onLoop { $0.stop() }
            context.liveStats.onLoop { $0.stop() }
            context.slots.onLoop { $0.stop() }
            context.attempts.onLoop { $0.stop() }
            context.permitManager.onLoop { $0.stop() }
            context.queue.onLoop { $0.stop() }
            context.views.onLoop { $0.stop() }
            context.membership.onLoop { $0.stop() }
            context.registry.stop()
        }
        await context.ledgerWriter.close()
        await context.history.close()
        await context.transport.shutdown()
    }

    /// Records why the node must stop, and resumes the callers of `waitForStopReason`. A recorded failure is never
    /// overwritten, but a request for a graceful shutdown can be.
    func requestStop(reason: String) {
        let waiters = stopState.withLock { stopState -> [CheckedContinuation<String, Never>] in
            guard stopState.reason.map({ Self.isGracefulStopReason($0) }) ?? true else { return [] }
            stopState.reason = reason
            defer { stopState.waiters = [] }
            return stopState.waiters
        }
        for waiter in waiters { waiter.resume(returning: reason) }
    }

    /// The stop reason when a client requests a shutdown.
    package static let leaveRequestedByClient = "asked to leave"

    private static let leaveRequestedLocally = "told to leave"
    private static func isGracefulStopReason(_ reason: String) -> Bool {
        reason == leaveRequestedByClient || reason == leaveRequestedLocally
    }

    /// Makes `waitForStopReason` return. Call this when the node is about to be shut down anyway.
    package func cancelWaitForStopReason() { requestStop(reason: Self.leaveRequestedLocally) }

    /// A description of the failure that forces the node to stop without handing over its work, or nil if there is
    /// none.
    package var fatalFailure: String? { stopReason.flatMap { Self.isGracefulStopReason($0) ? nil : $0 } }

    /// Why the node must stop, or nil while it can continue.
    package var stopReason: String? { stopState.withLock { $0.reason } }

    /// Waits until the node must stop, and returns the reason.
    package func waitForStopReason() async -> String {
        await withCheckedContinuation { continuation in
            let reason = stopState.withLock { stopState -> String? in
                if stopState.reason == nil { stopState.waiters.append(continuation) }
                return stopState.reason
            }
            if let reason { continuation.resume(returning: reason) }
        }
    }

    /// Breaks the reference cycles of a stopped node. Only the simulator needs this, because it stops thousands of
    /// nodes in one process.
    package func releaseComponents() { context.releaseComponents() }

    // MARK: Event loop helpers

    private func runOnEventLoop<Value: Sendable>(_ body: @escaping @Sendable () -> Value) async -> Value {
        await withCheckedContinuation { continuation in
            context.scheduler.execute { continuation.resume(returning: body()) }
        }
    }

    private func runOnEventLoop<Value: Sendable>(_ body: @escaping @Sendable () throws -> Value) async throws -> Value {
        try await withCheckedThrowingContinuation { continuation in
            context.scheduler.execute { continuation.resume(with: Result { try body() }) }
        }
    }
}

// MARK: - Simulator inspection

/// Read access to a node's state for the simulator's checkers. Must be used on the node's event loop.
extension NodeCore {
    package var identity: NodeID { context.identity }
    package var profile: MemberProfile { context.profile }
    /// The time on the clock of this process, to which the instants in its ledgers refer.
    package var now: Instant { context.now }

    /// The installed view, or nil if this node has not joined a cluster.
    package var view: View? { context.view }

    package var isConfirmed: Bool { context.views.onLoop { $0.isConfirmed } }

    /// Whether the node may start a task now: it is in the current view, a majority of the voters has recently
    /// confirmed it, and it is not draining.
    package var mayStart: Bool {
        isConfirmed && !context.queue.onLoop { $0.isDraining }
            && context.permitManager.onLoop { $0.isValid }
    }

    /// The ledgers that this node is the primary of, with their terms, commit positions and tasks.
    package var servedLedgers: [ServedLedger] {
        context.queue.onLoop { queue in
            queue.owner.ownedLedgers.compactMap { queue.owner.primaryState(of: $0) }
        }
    }

    /// Returns whether the ledger starts no tasks, because it is about to move to another owner.
    package func isQuiescing(_ ledger: LedgerID) -> Bool {
        context.queue.onLoop { $0.mover.isQuiescing(ledger) }
    }

    /// The number of fairness keys for which this node keeps the state of a limit.
    package var limitedKeyCount: Int { context.queue.onLoop { $0.owner.limitedKeyCount } }
    package var usesKeyClaims: Bool { context.queue.onLoop { $0.owner.usesKeyClaims } }

    /// A description of the first internal invariant that the queue's state violates, or nil if all invariants hold.
    /// See `TaskOwner.firstInvariantViolation`.
    package var derivedFault: String? { context.queue.onLoop { $0.owner.firstInvariantViolation() } }

    /// Returns why a task is not running, or nil if this node does not own the task.
    package func waitCause(of id: TaskID) -> WaitCause? {
        context.queue.onLoop { queue in
            queue.owner.task(id).map { queue.owner.waitCause(of: $0) }
        }
    }

    /// Returns the problem that blocks a schedule's next run. Nil if there is none, or if another node runs the
    /// schedule.
    package func problemBlockingNextRun(ofSchedule name: String) -> String? {
        context.queue.onLoop { $0.schedules.statuses(ofScheduleNamed: name) }.first?.problem
    }

    /// The secondaries on this node, sorted by ledger ID.
    package var copies: [LedgerCopy] { context.replicas.onLoop { $0.copies } }

    /// Journal bytes that are buffered but not yet written.
    package var unwrittenBytes: Int { context.ledgerWriter.onLoop { $0.journal.status.bufferedBytes } }

    /// All known members, including this node, and whether each is alive.
    package var knownMembers: [(id: NodeID, isLiving: Bool)] {
        context.membership.onLoop { membership in membership.members.map { ($0.id, $0.state.isLiving) } }
    }

    /// The current size of each collection that grows and shrinks with the workload, by name.
    package var collectionSizes: [String: Int] {
        let queue = context.queue.onLoop { queue in
            Dictionary(
                TableReport(of: queue).tables.map { ($0.name, $0.entries) }, uniquingKeysWith: { first, _ in first }
            ).merging(
                [
                    "tasks": queue.owner.ownedLedgers.reduce(0) {
                        $0 + (queue.owner.primaryState(of: $1)?.copy.state.tasks.count ?? 0)
                    },
                    "keys": queue.owner.inspector.keySummary.count,
                    "outcomes": queue.owner.inspector.outcomeSummary.count,
                    "open tasks": queue.owner.unfinishedCount,
                ], uniquingKeysWith: { first, _ in first })
        }
        let others = [
            "copied tasks": copies.reduce(0) { $0 + $1.state.tasks.count }, "ledgers": view?.ledgers.count ?? 0,
            "journal bytes": context.ledgerWriter.onLoop { $0.journal.status.bytesOnDisk },
        ]
        return queue.merging(others, uniquingKeysWith: { first, _ in first })
    }

    /// The names of the nodes that have contacted this node from a different cluster with the same cluster name.
    package var foreignNodeNames: [NodeName] {
        context.membership.onLoop { $0.foreignNodes.map(\.name) }
    }
}
