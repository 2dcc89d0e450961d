import ApusEventLoop
import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import ApusViews
import ApusWorkStealing

/// The slots of this node: runs handlers, asks others for work, and reports outcomes until they are settled.
actor SlotPool {
    nonisolated let node: NodeContext
    nonisolated var unownedExecutor: UnownedSerialExecutor { node.scheduler.serialExecutor }

    private var holder: LeaseHolder
    private var thief: Thief
    private nonisolated let handlers: [String: any TaskHandler]
    private(set) var view: View?
    /// The view with which this node last gave back all that it had not begun.
    private var lastReleaseView: UInt64 = 0
    /// Nothing of these queues begins.
    private var pausedQueues: Set<String> = []  // Bound: settings.
    private var isDraining = false
    private var isStopped = false
    private var maintenanceTimer: (any ScheduledAction)?

    private struct Run {
        let task: Task<Void, Never>
        let timer: any ScheduledAction
        let dispatchedAt: Instant
        let attemptStart: AttemptStart
        let taskType: String
        var isTimedOut = false

        var startedAt: Instant { attemptStart.time ?? dispatchedAt }
    }
    private var runs: [AttemptID: Run] = [:]  // Bound: slots, and handlers that do not end.
    /// When an outcome was first reported to somebody who could take it.
    private var firstReported: [AttemptID: Instant] = [:]  // Bound: outcomes that are not settled.
    /// When everything that is not settled is reported again.
    private var nextResend = Instant.zero
    /// Attempts of other owners that began in this turn.
    private var newlyStarted: [AttemptID] = []
    /// What handlers have said since owners were told last.
    var progress: [AttemptID: TaskProgress] = [:]  // Bound: runs.
    private(set) var stolenCount: UInt64 = 0
    /// How many tasks of other owners began here. Those that are no members any more are forgotten.
    private(set) var tasksRunByOwner: [NodeName: UInt64] = [:]  // Bound: members of the view.
    private var durations = MeanDurations()

    init(_ node: NodeContext, handlers: [any TaskHandler], seed: UInt64) {
        self.node = node
        var holder = LeaseHolder(slots: node.configuration.slots)
        var effects: [LeaseEffect] = []
        holder.setFenced(true, timestamp: Timestamp(milliseconds: 0), into: &effects)
        self.holder = holder
        thief = Thief(seed: seed)
        self.handlers = Dictionary(handlers.map { ($0.taskType, $0) }, uniquingKeysWith: { _, last in last })
        isolableTypes = Set(handlers.lazy.filter { $0.subprocessHandler != nil }.map(\.taskType))
    }

    nonisolated var taskTypes: [String] { handlers.keys.sorted() }
    /// Types whose tasks can run in processes of their own.
    nonisolated let isolableTypes: Set<String>
    nonisolated func serves(_ type: String) -> Bool { handlers[type] != nil }
    nonisolated func runsInline(_ spec: TaskSpec) -> Bool { handlers[spec.type]?.runsInline(spec) ?? false }
    var freeSlots: Int { isDraining ? 0 : holder.freeSlots }
    var running: [LeaseHolder.RunningAttempt] { holder.running.compactMap { $0 } }
    var isIdle: Bool { holder.isIdle }
    func isRunning(_ attempt: AttemptID) -> Bool { runs[attempt] != nil }
    /// Something runs, or is about to.
    var isBusy: Bool { holder.runningCount > 0 || holder.heldCount > 0 }

    func start() { runMaintenance() }

    func stop() {
        isStopped = true
        maintenanceTimer?.cancel()
        // In an order that does not differ from process to process: handlers end in it.
        for attempt in runs.keys.sorted(by: { ($0.id, $0.token) < ($1.id, $1.token) }) {
            runs[attempt]?.task.cancel()
            runs[attempt]?.timer.cancel()
        }
    }

    private func runMaintenance() {
        guard !isStopped else { return }
        sendProgress()
        reportAndSteal()
        maintenanceTimer = node.scheduler.schedule(after: Limits.reportInterval / 2) { [self] in
            onLoop { $0.runMaintenance() }
        }
    }

    /// Begins nothing more.
    func drain() {
        isDraining = true
        releaseUnstarted()
    }

    /// What has not begun goes back to its owner.
    func releaseUnstarted() {
        var effects: [LeaseEffect] = []
        holder.releaseHeldAssignments(into: &effects)
        perform(effects)
        reportAndSteal()
    }

    /// Without a permit nothing begins here, and what waits is given back, to run elsewhere.
    func handlePermitChange(isValid: Bool) {
        var effects: [LeaseEffect] = []
        holder.setFenced(!isValid, timestamp: node.timestamp, into: &effects)
        perform(effects)
        if isValid { reportAndSteal() } else { releaseUnstarted() }
    }

    func install(_ view: View) {
        releaseStaleLeases(after: self.view, view)
        self.view = view
        let members = Set(view.members.map(\.id.name))
        tasksRunByOwner = tasksRunByOwner.filter { members.contains($0.key) }
        pausedQueues = Set(view.settings.queues.lazy.filter(\.isPaused).map(\.name))
        if !pausedQueues.isEmpty {
            var effects: [LeaseEffect] = []
            holder.releaseHeldAssignments(into: &effects) { pausedQueues.contains($0.spec.queue) }
            perform(effects)
        }
        // Owners have changed: what was reported to the old ones may be lost.
        nextResend = node.now
        reportAndSteal()
    }

    /// Who has missed a view may have been removed in it, and listed again since: what it held was given to others then, and
    /// so is what was granted before and is still on its way. And what this node gave to its own slots from a ledger that it
    /// has lost may be unknown to the ledger's new primary, which may start it.
    private func releaseStaleLeases(after previous: View?, _ next: View) {
        var effects: [LeaseEffect] = []
        if next.number > (previous?.number ?? 0) &+ 1 {
            lastReleaseView = next.number
            holder.releaseHeldAssignments(into: &effects)
        } else if let previous {
            let me = StoreHolder(name: node.name, store: node.profile.store)
            holder.releaseHeldAssignments(into: &effects) { assignment in
                guard let ledger = previous.ledger(assignment.ledger), ledger.primary == me else { return false }
                return ledger.term == assignment.token.term && next.ledger(ledger.id)?.primary != me
            }
        }
        perform(effects)
    }

    func handlePeersChange() {
        let linked = node.peers.values.filter { node.isLinked($0) }.sorted()
        thief.setVictims(linked)
        reportAndSteal()
    }

    func recordLoad(_ load: LoadDigest, of id: NodeID) {
        thief.updateLoad(load, of: id)
        if load.ready > 0 { reportAndSteal() }
    }

    // MARK: Assignments

    /// From this node's own ledgers.
    func acceptAssignments(_ assignments: [Assignment]) {
        var effects: [LeaseEffect] = []
        acceptAssignments(assignments, &effects)
        perform(effects)
    }

    /// What is of a paused queue goes back: its owner did not know that yet, or has waited for a commit meanwhile.
    private func acceptAssignments(_ assignments: [Assignment], _ effects: inout [LeaseEffect]) {
        guard !pausedQueues.isEmpty else {
            return holder.receive(assignments, timestamp: node.timestamp, into: &effects)
        }
        holder.decline(assignments.filter { pausedQueues.contains($0.spec.queue) }, into: &effects)
        let remaining = assignments.filter { !pausedQueues.contains($0.spec.queue) }
        holder.receive(remaining, timestamp: node.timestamp, into: &effects)
    }

    /// From another owner. A node that drains, or may not start anything, takes them too, and gives them back at once:
    /// nothing is lost on the way. Likewise what was granted in a view before it last gave back everything.
    func handleGrant(_ grant: Grant, from victim: NodeID) {
        stolenCount += UInt64(grant.assignments.count)
        thief.recordGrant(grant.assignments.count, from: victim, load: grant.load)
        var effects: [LeaseEffect] = []
        if isDraining || holder.isFenced || grant.view < lastReleaseView {
            holder.decline(grant.assignments, into: &effects)
        } else {
            acceptAssignments(grant.assignments, &effects)
        }
        perform(effects)
        reportAndSteal()
    }

    func heldAttempts(among attempts: [AttemptID]) -> HeldAttempts {
        let (held, missing) = holder.verifyHeldAttempts(attempts)
        return HeldAttempts(held: held, missing: missing)
    }

    func stop(_ attempt: AttemptID) {
        var effects: [LeaseEffect] = []
        holder.stop(attempt, timestamp: node.timestamp, into: &effects)
        perform(effects)
    }

    private func perform(_ effects: [LeaseEffect]) {
        var mayCrashProcess = false
        for case .run(let assignment) in effects where !isOwn(assignment.ledger) {
            newlyStarted.append(assignment.attempt)
            if let owner = owner(of: assignment.ledger) { tasksRunByOwner[owner, default: 0] += 1 }
            mayCrashProcess = mayCrashProcess || isolableTypes.contains(assignment.spec.type)
        }
        if mayCrashProcess, node.suspects != nil {
            // Owners blame only what they know to have begun.
            reportStarts()
            node.transport.flush()
        }
        for effect in effects {
            switch effect {
            case .run(let assignment): startAttempt(assignment)
            case .stop(let attempt): runs[attempt]?.task.cancel()
            case .reportsReady: node.components.queue.onLoop { $0.scheduleTurn() }
            }
        }
    }

    // MARK: Running

    private func startAttempt(_ assignment: Assignment) {
        let attempt = assignment.attempt
        guard let handler = handlers[assignment.spec.type] else {
            // Its owner did not know that: it goes to another node. Not from here: the machine is in the middle of handing
            // out slots.
            return node.scheduler.execute { [self] in onLoop { $0.releaseAttempt(attempt) } }
        }
        var prepared = TaskAttempt(
            id: assignment.id, spec: assignment.spec, token: assignment.token,
            deadline: Timestamp(milliseconds: node.timestamp.milliseconds + Int64(assignment.spec.timeout)),
            workDirectory: node.configuration.workDirectory, node: node.name, parents: parents(of: assignment),
            workflow: NodeService(node).workflowAccess(of: assignment), checkpoint: assignment.checkpoint,
            reporter: makeReporter(for: attempt),
            fetchResult: { [node] id in await NodeService(node).result(of: id) })
        prepared.awaited = assignment.awaited
        prepared.cluster = HandlerAccess(node: node)
        let input = prepared
        let scheduler = node.scheduler
        let gate = node.fence.gate
        let pass = gate.pass
        let attemptStart = AttemptStart()
        let executor = handler.runsInline(assignment.spec) ? scheduler.taskExecutor : node.handlerExecutor
        let task = Task.detached(executorPreference: executor) { [self] in
            // The loop has checked it; this thread may have been held up since.
            let mayStart = gate.isOpen(for: pass, at: scheduler.boottime) && attemptStart.markStarted(at: scheduler.now)
            let outcome =
                mayStart ? await runHandler(handler, input, attempt, isSuspect: assignment.isSuspect) : .released
            scheduler.execute { self.onLoop { $0.handleAttemptEnd(attempt, outcome) } }
        }
        let timer = scheduleTimeoutCheck(
            of: attempt, assignment.spec, after: .milliseconds(Int64(assignment.spec.timeout)))
        runs[attempt] = Run(
            task: task, timer: timer, dispatchedAt: node.now, attemptStart: attemptStart, taskType: assignment.spec.type
        )
    }

    private func scheduleTimeoutCheck(of attempt: AttemptID, _ spec: TaskSpec, after delay: Duration)
        -> any ScheduledAction
    {
        node.scheduler.schedule(after: delay) { [self] in onLoop { $0.checkTimeout(of: attempt, spec) } }
    }

    private func parents(of assignment: Assignment) -> [ParentTask] {
        zip(assignment.spec.dependencies.parents, assignment.parents).map { id, outcome in
            ParentTask(
                id: id, status: outcome?.end.name, result: outcome?.result, resultBytes: Int(outcome?.resultBytes ?? 0),
                failure: outcome?.failure.map { ($0.type, $0.message) })
        }
    }

    private func timeoutOutcome(for spec: TaskSpec) -> AttemptOutcome {
        .failed(
            TaskFailure(
                type: "timeout", message: spec.timeoutMessage,
                isRetryable: true))
    }

    /// One whose handler was not called in all that time goes back: another node may have a thread for it.
    private func checkTimeout(of attempt: AttemptID, _ spec: TaskSpec) {
        guard let run = runs[attempt] else { return }
        if run.attemptStart.markReleased() {
            node.logger.warning(
                "no thread was available for a handler, because other handlers are blocking all threads",
                metadata: ["task": "\(attempt.id)", "type": "\(spec.type)"])
            // Its slot stays taken until a thread finds that out.
            var effects: [LeaseEffect] = []
            holder.abandonAttempt(attempt, .released, into: &effects)
            return perform(effects)
        }
        let remaining = .milliseconds(Int64(spec.timeout)) - (node.now - run.startedAt)
        guard remaining > .zero else { return handleTimeout(attempt, spec) }
        runs[attempt] = Run(
            task: run.task, timer: scheduleTimeoutCheck(of: attempt, spec, after: remaining),
            dispatchedAt: run.dispatchedAt, attemptStart: run.attemptStart,
            taskType: run.taskType)
    }

    /// The handler is told to end. If it does not, its outcome is reported without it.
    private func handleTimeout(_ attempt: AttemptID, _ spec: TaskSpec) {
        guard let run = runs[attempt] else { return }
        runs[attempt]?.isTimedOut = true
        run.task.cancel()
        let outcome = timeoutOutcome(for: spec)
        let grace = node.scheduler.schedule(after: Limits.cancellationGrace) { [self] in
            onLoop { pool in
                guard pool.runs[attempt] != nil else { return }
                pool.node.logger.error(
                    "a handler is still running after it was told to stop",
                    metadata: ["task": "\(attempt.id)", "type": "\(spec.type)"])
                var effects: [LeaseEffect] = []
                pool.holder.abandonAttempt(attempt, outcome, into: &effects)
                pool.perform(effects)
            }
        }
        runs[attempt] = Run(
            task: run.task, timer: grace, dispatchedAt: run.dispatchedAt, attemptStart: run.attemptStart,
            taskType: spec.type,
            isTimedOut: true)
    }

    private func handleAttemptEnd(_ attempt: AttemptID, _ outcome: AttemptOutcome) {
        guard !isStopped else { return }
        var outcome = outcome
        if let run = runs.removeValue(forKey: attempt) {
            run.timer.cancel()
            // It was never begun: that took no time, and no time was up.
            if case .released = outcome { return releaseAttempt(attempt) }
            let elapsed = node.now - run.startedAt
            thief.recordTaskDuration(elapsed)
            durations.record(elapsed, of: run.taskType)
            if run.isTimedOut, let spec = running.first(where: { $0.assignment.attempt == attempt })?.assignment.spec {
                // A success that came after its time was up is one all the same: nobody else has begun yet.
                if case .completed = outcome {} else { outcome = timeoutOutcome(for: spec) }
            }
        }
        if case .stopped = outcome,
            holder.running.first(where: { $0?.assignment.attempt == attempt })??.isStopped != true
        {
            // It was not asked to stop: the handler cancelled itself.
            outcome = .failed(
                TaskFailure(
                    type: "handler_error",
                    message: "the handler threw a cancellation error, but the task was not cancelled", isRetryable: true
                ))
        }
        var effects: [LeaseEffect] = []
        holder.handleAttemptEnd(attempt, outcome, timestamp: node.timestamp, into: &effects)
        perform(effects)
        node.components.queue.onLoop { $0.scheduleTurn() }
    }

    /// The gate was closed when the handler was about to be called.
    private func releaseAttempt(_ attempt: AttemptID) {
        var effects: [LeaseEffect] = []
        holder.handleAttemptEnd(attempt, .released, timestamp: node.timestamp, into: &effects)
        perform(effects)
        node.components.queue.onLoop { $0.scheduleTurn() }
    }

    // MARK: Reports

    func handleSettled(_ attempts: [AttemptID]) {
        holder.removeSettledReports(attempts)
        for attempt in attempts { firstReported[attempt] = nil }
    }

    /// Their owner has them, and cannot commit them now: its disk is full, or it reaches no majority.
    func handleCommitPending(_ attempts: [AttemptID]) {
        for attempt in attempts where firstReported[attempt] != nil { firstReported[attempt] = node.now }
    }

    func owner(of ledger: LedgerID) -> NodeName? { view?.ledger(ledger)?.primary.name }
    private func isOwn(_ ledger: LedgerID) -> Bool { owner(of: ledger) == node.name }

    /// Sends what this turn has brought: reports, beginnings, requests for work.
    func reportAndSteal() {
        guard !isStopped else { return }
        notifyOwners()
        stealWork()
    }

    func notifyOwners() {
        guard !isStopped else { return }
        // In this order: an attempt that ended in the turn in which it began has a beginning all the same.
        reportStarts()
        reportOutcomes()
    }

    /// Reports what ended since the last turn; and, each `Limits.reportInterval`, all that is not settled.
    private func reportOutcomes() {
        guard let view else { return }
        let now = node.now
        let isResend = now >= nextResend
        let reports = isResend ? holder.unsettledReports : holder.takeNewReports()
        if isResend {
            _ = holder.takeNewReports()
            nextResend = now + Limits.reportInterval
        }
        guard !reports.isEmpty else { return }
        var due: [NodeName: [AttemptReport]] = [:]
        var undeliverable: [AttemptID] = []
        for report in reports {
            let attempt = report.attempt
            guard let ledger = view.ledger(attempt.ledger) else {
                // Numbers are given once: a ledger that is no longer listed is gone for good.
                if attempt.ledger < view.nextLedger { undeliverable.append(attempt) }
                continue
            }
            if let first = firstReported[attempt], now - first > Limits.outcomeReportTimeout {
                undeliverable.append(attempt)
                continue
            }
            due[ledger.primary.name, default: []].append(report)
        }
        for (name, batch) in due.sorted(by: { $0.key < $1.key }) {
            let isSent = send(batch, to: name)
            // Its time begins anew when there is an owner that can take it.
            for report in batch { firstReported[report.attempt] = isSent ? firstReported[report.attempt] ?? now : nil }
        }
        if !undeliverable.isEmpty {
            logUndeliverable(undeliverable)
            handleSettled(undeliverable)
        }
    }

    /// Their tasks run again, if somebody still has them.
    private func logUndeliverable(_ attempts: [AttemptID]) {
        for (ledger, attempts) in Dictionary(grouping: attempts, by: \.ledger).sorted(by: { $0.key < $1.key }) {
            let ids = attempts.prefix(Limits.loggedTaskIDs).map { "\($0.id)" }.joined(separator: ", ")
            node.logger.warning(
                "discarding attempt results that could not be delivered to the nodes that own the tasks; the tasks run again if they still exist",
                metadata: [
                    "count": "\(attempts.count)", "ledger": "\(ledger)", "tasks": "\(ids)",
                    "owner": "\(owner(of: ledger)?.rawValue ?? "none (the ledger no longer exists)")",
                ])
        }
    }

    /// - Returns: whether it may arrive.
    private func send(_ reports: [AttemptReport], to name: NodeName) -> Bool {
        guard let owner = node.nodeID(named: name) else { return false }
        return node.notify(.reportOutcomes, reports, to: owner, within: .reports, \.cost)
    }

    private func reportStarts() {
        guard !newlyStarted.isEmpty, let view else { return }
        var byOwner: [NodeName: [AttemptID]] = [:]
        for attempt in newlyStarted {
            if let owner = view.ledger(attempt.ledger)?.primary.name { byOwner[owner, default: []].append(attempt) }
        }
        newlyStarted.removeAll()
        for name in byOwner.keys.sorted() {
            guard let id = node.peers[name], let attempts = byOwner[name] else { continue }
            node.notify(.attemptsStarted, attempts, to: id)
        }
    }

    // MARK: Stealing

    private var slotsFreeingSoon: Int {
        let now = node.now
        return runs.values.count { run in
            durations.isMeasured(run.taskType) && now - run.startedAt <= durations.mean(of: run.taskType) * 2
        }
    }

    private func stealWork() {
        let queue = node.components.queue.onLoop {
            (ready: $0.owner.ownReadyCount, head: $0.headPriority, isPaused: $0.owner.isPaused)
        }
        let own = Thief.LocalLoad(
            slots: holder.slots, freeSlots: holder.freeSlots, soonFreeSlots: slotsFreeingSoon, held: holder.heldCount,
            heldWork: holder.heldTypes.reduce(.zero) { $0 + durations.mean(of: $1) }, ready: queue.ready,
            headPriority: queue.head, isPaused: queue.isPaused || isDraining)
        for request in thief.makeRequests(own, at: node.now) {
            guard let minimum = Priority(Int(request.minimumPriority)) else { continue }
            node.notify(.steal, StealRequest(wanted: request.wanted, minimumPriority: minimum), to: request.victim)
        }
    }
}

extension Bound {
    /// Outcomes in one message.
    static let reports = Bound(bytes: 4 << 20)
}

extension Limits {
    /// An outcome that is not settled is reported again after so long.
    static let reportInterval = Duration.seconds(1)
    /// An outcome of a task that its owner does not know is kept for so long.
    static let outcomeReportTimeout = Duration.seconds(120)
    /// Tasks that one line of the log names.
    fileprivate static let loggedTaskIDs = 20
    /// A handler that was cancelled has so long to end before it is given up.
    static let cancellationGrace = Duration.seconds(5)
}
