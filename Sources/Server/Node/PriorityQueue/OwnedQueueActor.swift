import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// The priority queue of the tasks that this node owns. Drives the `TaskOwner` state machine, and serves requests about
/// those tasks from clients and peers.
///
/// Events are applied as they arrive. Their consequences are processed at the end of the turn; see `OwnedQueue+Turns`.
///
/// Work that has state of its own belongs to a helper class, such as `SubmissionBatches` or `ReplicationSender`. A helper
/// keeps its fields private and receives the queue as an `isolated` parameter, so it runs synchronously on this actor.
actor OwnedQueue: NodeActor {
    nonisolated let node: NodeContext

    var owner: TaskOwner
    private(set) var view: View?
    private(set) var isDraining = false
    /// Whether the process exits once it has drained.
    var isLeaving = false
    /// Whether gossip reports the drain, which starts the handover of the ledgers.
    private(set) var isDrainAnnounced = false
    private(set) var isStopped = false
    /// When `owner` was last paused.
    private var pausedAt: Instant

    var isDecisionDue = false
    var isDispatchDue = false
    /// Effects that events have produced and that the dispatch phase will perform.
    var effects: [OwnerEffect] = []
    /// The ledger positions for which this actor last requested a notification from the journal once they are on disk.
    /// Kept so that the same notification is not requested twice.
    var durabilityMarks: [DurabilityMark] = []
    /// Fires at the earliest deadline of `owner`.
    let alarm: Alarm<Instant>

    let commits = CommitWaiters()
    let outcomeWaiters: OutcomeWaiters
    let maintenance: QueueMaintenance
    let batches: SubmissionBatches
    var pacer = SubmissionPacer()
    let pacingAlarm: Alarm<Instant>
    let thieves: StealRequestServer
    let workers: WorkerLeaseServer
    let parents: ParentPoller
    let replication: ReplicationSender
    let placement: ReplicaPlacement
    let failovers: FailoverHistory
    let payloads = PayloadLoader()
    let capacity: CapacityMonitor
    let deadLetterMonitor: DeadLetterMonitor
    let rebalancer: Rebalancer
    let mover: LedgerMover
    let pinnedShards: PinnedShardMonitor
    let rollbackPeriod: RollbackPeriod
    let fullReplicas: FullReplicaReplacer
    let disk: DiskMonitor
    let linkProber: LinkProber
    let impairment: ImpairmentMonitor
    let lender: CreditLender
    let keyCredits: KeyCreditExchange
    let claims: ClaimSender
    let reservations: ReservationServer
    let schedules: ScheduleRunner
    let health: HealthMonitor
    let slices: SliceRunner

    /// Creates the queue in the paused state.
    ///
    /// - Parameter taskTypes: The task types that this node's slots can run.
    init(_ node: NodeContext, taskTypes: Set<String>, seed: UInt64) {
        self.node = node
        alarm = Alarm(on: node.scheduler)
        outcomeWaiters = OutcomeWaiters(on: node.scheduler)
        maintenance = QueueMaintenance(node)
        batches = SubmissionBatches(node)
        pacingAlarm = Alarm(on: node.scheduler)
        thieves = StealRequestServer(node, ownTypes: taskTypes)
        workers = WorkerLeaseServer(node, seed: seed ^ node.identity.generation.rawValue)
        parents = ParentPoller(node)
        replication = ReplicationSender(node)
        placement = ReplicaPlacement(node)
        failovers = FailoverHistory(node)
        capacity = CapacityMonitor(node)
        deadLetterMonitor = DeadLetterMonitor(node)
        rebalancer = Rebalancer(node)
        mover = LedgerMover(node)
        pinnedShards = PinnedShardMonitor(node)
        rollbackPeriod = RollbackPeriod(node)
        fullReplicas = FullReplicaReplacer(node)
        disk = DiskMonitor(node)
        linkProber = LinkProber(node)
        impairment = ImpairmentMonitor(node)
        lender = CreditLender(node)
        keyCredits = KeyCreditExchange(node)
        claims = ClaimSender(node)
        reservations = ReservationServer(node)
        schedules = ScheduleRunner(node)
        health = HealthMonitor(node)
        slices = SliceRunner(on: node.scheduler)
        var settings = TaskOwner.Settings(
            slots: node.configuration.slots, maxQueued: node.configuration.maxQueued,
            maxQueuedBytes: node.configuration.maxQueuedBytes, hasRegistry: node.registry.storesResults)
        settings.tasksPerSlice = node.configuration.tasksPerSlice
        settings.maxKeyBytes = node.configuration.maxKeyBytes ?? settings.maxKeyBytes
        settings.retention = node.configuration.retention
        settings.taskTypes = taskTypes
        settings.queues = node.configuration.servedQueues
        owner = TaskOwner(me: node.identity, settings: settings, seed: seed)
        owner.isPaused = true
        pausedAt = node.now
    }

    func start() {
        placement.start()
        maintenance.run(on: self)
    }

    func stop() {
        writePendingRecordsToJournal()
        isStopped = true
        alarm.cancel()
        workers.notifier.stop()
        lender.stop()
        keyCredits.stop()
        schedules.stop()
        maintenance.stop()
        commits.failAll()
        batches.failAll()
        payloads.endPendingLoads()
        pacingAlarm.cancel()
        pacer.admitAll()
        outcomeWaiters.cancelWaits()
    }

    // MARK: Views and readiness

    func install(_ view: View, after previousView: View?) {
        self.view = view
        placement.install(view)
        rebalancer.install(view)
        mover.install(view)
        failovers.recordHandovers(in: view, after: previousView)
        failovers.recordLostLedgers(in: view, after: previousView)
        installSettings(of: view)
        let me = StoreHolder(name: node.name, store: node.profile.store)
        let isListed = view.member(node.identity) != nil
        let homes = view.homeLedgers
        let roles =
            !isListed
            ? []
            : view.ledgers.filter { ledger in
                ledger.primary == me && !node.replicas.onLoop { $0.isReplicaUnreadable(ledger.id) }
                    && !mover.hasSteppedDown(from: ledger.id) && !impairment.isSuperseded(ledger.id, term: ledger.term)
            }.map { ledger in
                LedgerRole(
                    ledger: ledger.id, term: ledger.term, secondaries: ledger.secondaries,
                    isHome: homes[me] == ledger.id,
                    fencedUntil: node.permitManager.onLoop { $0.fencingDeadline(ofLedger: ledger.id) },
                    shards: view.shards(of: ledger.id),
                    // A ledger that is about to be a home again keeps its shards.
                    moves: placement.successors[ledger.id] == nil ? view.shardMoves(from: ledger.id) : [],
                    shardMoveDelay: view.awaitsFounder(of: ledger) ? node.configuration.shardMoveDelay : .zero,
                    hasBaseFeatureLevel: view.settings.featureLevel < Limits.featureLevel,
                    incomingShards: view.shards(movingTo: ledger.id),
                    // Other nodes keep unlisted replicas only while a ledger has too few. A cluster that has only ever
                    // had one ledger has only ever had one node.
                    mayLackEntries: !node.replicas.onLoop { $0.verification.isVerified(ledger.id) }
                        && ledger.term > .first
                        && ledger.replicas.count < Int(view.settings.copies) && view.nextLedger > LedgerID(2))
            }
        let newFailovers = owner.install(
            viewNumber: view.number, roles: roles, members: Set(view.members.map(\.id)),
            removedHolderDeadline: { [node] holder in
                node.permitManager.onLoop { $0.fencingDeadline(forLeaseHeldBy: holder) }
            },
            formerHolderDeadline: { [node] name in
                node.permitManager.onLoop { $0.fencingDeadline(forLeaseHeldByFormerMember: name) }
            },
            at: node.now, timestamp: node.timestamp,
            takeReplica: { id in node.replicas.onLoop { $0.takeReplicaForPromotion(of: id) } }, into: &effects
        )
        convertDeposedLedgersToReplicas()
        // Clients that wait for a task that has moved must retry at its new owner.
        outcomeWaiters.cancelWaits { owner.task($0) == nil }
        parents.removeWatchers(exceptOfLedgers: owner.ownedLedgers)
        for failover in newFailovers {
            guard let from = previousView?.ledger(failover.ledger)?.primary.name, from != node.name,
                previousView.map({ view.isPlannedMove(of: failover.ledger, after: $0) }) == false
            else { continue }
            let isGraceful = view.member(from)?.isDraining == true
            node.logger.log(
                level: isGraceful ? .info : .warning,
                isGraceful ? "took over tasks from a draining node" : "failover: took over tasks from another node",
                metadata: [
                    "ledger": "\(failover.ledger)", "term": "\(failover.term)", "from": "\(from)",
                    "open": "\(failover.recovered)",
                ])
            failovers.recordFailover(failover, from: from, in: view)
        }
        schedules.install(view, on: self)
        handleReadinessChange()
    }

    /// Reevaluates whether this node may start tasks, and schedules a turn. The node may start tasks only if it has a
    /// confirmed view, holds a permit from the voters, and is neither draining nor stalled.
    func handleReadinessChange() {
        pauseOrResumeTaskStarts()
        scheduleTurn()
    }

    func pauseOrResumeTaskStarts() {
        let wasPaused = owner.isPaused
        owner.isPaused =
            isDraining || disk.isStalled || !node.views.onLoop { $0.isConfirmed }
            || !node.permitManager.onLoop { $0.isValid }
        guard owner.isPaused != wasPaused else { return }
        // An outage begins before the pause, by up to a permit's lifetime or the time for which the process was frozen.
        let outage = wasPaused ? node.now - pausedAt : node.permitManager.onLoop { $0.timeSinceConfirmation }
        owner.extendWorkerLeases(by: outage, at: node.now)
        if !wasPaused { pausedAt = node.now }
    }

    /// Lets tasks start earlier after a failover. A new owner normally waits until the replaced node can no longer
    /// start tasks (the fencing delay). Called when that node is already known to have stopped starting tasks.
    func applyShortenedFencingDelays() {
        owner.shortenFencingDelays(
            to: { id in node.permitManager.onLoop { $0.fencingDeadline(ofLedger: id) } }, at: node.now)
        scheduleTurn()
    }

    /// Stops accepting work. Gossip announces the drain, and a new view then moves the ledgers to their secondaries.
    func drain() {
        let wasDraining = isDraining
        isDraining = true
        // Stop starting tasks before any peer learns of the drain. A node that takes over a ledger from a draining node
        // starts its tasks at once, without the usual failover wait.
        node.permitManager.onLoop { $0.stopTaskStartsForDrain() }
        node.slots.onLoop { $0.drain() }
        if !wasDraining { announceDrain(afterRequest: commits.lastRequest, by: node.now + Limits.drainCommitTimeout) }
        handleReadinessChange()
    }

    /// Announces the drain once the requests that were admitted before it are committed. After the handover, this node
    /// could only tell their clients that the outcome is unknown.
    private func announceDrain(afterRequest request: UInt64, by deadline: Instant) {
        guard !isStopped else { return }
        guard node.now >= deadline || !commits.hasWaiter(upToRequest: request) else {
            _ = node.scheduler.schedule(after: .milliseconds(5)) { [self] in
                announceDrain(afterRequest: request, by: deadline)
            }
            return
        }
        isDrainAnnounced = true
        maintenance.publishLoadToGossip(from: self)
    }

    /// Gives up ledgers before the installed view takes them away.
    func stepDown(from ledgers: [LedgerID]) {
        guard !ledgers.isEmpty else { return }
        for ledger in ledgers { owner.stepDown(asPrimaryOf: ledger, into: &effects) }
        convertDeposedLedgersToReplicas()
        outcomeWaiters.cancelWaits { owner.task($0) == nil }
        scheduleTurn()
    }

    func releaseLedgersAndRejoin(as identity: NodeID) {
        for ledger in owner.ownedLedgers { owner.stepDown(asPrimaryOf: ledger, into: &effects) }
        convertDeposedLedgersToReplicas()
        owner.rejoin(as: identity)
        placement.invalidateCachedCandidates()
        maintenance.invalidatePublishedLoad()
        outcomeWaiters.cancelWaits()
        handleReadinessChange()
    }

    func handleLinkDown(to id: NodeID) {
        thieves.removeRequest(of: id)
        owner.handleLinkDown(toReplica: id.name, at: node.now)
        scheduleTurn()
    }

    // MARK: Waiting

    /// Runs a helper's asynchronous work on this actor.
    func startTask(_ body: @escaping @Sendable (isolated OwnedQueue) async -> Void) {
        Task.detached(executorPreference: node.scheduler.taskExecutor) { await body(self) }
    }

    /// Calls `completion` with true once the request's entries are committed. Calls it with false if the entries can no
    /// longer commit on this node, or if `Limits.commitDeadline` passes. Call this method in the event loop turn that
    /// appended the entries, because commits are checked when that turn ends.
    func whenCommitted(requestNumber request: UInt64, _ completion: @escaping (Bool) -> Void) {
        // A stopped queue runs no more turns, so nothing would complete the request.
        guard !isStopped else { return completion(false) }
        commitDelayedEntries()
        commits.addWaiter(forRequest: request, deadline: node.now + Limits.commitDeadline, completion: completion)
    }

    // MARK: Messages from executors and replicas

    func handleAttemptReports(_ reports: [AttemptReport], from executor: NodeID) {
        // The node that ran a task resends its outcome if the outcome has not committed within a second. Acknowledge
        // such repeated reports, so that the sender knows that they arrived and keeps waiting for the commit.
        let uncommitted = reports.map(\.attempt).filter { owner.isOutcomeUncommitted($0) }
        if !uncommitted.isEmpty { node.rpc.notify(.outcomesReceived, uncommitted, to: executor) }
        for report in reports where !mover.isQuiescing(report.attempt.ledger) {
            owner.receive(report, from: executor, at: node.now, timestamp: node.timestamp, into: &effects)
        }
        scheduleTurn()
    }

    func handleAttemptsStarted(_ attempts: [AttemptID]) {
        owner.recordAttemptsStarted(attempts, at: node.now, timestamp: node.timestamp)
        if failovers.awaitsFirstStart {
            failovers.recordTaskStarts(in: attempts.lazy.map(\.ledger), at: node.timestamp)
        }
        scheduleTurn()
    }

    /// Merges entries from another node's replica into a ledger that this node owns and that may lack them. Replies
    /// with true only after the entries are committed, because the sender may hold the only other copy.
    func adoptEntriesFromReplica(_ request: OfferRequest, reply: @escaping @Sendable (Bool) -> Void) {
        guard owner.term(of: request.ledger) != nil else { return reply(false) }
        let number = commits.nextRequestNumber()
        owner.adoptDivergedEntries(
            request.tail, into: request.ledger, orphanOrigin: request.sourceLedger.map { ($0, node.timestamp) },
            requestID: number,
            at: node.now, effects: &effects)
        whenCommitted(requestNumber: number) { reply($0) }
        scheduleTurn()
    }

    func markOutcomesStoredInRegistry(_ outcomes: [(id: TaskID, token: FencingToken)]) {
        for outcome in outcomes { owner.markOutcomeStoredInRegistry(of: outcome.id, token: outcome.token) }
        // Now that Redis stores these outcomes, the ledger may evict the finished tasks. Make sure that a scheduling
        // pass or a maintenance run follows soon to perform the eviction.
        if hasMoreToDecide { scheduleTurn() } else { maintenance.shortenIntervalIfBusy(on: self) }
    }

    func rewriteOutcomesToRegistry() {
        owner.queueOutcomesForRegistryRewrite()
        scheduleTurn()
    }
}
