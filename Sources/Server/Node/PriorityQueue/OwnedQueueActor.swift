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

/// The tasks that this node owns: carries out what the owner's machine wants, and answers clients and peers about them.
///
/// Events are handled as they come; what follows from them is in `OwnedQueue+Turns`.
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
    /// Nothing was under way when the upkeep was last set, so that it comes later.
    private var isMaintenanceSlow = false
    /// See `logConcerns`.
    var loggedWarningKinds: Set<HealthWarning.Kind> = []  // Bound: kinds.
    var nextWarningCheck: Instant?
    /// For the test that follows each kind to where people look: the simulator cannot bring all of them about.
    var injectedWarnings: [HealthWarning] = []

    /// See `acceptMore`.
    var batches: Deque<SubmissionBatch> = []
    /// Those that wait for their next step. See `inSteps`.
    var searches: Deque<() -> Bool> = []
    let commits = CommitWaiters()
    let outcomeWaiters: OutcomeWaiters
    var failovers = FailoverHistory()
    /// Nodes whose tasks wait for tasks of this one. See `OwnedQueue+Parents`.
    var watchers = ParentWatchers()
    /// Who is to go on with which ledger of one who has gone, as the view says.
    private(set) var successors: [LedgerID: StoreHolder] = [:]  // Bound: ledgers of the view.
    /// Replicas that cannot read what is written here, and what they said last.
    var replicaRejections = Table<NodeName, (ledger: LedgerID, reason: String)>(
        "refusing_replicas", limit: Limits.members, age: Limits.replicaRejectionRetention, whenFull: .dropOldest)
    /// Why replicas did not take what they were sent last; and those that a view is to replace, by the view of which that was asked.
    var replicaErrors: [NodeName: PeerError] = [:]  // Bound: members.
    var replacedReplicas: [NodeName: UInt64] = [:]  // Bound: members of the view.
    let lender: CreditLender
    /// Nodes at which workers wait for tasks.
    var waitingWorkerNodes = WaitingWorkerNodes()
    /// The schedules whose home this node is.
    var timetable = Timetable()
    let scheduleAlarm: Alarm<Timestamp>
    /// Effects that were caused by an event and wait for the turn.
    var effects: [OwnerEffect] = []

    /// How far the ledgers had come when the journal was last asked to say that it holds them.
    var durabilityMarks: [DurabilityMark] = []

    /// Who may hold copies, as of a view and a state of the membership.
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
    /// The wall clock, ignoring jumps that have not lasted: the time by which data is deleted.
    var wallClock: Timestamp { stableClock.timestamp(node.timestamp, boottime: node.scheduler.boottime) }
    /// Until then, submissions wait for the first replicas of this node's ledger. Nil once it has had them.
    var startupDeadline: Instant?
    /// Ledgers that a view has just given up, and until when a copy of each is expected to turn up.
    var recentLosses: [LedgerID: Instant] = [:]  // Bound: `Limits.lostLedgers`.
    /// For leases of workers.
    var leaseSecrets: SeededGenerator

    /// - Parameter taskTypes: what this node can run.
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

    // MARK: Upkeep

    /// What is done whether or not anything happens.
    private func runMaintenance() {
        guard !isStopped else { return }
        if let view {
            let isLinked: (NodeName) -> Bool = { self.node.isLinked($0) }
            let replicas = replicaCandidates(in: view)
            owner.performMaintenance(
                candidates: replicas.alive, suspects: replicas.suspect, successors: successors,
                // Who leaves hands over to a backup, so it needs one in any case.
                copies: max(Int(view.settings.copies), isDraining ? 2 : 1), at: node.now, isLinked: isLinked,
                roundTripAllowance: { self.node.roundTripTimes.allowance(to: $0) }, into: &effects)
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
            && view?.ledgers.allSatisfy { $0.primary.name == node.name || node.isLinked($0.primary.name) } == true
        owner.expireAbandonedSignals(areAllOwnersReachable: canReachAllOwners, at: node.now, timestamp: node.timestamp)
        publishLoad()
        scheduleTurn()
        scheduleMaintenance()
    }

    /// Something may be under way now.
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

    /// Nothing is under way on this node: whatever changes that causes a turn.
    private var isIdle: Bool {
        commits.isEmpty && effects.isEmpty && !isDraining && owner.isIdle { node.isLinked($0) }
            && !node.components.slots.onLoop { $0.isBusy }
            && !owner.hasExpiredOutcomes(by: node.timestamp + Limits.idleMaintenanceInterval)
    }

    /// Members that may hold a copy, those with the fewest first; and those of whom that is not sure now.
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

    // MARK: Standing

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
        // A client that waits for a task of another node now has to ask there.
        outcomeWaiters.cancelWaits { owner.task($0) == nil }
        if let gone = watchers.retain(only: owner.ownedLedgers) { node.discard(DeferredRelease(gone)) }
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

    /// Whether this node may start tasks: a current view lists it, a majority of the voters lets it, and it is not draining.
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

    /// Somebody who was waited for starts nothing any more.
    func handleFencingDelayChange() {
        owner.shortenFencingDelays({ fencedUntil($0) }, at: node.now)
        scheduleTurn()
    }

    /// Takes no more work. Its ledgers go to their backups by a view, since gossip says that it drains.
    func drain() {
        isDraining = true
        // Nothing begins here any more before anybody hears of it: who takes over does not wait then.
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

    /// `done` is called once what was appended under this number is committed (true), cannot be any more here, or still is not
    /// after `Limits.commitDeadline`. In the turn in which it was appended: commits are looked at when that ends.
    func whenCommitted(_ request: UInt64, _ done: @escaping (Bool) -> Void) {
        commits.wait(for: request, until: node.now + Limits.commitDeadline, done)
    }

    func wait(for id: TaskID, atMost limit: Duration, _ done: @escaping OutcomeWaiters.Completion) {
        outcomeWaiters.wait(for: id, atMost: limit, done) { [self] in
            onLoop { queue in queue.owner.task(id).flatMap { queue.owner.isVisible($0) ? $0 : nil } }
        }
    }

    // MARK: News from executors and thieves

    func handleStealRequest(_ request: StealRequest, from thief: NodeID) {
        parking.park(thief, wanted: request.wanted, minimumPriority: request.minimumPriority.rawValue, at: node.now)
        scheduleTurn()
    }

    func handleAttemptReports(_ reports: [AttemptReport], from executor: NodeID) {
        // What comes again could not be committed in a second.
        let noted = reports.map(\.attempt).filter { owner.isOutcomeUncommitted($0) }
        if !noted.isEmpty { node.notify(.outcomesReceived, noted, to: executor) }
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

    /// `reply` is called with true once what was adopted is committed: the copy that offers it may be the last one.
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
        // What a ledger forgets by that is written with the next entries, or by the upkeep.
        if hasMoreToDecide { scheduleTurn() } else { speedUpMaintenance() }
    }

    func rewriteOutcomes() {
        owner.rewriteOutcomes()
        scheduleTurn()
    }
}

extension Limits {
    /// How often replicas, doubtful leases and the own load are looked after.
    static let maintenanceInterval = Duration.milliseconds(100)
    /// The same while nothing is under way.
    static let idleMaintenanceInterval = Duration.milliseconds(500)
}
