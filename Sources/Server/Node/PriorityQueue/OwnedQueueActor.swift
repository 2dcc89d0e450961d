import ApusEventLoop
import ApusMembership
import ApusPeers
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
actor OwnedQueue {
    nonisolated let node: NodeContext
    nonisolated var unownedExecutor: UnownedSerialExecutor { node.scheduler.serialExecutor }

    var owner: TaskOwner
    private(set) var view: View?
    private(set) var isDraining = false
    private(set) var isStopped = false

    var isDecisionDue = false
    var isDispatchDue = false
    /// Effects that events have produced and that the dispatch phase will perform.
    var effects: [OwnerEffect] = []
    /// The ledger positions for which a durability notification was last requested from the journal.
    var durabilityMarks: [DurabilityMark] = []
    /// Fires at the earliest deadline of `owner`.
    let alarm: Alarm<Instant>

    let commits = CommitWaiters()
    let outcomeWaiters: OutcomeWaiters
    let maintenance: QueueMaintenance
    let batches: SubmissionBatches
    let thieves: StealRequestServer
    let workers: WorkerLeaseServer
    let parents: ParentTracker
    let replication: ReplicationSender
    let placement: ReplicaPlacement
    let failovers: FailoverHistory

    /// Creates the queue in the paused state.
    ///
    /// - Parameter taskTypes: The task types that this node's slots can run.
    init(_ node: NodeContext, taskTypes: Set<String>, seed: UInt64) {
        self.node = node
        alarm = Alarm(on: node.scheduler)
        outcomeWaiters = OutcomeWaiters(on: node.scheduler)
        maintenance = QueueMaintenance(node)
        batches = SubmissionBatches(node)
        thieves = StealRequestServer(node, ownTypes: taskTypes)
        workers = WorkerLeaseServer(node, seed: seed ^ node.identity.generation.rawValue)
        parents = ParentTracker(node)
        replication = ReplicationSender(node)
        placement = ReplicaPlacement(node)
        failovers = FailoverHistory(node)
        var settings = TaskOwner.Settings(
            slots: node.configuration.slots, maxQueued: node.configuration.maxQueued,
            maxQueuedBytes: node.configuration.maxQueuedBytes, hasRegistry: node.registry.storesResults)
        settings.tasksPerStep = node.configuration.tasksPerStep
        settings.maxKeyBytes = node.configuration.maxKeyBytes ?? settings.maxKeyBytes
        settings.retention = node.configuration.retention
        settings.taskTypes = taskTypes
        settings.queues = node.configuration.servedQueues
        owner = TaskOwner(me: node.identity, settings: settings, seed: seed)
        owner.isPaused = true
    }

    func start() {
        placement.start()
        maintenance.run(on: self)
    }

    func stop() {
        writeToJournal()
        isStopped = true
        alarm.cancel()
        node.lender.stop()
        node.schedules.stop()
        maintenance.stop()
        commits.failAll()
        batches.failAll()
        outcomeWaiters.cancelWaits()
    }

    // MARK: Views and readiness

    func install(_ view: View, after previous: View?) {
        self.view = view
        placement.install(view)
        failovers.recordLostLedgers(in: view, after: previous)
        owner.mayRetryWorkflows = view.settings.featureLevel >= Limits.waitsFeatureLevel
        installSettings(of: view)
        let me = StoreHolder(name: node.name, store: node.profile.store)
        let isListed = view.member(node.identity) != nil
        let remembered = view.ledgers.filter { $0.primary != $0.founder }.map(\.id).sorted()
            .suffix(Limits.rememberedLedgers)
        let roles =
            !isListed
            ? []
            : view.ledgers.filter { ledger in
                ledger.primary == me && !node.replicas.isReplicaUnreadable(ledger.id)
            }.map {
                LedgerRole(
                    ledger: $0.id, term: $0.term, backups: $0.backups, isHome: $0.founder == me,
                    retainsOutcomes: remembered.contains($0.id), fencedUntil: node.fence.fencedUntil($0.id),
                    shards: view.shards(of: $0.id), moves: view.shardMoves(from: $0.id))
            }
        let newFailovers = owner.install(
            viewNumber: view.number, roles: roles, members: Set(view.members.map(\.id)),
            removedHolderDeadline: { [node] holder in node.fence.fencedUntil(leaseOf: holder) },
            formerHolderDeadline: { [node] name in node.fence.fencedUntil(leaseOfFormer: name) },
            at: node.now, timestamp: node.timestamp,
            copies: { id in node.replicas.takeCopy(of: id) }, into: &effects
        )
        demoteDeposedLedgers()
        // Clients that wait for a task that has moved must retry at its new owner.
        outcomeWaiters.cancelWaits { owner.task($0) == nil }
        parents.retainWatchers(of: owner.ownedLedgers)
        for failover in newFailovers {
            guard let from = previous?.ledger(failover.ledger)?.primary.name, from != node.name else { continue }
            node.logger.warning(
                "failover: took over tasks from another node",
                metadata: [
                    "ledger": "\(failover.ledger)", "term": "\(failover.term)", "from": "\(from)",
                    "open": "\(failover.recovered)",
                ])
            failovers.recordFailover(failover, from: from, in: view)
        }
        node.schedules.install(view, on: self)
        handleReadinessChange()
    }

    /// Reevaluates whether this node may start tasks, and schedules a turn. Starting requires a confirmed view, a
    /// permit, and that the node is not draining.
    func handleReadinessChange() {
        updateReadiness()
        scheduleTurn()
    }

    func updateReadiness() {
        let wasPaused = owner.isPaused
        defer { if wasPaused, !owner.isPaused { owner.renewAllWorkerLeases(at: node.now) } }
        owner.isPaused =
            isDraining || !node.views.isConfirmed
            || !node.fence.isValid
    }

    /// Shortens the fencing delays after a deposed node is known to start no more tasks.
    func handleFencingDelayChange() {
        owner.shortenFencingDelays({ node.fence.fencedUntil($0) }, at: node.now)
        scheduleTurn()
    }

    /// Stops accepting work. Gossip announces the drain, and a new view then moves the ledgers to their backup
    /// replicas.
    func drain() {
        isDraining = true
        // Stop starting tasks before any peer learns of the drain, because the new primary skips the fencing delay.
        node.fence.stopTaskStartsForDrain()
        node.components.slots.onLoop { $0.drain() }
        maintenance.publishLoad(on: self)
        handleReadinessChange()
    }

    func handleRejoin(as identity: NodeID) {
        for ledger in owner.ownedLedgers { owner.stepDown(ledger, into: &effects) }
        demoteDeposedLedgers()
        owner.rejoin(as: identity)
        placement.invalidateCandidates()
        maintenance.invalidatePublishedLoad()
        outcomeWaiters.cancelWaits()
        handleReadinessChange()
    }

    func handleLinkDown(_ id: NodeID) {
        thieves.removeRequest(of: id)
        owner.handleLinkDown(id.name, at: node.now)
        scheduleTurn()
    }

    // MARK: Waiting

    /// Calls `done` with true once the request's entries are committed, or with false if they can no longer commit here
    /// or `Limits.commitDeadline` passes. Must be called in the turn that appended the entries, because commits are
    /// checked when that turn ends.
    func whenCommitted(_ request: UInt64, _ done: @escaping (Bool) -> Void) {
        commits.wait(for: request, until: node.now + Limits.commitDeadline, done)
    }

    func waitForOutcome(of id: TaskID, atMost limit: Duration, _ done: @escaping OutcomeWaiters.Completion) {
        outcomeWaiters.wait(for: id, atMost: limit, done) { [self] in
            onLoop { queue in queue.owner.task(id).flatMap { queue.owner.isVisible($0) ? $0 : nil } }
        }
    }

    // MARK: Messages from executors and replicas

    func handleAttemptReports(_ reports: [AttemptReport], from executor: NodeID) {
        // A repeated report means that its outcome has not committed within a second. Acknowledge it so that the
        // executor keeps waiting.
        let uncommitted = reports.map(\.attempt).filter { owner.isOutcomeUncommitted($0) }
        if !uncommitted.isEmpty { node.rpc.notify(.outcomesReceived, uncommitted, to: executor) }
        for report in reports {
            owner.receive(report, from: executor, at: node.now, timestamp: node.timestamp, into: &effects)
        }
        scheduleTurn()
    }

    func handleAttemptsStarted(_ attempts: [AttemptID]) {
        owner.handleAttemptsStarted(attempts, at: node.now, timestamp: node.timestamp)
        if failovers.awaitsFirstStart {
            failovers.recordTaskStarts(in: attempts.lazy.map(\.ledger), at: node.timestamp)
        }
        scheduleTurn()
    }

    /// Adopts the entries that another replica offers. Replies with true only after the commit, because that replica
    /// may be the last copy.
    func handleAdoptionOffer(_ request: OfferRequest, _ reply: @escaping @Sendable (Bool) -> Void) {
        guard owner.term(of: request.ledger) != nil else { return reply(false) }
        let number = commits.nextRequestNumber()
        owner.adoptDivergedEntries(
            request.tail, into: request.ledger, from: request.sourceLedger.map { ($0, node.timestamp) },
            request: number,
            at: node.now, effects: &effects)
        whenCommitted(number) { reply($0) }
        scheduleTurn()
    }

    func handleOutcomesStored(_ outcomes: [(id: TaskID, token: FencingToken)]) {
        for outcome in outcomes { owner.handleOutcomeStored(outcome.id, under: outcome.token) }
        // Evicting these outcomes creates entries, which are written in the next turn or maintenance run.
        if hasMoreToDecide { scheduleTurn() } else { maintenance.shortenIntervalIfBusy(on: self) }
    }

    func rewriteOutcomes() {
        owner.rewriteOutcomes()
        scheduleTurn()
    }
}
