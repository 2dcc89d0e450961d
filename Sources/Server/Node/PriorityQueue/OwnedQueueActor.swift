import ApusEventLoop
import ApusMembership
import ApusPeers
import ApusPrimitives
import ApusSchedules
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire
import ApusWorkStealing
import DequeModule

/// The priority queue of the tasks that this node owns. Drives the `TaskOwner` state machine, and serves requests about
/// those tasks from clients and peers.
///
/// Events are applied as they arrive. Their consequences are processed at the end of the turn; see `OwnedQueue+Turns`.
actor OwnedQueue {
    nonisolated let node: NodeContext
    nonisolated var unownedExecutor: UnownedSerialExecutor { node.scheduler.serialExecutor }

    var owner: TaskOwner
    var view: View?
    var parking = StealRequestQueue()
    private(set) var isDraining = false
    private(set) var isStopped = false
    var isDecisionDue = false
    var isDispatchDue = false
    let alarm: Alarm<Instant>
    private var maintenanceTimer: (any ScheduledAction)?
    /// Whether the maintenance timer uses the longer interval because the node was idle when the timer was set.
    private var isMaintenanceSlow = false
    /// The kinds of health warnings that are currently logged as active. See `logHealthWarnings`.
    var loggedWarningKinds: Set<HealthWarning.Kind> = []  // Bound: one entry per kind.
    var nextWarningCheck: Instant?
    /// Warnings injected by the test that checks that every kind reaches operators. The simulator cannot trigger all
    /// kinds.
    var injectedWarnings: [HealthWarning] = []

    /// Large submissions that are being accepted in parts. See `acceptNextBatchPart`.
    var batches: Deque<SubmissionBatch> = []
    /// Searches that wait for their next step. See `runInSteps`.
    var searches: Deque<() -> Bool> = []
    let commits = CommitWaiters()
    let outcomeWaiters: OutcomeWaiters
    var failovers = FailoverHistory()
    /// Nodes whose tasks depend on tasks of this node. See `OwnedQueue+Parents`.
    var watchers = ParentWatchers()
    /// The successor that the view assigns to each ledger of a departed node.
    private(set) var successors: [LedgerID: StoreHolder] = [:]  // Bound: one entry per ledger of the view.
    /// Replicas that cannot decode this node's entries, with the latest reason.
    var replicaRejections = Table<NodeName, (ledger: LedgerID, reason: String)>(
        "refusing_replicas", limit: Limits.members, age: Limits.replicaRejectionRetention, whenFull: .dropOldest)
    /// The latest replication error of each replica, and the view in which each replica's replacement was requested.
    var replicaErrors: [NodeName: PeerError] = [:]  // Bound: one entry per member.
    var replacedReplicas: [NodeName: UInt64] = [:]  // Bound: one entry per member.
    let lender: CreditLender
    /// Nodes at which workers wait for tasks.
    var waitingWorkerNodes = WaitingWorkerNodes()
    /// The schedules whose home this node is.
    var timetable = Timetable()
    let scheduleAlarm: Alarm<Timestamp>
    /// Effects that events have produced and that the dispatch phase will perform.
    var effects: [OwnerEffect] = []

    /// The ledger positions for which a durability notification was last requested from the journal.
    var durabilityMarks: [DurabilityMark] = []

    /// The members that can hold replicas, cached for one view number and membership version.
    struct Candidates {
        var view: UInt64
        var version: UInt64
        var alive: [StoreHolder]
        var suspect: [StoreHolder]
    }
    private var candidates: Candidates?
    var publishedLoad: LoadDigest?
    let ownTypes: Set<String>
    private var stableClock = StableWallClock()
    /// The wall clock used for deleting data. It ignores recent forward jumps.
    var wallClock: Timestamp { stableClock.timestamp(node.timestamp, boottime: node.scheduler.boottime) }
    /// The time until which submissions wait for the first replicas of this node's ledger. Nil once the wait is over.
    var startupDeadline: Instant?
    /// Recently lost ledgers, with the time until which a replica of each may still appear.
    var recentLosses: [LedgerID: Instant] = [:]  // Bound: `Limits.lostLedgers`.
    /// Generates the random holder IDs of worker leases.
    var leaseSecrets: SeededGenerator

    /// Creates the queue in the paused state.
    ///
    /// - Parameter taskTypes: The task types that this node's slots can run.
    init(_ node: NodeContext, taskTypes: Set<String>, seed: UInt64) {
        self.node = node
        alarm = Alarm(on: node.scheduler)
        scheduleAlarm = Alarm(on: node.scheduler)
        outcomeWaiters = OutcomeWaiters(on: node.scheduler)
        lender = CreditLender(node)
        var settings = TaskOwner.Settings(
            slots: node.configuration.slots, maxQueued: node.configuration.maxQueued,
            maxQueuedBytes: node.configuration.maxQueuedBytes, hasRegistry: node.registry.storesResults)
        settings.tasksPerStep = node.configuration.tasksPerStep
        settings.maxKeyBytes = node.configuration.maxKeyBytes ?? settings.maxKeyBytes
        settings.retention = node.configuration.retention
        settings.taskTypes = taskTypes
        settings.queues = node.configuration.servedQueues
        ownTypes = taskTypes
        owner = TaskOwner(me: node.identity, settings: settings, seed: seed)
        leaseSecrets = SeededGenerator(seed: seed ^ node.identity.generation.rawValue)
        owner.isPaused = true
    }

    func start() {
        startupDeadline = node.now + Limits.startupReplicationWindow
        runMaintenance()
    }

    func stop() {
        writeToJournal()
        isStopped = true
        alarm.cancel()
        lender.stop()
        scheduleAlarm.cancel()
        maintenanceTimer?.cancel()
        commits.failAll()
        for batch in batches { batch.done(.failure(.unconfirmed(batch.accepted + batch.ids))) }
        batches = []
        outcomeWaiters.cancelWaits()
    }

    // MARK: Maintenance

    /// Runs periodic work: maintains replicas, verifies doubtful leases, expires requests and data, and publishes the
    /// load.
    private func runMaintenance() {
        guard !isStopped else { return }
        if let view {
            let isLinked: (NodeName) -> Bool = { self.node.links.isLinked($0) }
            let replicas = replicaCandidates(in: view)
            owner.performMaintenance(
                candidates: replicas.alive, suspects: replicas.suspect, successors: successors,
                // A draining node hands over to a backup replica, so it needs one even with a replica count of 1.
                copies: max(Int(view.settings.copies), isDraining ? 2 : 1), at: node.now, isLinked: isLinked,
                roundTripAllowance: { self.node.links.roundTripTimes.allowance(to: $0) }, into: &effects)
            demoteDeposedLedgers()
            reportClosedLedgers(view)
            for (holder, attempts) in owner.unverifiedLeasesByHolder() { verifyLeases(attempts, of: holder) }
        }
        logHealthWarnings()
        commits.failExpired(at: node.now)
        endStartupIfReplicated()
        let wallClock = wallClock
        owner.evictExcessDeadLetters(wallClock: wallClock)
        owner.sampleDrainRate(at: node.now)
        owner.evictExpiredOutcomes(wallClock: wallClock)
        let canReachAllOwners =
            isAuthoritative
            && view?.ledgers.allSatisfy { $0.primary.name == node.name || node.links.isLinked($0.primary.name) } == true
        owner.expireAbandonedSignals(areAllOwnersReachable: canReachAllOwners, at: node.now, timestamp: node.timestamp)
        publishLoad()
        scheduleTurn()
        scheduleMaintenance()
    }

    /// Switches to the short maintenance interval if the node is no longer idle.
    func speedUpMaintenance() { if isMaintenanceSlow, !isIdle { scheduleMaintenance() } }

    private func scheduleMaintenance() {
        maintenanceTimer?.cancel()
        isMaintenanceSlow = isIdle
        maintenanceTimer = node.scheduler.schedule(
            after: isMaintenanceSlow ? Limits.idleMaintenanceInterval : Limits.maintenanceInterval
        ) { [self] in
            onLoop { $0.runMaintenance() }
        }
    }

    /// Whether no work is in progress on this node. Any event that changes this triggers a turn.
    private var isIdle: Bool {
        commits.isEmpty && effects.isEmpty && !isDraining && owner.isIdle { node.links.isLinked($0) }
            && !node.components.slots.onLoop { $0.isBusy }
            && !owner.hasExpiredOutcomes(by: node.timestamp + Limits.idleMaintenanceInterval)
    }

    /// Returns the live and the suspect members that can hold a replica, each ordered by fewest replicas held.
    func replicaCandidates(in view: View) -> Candidates {
        let (members, version) = node.components.membership.onLoop { ($0.members, $0.version) }
        if let candidates, candidates.view == view.number, candidates.version == version { return candidates }
        var copies: [NodeName: Int] = [:]
        for ledger in view.ledgers { for replica in ledger.replicas { copies[replica.name, default: 0] += 1 } }
        func holders(_ state: MemberState) -> [StoreHolder] {
            view.members.filter { member in
                members.contains { $0.id == member.id && $0.state == state && !$0.load.isDraining }
            }.map(\.replica).sorted { (copies[$0.name, default: 0], $0.name) < (copies[$1.name, default: 0], $1.name) }
        }
        let found = Candidates(
            view: view.number, version: version, alive: holders(.alive), suspect: holders(.suspect))
        candidates = found
        return found
    }

    // MARK: Views and readiness

    func install(_ view: View, after previous: View?) {
        self.view = view
        successors = Dictionary(uniqueKeysWithValues: view.successions.map { ($0.ledger, $0.successor) })
        countLostLedgers(view, after: previous)
        recordRecentLosses(view, after: previous)
        owner.mayRetryWorkflows = view.settings.featureLevel >= Limits.waitsFeatureLevel
        installSettings(of: view)
        let me = StoreHolder(name: node.name, store: node.profile.store)
        let isListed = view.member(node.identity) != nil
        let remembered = view.ledgers.filter { $0.primary != $0.founder }.map(\.id).sorted()
            .suffix(Self.rememberedLedgers)
        let roles =
            !isListed
            ? []
            : view.ledgers.filter { ledger in
                ledger.primary == me && !node.replicas.isClosed(ledger.id)
            }.map {
                LedgerRole(
                    ledger: $0.id, term: $0.term, backups: $0.backups, isHome: $0.founder == me,
                    retainsOutcomes: remembered.contains($0.id), fencedUntil: fencedUntil($0.id),
                    shards: view.shards(of: $0.id), moves: view.moves(from: $0.id))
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
        if let gone = watchers.retain(only: owner.ownedLedgers) { node.platform.discard(DeferredRelease(gone)) }
        for failover in newFailovers {
            guard let from = previous?.ledger(failover.ledger)?.primary.name, from != node.name else { continue }
            node.logger.warning(
                "failover: took over tasks from another node",
                metadata: [
                    "ledger": "\(failover.ledger)", "term": "\(failover.term)", "from": "\(from)",
                    "open": "\(failover.recovered)",
                ])
            recordFailover(failover, from: from)
        }
        installSchedules(of: view)
        handleReadinessChange()
    }

    private static var rememberedLedgers: Int {
        return Limits.rememberedLedgers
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

    private func fencedUntil(_ ledger: LedgerID) -> Instant? {
        node.fence.fencedUntil(ledger)
    }

    /// Shortens the fencing delays after a deposed node is known to start no more tasks.
    func handleFencingDelayChange() {
        owner.shortenFencingDelays({ fencedUntil($0) }, at: node.now)
        scheduleTurn()
    }

    /// Stops accepting work. Gossip announces the drain, and a new view then moves the ledgers to their backup
    /// replicas.
    func drain() {
        isDraining = true
        // Stop starting tasks before any peer learns of the drain, because the new primary skips the fencing delay.
        node.fence.drain()
        node.components.slots.onLoop { $0.drain() }
        publishLoad()
        handleReadinessChange()
    }

    func handleRejoin(as identity: NodeID) {
        for ledger in owner.ownedLedgers { owner.stepDown(ledger, into: &effects) }
        demoteDeposedLedgers()
        owner.rejoin(as: identity)
        candidates = nil
        publishedLoad = nil
        outcomeWaiters.cancelWaits()
        handleReadinessChange()
    }

    func term(of ledger: LedgerID) -> Term? { owner.term(of: ledger) }

    func handleLinkDown(_ id: NodeID) {
        parking.remove(id)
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

    func wait(for id: TaskID, atMost limit: Duration, _ done: @escaping OutcomeWaiters.Completion) {
        outcomeWaiters.wait(for: id, atMost: limit, done) { [self] in
            onLoop { queue in queue.owner.task(id).flatMap { queue.owner.isVisible($0) ? $0 : nil } }
        }
    }

    // MARK: Messages from executors and thieves

    func handleStealRequest(_ request: StealRequest, from thief: NodeID) {
        parking.park(thief, wanted: request.wanted, minimumPriority: request.minimumPriority.rawValue, at: node.now)
        scheduleTurn()
    }

    func handleAttemptReports(_ reports: [AttemptReport], from executor: NodeID) {
        // A repeated report means that its outcome has not committed within a second. Acknowledge it so that the
        // executor keeps waiting.
        let noted = reports.map(\.attempt).filter { owner.isOutcomeUncommitted($0) }
        if !noted.isEmpty { node.rpc.notify(.outcomesReceived, noted, to: executor) }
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
    func handleOffer(_ request: OfferRequest, _ reply: @escaping @Sendable (Bool) -> Void) {
        guard owner.term(of: request.ledger) != nil else { return reply(false) }
        let number = commits.nextRequestNumber()
        owner.adopt(
            request.tail, into: request.ledger, from: request.sourceLedger.map { ($0, node.timestamp) },
            request: number,
            at: node.now, effects: &effects)
        whenCommitted(number) { reply($0) }
        scheduleTurn()
    }

    func handleOutcomesStored(_ outcomes: [(id: TaskID, token: FencingToken)]) {
        for outcome in outcomes { owner.handleOutcomeStored(outcome.id, under: outcome.token) }
        // Evicting these outcomes creates entries, which are written in the next turn or maintenance run.
        if hasMoreToDecide { scheduleTurn() } else { speedUpMaintenance() }
    }

    func rewriteOutcomes() {
        owner.rewriteOutcomes()
        scheduleTurn()
    }
}

extension Limits {
    /// The interval at which replicas, doubtful leases and the published load are maintained.
    static let maintenanceInterval = Duration.milliseconds(100)
    /// The maintenance interval while the node is idle.
    static let idleMaintenanceInterval = Duration.milliseconds(500)
}
