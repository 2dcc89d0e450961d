import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWorkStealing

/// The execution slots of this node. The pool assigns tasks to slots, steals work from busier nodes, and resends each
/// outcome until the task's owner confirms that the outcome is committed. `AttemptRunner` runs the handlers.
actor SlotPool: NodeActor {
    nonisolated let node: NodeContext

    private var holder: LeaseHolder
    private var thief: Thief
    private(set) var view: View?
    private var isImpaired = false
    /// The number of the cluster view in which this node last returned all of its unstarted tasks to their owners.
    /// Stolen tasks that were granted in an earlier view are declined when they arrive.
    private var lastReleaseView: UInt64 = 0
    /// The names of the paused queues, whose tasks must not start.
    private(set) var pausedQueues: Set<String> = []  // Bound: at most one entry per configured queue.
    private var isDraining = false
    private var isStopped = false
    private var maintenanceTimer: (any ScheduledAction)?

    private var reportSchedule: OutcomeReportSchedule
    /// The stolen attempts that have started on this node and have not yet been reported to their owners.
    private var newlyStarted: [AttemptID] = []
    /// The number of attempts that have succeeded here.
    private(set) var completedCount: UInt64 = 0
    /// The number of stolen tasks started here. A task that is returned unstarted does not count.
    private(set) var stolenCount: UInt64 = 0
    /// The number of stolen tasks started here, by owner. Former members are removed.
    private(set) var tasksRunByOwner: [NodeName: UInt64] = [:]  // Bound: at most one entry per member.
    /// The assignments that waited for a slot at the last maintenance, while no slot was expected to be free soon.
    private var stalledAssignments: Set<AttemptID> = []  // Bound: at most one entry per waiting assignment.

    init(_ node: NodeContext, seed: UInt64) {
        self.node = node
        var holder = LeaseHolder(slots: node.configuration.slots)
        var effects: [LeaseEffect] = []
        holder.setFenced(true, timestamp: Timestamp(milliseconds: 0), into: &effects)
        self.holder = holder
        thief = Thief(seed: seed)
        reportSchedule = OutcomeReportSchedule(node: node)
    }

    var freeSlots: Int { isDraining ? 0 : holder.freeSlots }
    var running: [LeaseHolder.RunningAttempt] { holder.running.compactMap { $0 } }
    var isIdle: Bool { holder.isIdle }
    /// Whether any attempt is running or waiting for a slot.
    var isBusy: Bool { holder.runningCount > 0 || holder.heldCount > 0 }

    func start() { runMaintenance() }

    func stop() {
        isStopped = true
        maintenanceTimer?.cancel()
    }

    private func runMaintenance() {
        guard !isStopped else { return }
        if let view { node.attempts.onLoop { $0.sendProgress(toOwnersIn: view) } }
        releaseStalledAssignments()
        if let view { reportSchedule.lossyLinks.sendReports(of: holder, view: view) }
        reportAttemptsAndStealWork()
        maintenanceTimer = node.scheduler.schedule(after: Limits.reportInterval / 2) { [self] in
            runMaintenance()
        }
    }

    /// Returns the tasks that wait behind tasks of unknown duration, so that other nodes can run them. A steal request
    /// stays valid for a while, so its grant can arrive after such tasks have filled the slots.
    private func releaseStalledAssignments() {
        let stalledBefore = stalledAssignments
        var stalled: Set<AttemptID> = []
        defer { stalledAssignments = stalled }
        guard holder.heldCount > 0, holder.runningCount == holder.slots,
            node.attempts.onLoop({ $0.slotsFreeingSoon }) == 0
        else { return }
        var effects: [LeaseEffect] = []
        holder.releaseHeldAssignments(into: &effects) { assignment in
            stalled.insert(assignment.attempt)
            return stalledBefore.contains(assignment.attempt)
        }
        perform(effects)
    }

    /// Stops starting tasks and releases all unstarted leases.
    func drain() {
        isDraining = true
        releaseUnstartedLeases()
    }

    /// Returns all unstarted leases to their owners.
    func releaseUnstartedLeases() {
        var effects: [LeaseEffect] = []
        holder.releaseHeldAssignments(into: &effects)
        perform(effects)
        reportAttemptsAndStealWork()
    }

    /// Lets other nodes run the tasks whose handlers may be waiting for this node's stalled disk. At-most-once tasks
    /// cannot run again, so they continue.
    func interruptRepeatableAttempts(accordingTo decided: View) {
        var effects: [LeaseEffect] = []
        for assignment in running.map(\.assignment)
        where assignment.spec.delivery != .atMostOnce && decided.ledger(assignment.ledger)?.primary.name != node.name {
            holder.abandonAttempt(assignment.attempt, reporting: .stopped, into: &effects)
            node.attempts.onLoop { $0.cancelHandler(of: assignment.attempt) }
        }
        perform(effects)
    }

    /// Handles a change of this node's permit, the time-limited permission from the voters to start tasks. While the
    /// permit is valid, the pool starts tasks. When the permit expires, the pool stops starting tasks and releases its
    /// unstarted leases, so that those tasks can run elsewhere.
    func handlePermitChange(isValid: Bool) {
        var effects: [LeaseEffect] = []
        holder.setFenced(!isValid, timestamp: node.timestamp, into: &effects)
        perform(effects)
        if isValid { reportAttemptsAndStealWork() } else { releaseUnstartedLeases() }
    }

    func install(_ view: View) {
        releaseStaleLeases(previousView: self.view, newView: view)
        self.view = view
        isImpaired = view.member(node.identity)?.isImpaired == true
        let members = Set(view.members.map(\.id.name))
        node.meters.onLoop.tasks.nodes = members
        tasksRunByOwner = tasksRunByOwner.filter { members.contains($0.key) }
        pausedQueues = Set(view.settings.queues.lazy.filter(\.isPaused).map(\.name))
        if !pausedQueues.isEmpty {
            var effects: [LeaseEffect] = []
            holder.releaseHeldAssignments(into: &effects) { pausedQueues.contains($0.spec.queue) }
            perform(effects)
        }
        // Owners may have changed, so reports sent to the old owners may be lost.
        reportSchedule.resendAtOnce()
        reportAttemptsAndStealWork()
    }

    /// Releases the leases of unstarted tasks that a change of the cluster view may have invalidated. There are two
    /// cases.
    ///
    /// If this node missed a view, it releases all unstarted leases. The missed view may have removed this node from
    /// the cluster. The owners would then have reassigned all of this node's leases, including those that are still in
    /// transit to this node.
    ///
    /// If this node is no longer the primary of a ledger, it releases the leases that it granted to itself from that
    /// ledger. The new primary may not know of those leases, and may start the same tasks.
    private func releaseStaleLeases(previousView: View?, newView: View) {
        var effects: [LeaseEffect] = []
        if newView.number > (previousView?.number ?? 0) &+ 1 {
            lastReleaseView = newView.number
            holder.releaseHeldAssignments(into: &effects)
        } else if let previousView {
            let me = StoreHolder(name: node.name, store: node.profile.store)
            holder.releaseHeldAssignments(into: &effects) { assignment in
                guard let ledger = previousView.ledger(assignment.ledger), ledger.primary == me else { return false }
                return ledger.term == assignment.token.term && newView.ledger(ledger.id)?.primary != me
            }
        }
        perform(effects)
    }

    func refreshStealVictims() {
        let linked = node.links.peers.values.filter { node.links.isLinked($0) }.indexSorted()
        thief.setVictims(linked)
        reportAttemptsAndStealWork()
    }

    func recordLoad(_ load: LoadDigest, of id: NodeID) {
        thief.updateLoad(load, of: id)
        if load.ready > 0 { reportAttemptsAndStealWork() }
    }

    // MARK: Assignments

    /// Accepts assignments from this node's own ledgers.
    func acceptAssignments(_ assignments: [Assignment]) {
        var effects: [LeaseEffect] = []
        acceptAssignments(assignments, into: &effects)
        perform(effects)
    }

    /// Accepts the assigned tasks, except those whose queue is paused, which are declined. A task of a paused queue can
    /// still arrive if its owner granted it before learning of the pause, or if the grant was waiting for a commit.
    private func acceptAssignments(_ assignments: [Assignment], into effects: inout [LeaseEffect]) {
        guard !pausedQueues.isEmpty else {
            return holder.receive(assignments, timestamp: node.timestamp, into: &effects)
        }
        holder.decline(assignments.filter { pausedQueues.contains($0.spec.queue) }, into: &effects)
        let remaining = assignments.filter { !pausedQueues.contains($0.spec.queue) }
        holder.receive(remaining, timestamp: node.timestamp, into: &effects)
    }

    /// Accepts the tasks that another owner granted in response to a steal request.
    ///
    /// The tasks are declined immediately, so that none is lost, in three cases: this node is out of service, it has no
    /// permit to start tasks, or it has released all of its leases since the view in which the tasks were granted.
    func acceptStolenTasks(_ grant: Grant, from victim: NodeID) {
        thief.recordGrant(taskCount: grant.assignments.count, from: victim, load: grant.load)
        var effects: [LeaseEffect] = []
        if isDraining || isImpaired || holder.isFenced || grant.view < lastReleaseView {
            holder.decline(grant.assignments, into: &effects)
        } else {
            acceptAssignments(grant.assignments, into: &effects)
        }
        perform(effects)
        reportAttemptsAndStealWork()
    }

    /// Tells an owner which of its attempts are here, and which have started. A new owner asks about all that it has
    /// inherited, whose starts may have been reported only to its predecessor.
    func confirmAttempts(_ attempts: [AttemptID], to owner: NodeID) -> HeldAttempts {
        let (held, missing) = holder.confirmHeldAndRejectMissing(attempts)
        let started = running.map(\.assignment.attempt).filter(held.contains)
        if !started.isEmpty { node.rpc.notify(.attemptsStarted, started, to: owner) }
        return HeldAttempts(held: held, missing: missing)
    }

    func stopAttempt(_ attempt: AttemptID) {
        var effects: [LeaseEffect] = []
        holder.stopAttempt(attempt, timestamp: node.timestamp, into: &effects)
        perform(effects)
    }

    private func perform(_ effects: [LeaseEffect]) {
        var mayCrashProcess = false
        for case .run(let assignment) in effects where needsStartReport(assignment) {
            newlyStarted.append(assignment.attempt)
            guard !isOwnLedger(assignment.ledger) else { continue }
            stolenCount += 1
            if let owner = owner(of: assignment.ledger) { tasksRunByOwner[owner, default: 0] += 1 }
            mayCrashProcess = mayCrashProcess || node.attempts.isolableTypes.contains(assignment.spec.type)
        }
        if mayCrashProcess, node.platform.suspects != nil {
            // Notify the owners that the stolen attempts are starting before running any handler that might crash this
            // process. After a crash, an owner suspects only the attempts that it knows to have started.
            reportStartedAttempts()
            node.transport.flush()
        }
        for effect in effects {
            switch effect {
            case .run(let assignment):
                reportSchedule.lossyLinks.recordStart(of: assignment)
                node.attempts.onLoop { $0.startAttempt(assignment) }
            case .stop(let attempt): node.attempts.onLoop { $0.stopAttempt(attempt) }
            case .reportsReady: node.queue.onLoop { $0.scheduleTurn() }
            }
        }
    }

    // MARK: Outcomes

    /// Frees the slot of an attempt whose handler has returned after `elapsed`.
    func finishAttempt(_ attempt: AttemptID, outcome: AttemptOutcome, after elapsed: Duration, isTimedOut: Bool) {
        var outcome = outcome
        thief.recordTaskDuration(elapsed)
        if isTimedOut, let spec = running.first(where: { $0.assignment.attempt == attempt })?.assignment.spec {
            outcome = outcome.afterTimeout(of: spec)
        }
        if case .completed = outcome { completedCount += 1 }
        if case .stopped = outcome,
            holder.running.first(where: { $0?.assignment.attempt == attempt })??.isStopped != true
        {
            // No stop was requested, so the handler cancelled itself.
            outcome = .failed(
                TaskFailure(
                    type: "handler_error",
                    message: "the handler threw a cancellation error, but the task was not cancelled", isRetryable: true
                ))
        }
        var effects: [LeaseEffect] = []
        holder.finishAttempt(attempt, outcome: outcome, timestamp: node.timestamp, into: &effects)
        perform(effects)
        node.queue.onLoop { $0.scheduleTurn() }
    }

    /// Releases an attempt whose handler was never called, for example because the permit expired just before the call.
    func releaseAttempt(_ attempt: AttemptID) {
        var effects: [LeaseEffect] = []
        holder.finishAttempt(attempt, outcome: .released, timestamp: node.timestamp, into: &effects)
        perform(effects)
        node.queue.onLoop { $0.scheduleTurn() }
    }

    /// Reports an outcome now. The attempt's slot stays occupied until its handler returns.
    func abandonAttempt(_ attempt: AttemptID, reporting outcome: AttemptOutcome) {
        var effects: [LeaseEffect] = []
        holder.abandonAttempt(attempt, reporting: outcome, into: &effects)
        perform(effects)
    }

    // MARK: Reports

    func stopReportingOutcomes(of attempts: [AttemptID]) { reportSchedule.stopReporting(attempts, in: &holder) }

    /// Restarts the reporting timeout of outcomes that the owner has received but cannot commit yet, because the
    /// owner's disk is full or it has no quorum.
    func extendReportingDeadlines(of attempts: [AttemptID]) { reportSchedule.extendDeadlines(of: attempts) }

    func owner(of ledger: LedgerID) -> NodeName? { view?.ledger(ledger)?.primary.name }
    private func isOwnLedger(_ ledger: LedgerID) -> Bool { owner(of: ledger) == node.name }

    /// Returns whether an assignment may have been stolen. Its ledger may have moved to this node since.
    private func needsStartReport(_ assignment: Assignment) -> Bool {
        !isOwnLedger(assignment.ledger) || assignment.token.term != view?.ledger(assignment.ledger)?.term
    }

    /// Reports newly started and finished attempts to their owners, and sends steal requests if this node needs work.
    func reportAttemptsAndStealWork() {
        guard !isStopped else { return }
        reportStartsAndOutcomes()
        stealWork()
    }

    func reportStartsAndOutcomes() {
        guard !isStopped else { return }
        // Report starts before outcomes, so that the owner also records the start of an attempt that has already
        // finished.
        reportStartedAttempts()
        reportOutcomes()
    }

    private func reportOutcomes() {
        guard let view = node.uninstalledView ?? view else { return }
        for (name, reports) in reportSchedule.takeDueReports(from: &holder, view: view) {
            let isSent = node.nodeID(named: name).map {
                node.rpc.notifyInBatches(.reportOutcomes, reports, to: $0, batchLimit: .reports, byteCount: \.cost)
            }
            if isSent != true { reportSchedule.recordFailedSend(of: reports) }
        }
    }

    private func reportStartedAttempts() {
        guard !newlyStarted.isEmpty, let view else { return }
        var byOwner: [NodeName: [AttemptID]] = [:]
        for attempt in newlyStarted {
            if let owner = view.ledger(attempt.ledger)?.primary.name { byOwner[owner, default: []].append(attempt) }
        }
        newlyStarted.removeAll()
        for name in byOwner.keys.indexSorted() {
            guard let id = node.nodeID(named: name), let attempts = byOwner[name] else { continue }
            node.rpc.notify(.attemptsStarted, attempts, to: id)
        }
    }

    // MARK: Stealing

    private func stealWork() {
        let queue = node.queue.onLoop {
            (ready: $0.owner.ownReadyCount, head: $0.owner.headPriority?.rawValue ?? 0, isPaused: $0.owner.isPaused)
        }
        let (soonFreeSlots, heldWork) = node.attempts.onLoop { [types = holder.heldTypes] in
            ($0.slotsFreeingSoon, $0.expectedDuration(ofTypes: types))
        }
        let own = Thief.LocalLoad(
            freeSlots: holder.freeSlots, soonFreeSlots: soonFreeSlots, held: holder.heldCount,
            heldWork: heldWork, ready: queue.ready,
            headPriority: queue.head, isPaused: queue.isPaused || isDraining || isImpaired)
        for request in thief.makeStealRequests(for: own, at: node.now)
        where node.links.canSendLargeMessages(to: request.victim.name) {
            guard let minimum = Priority(Int(request.minimumPriority)) else { continue }
            node.rpc.notify(.steal, StealRequest(wanted: request.wanted, minimumPriority: minimum), to: request.victim)
        }
    }
}

extension Bound {
    /// The size limit for one message of outcome reports.
    static let reports = Bound(bytes: 4 << 20)
}
