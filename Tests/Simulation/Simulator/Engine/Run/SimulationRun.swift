import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// One simulation: builds a `World` from a plan, runs it through four phases, and connects the checkers to it.
///
/// 1. Formation: the nodes start one after another and must form one cluster, unless faults begin immediately.
///    Some runs then age the cluster (`AgingDrills`).
/// 2. Faults: clients perform the planned operations while faults are injected.
/// 3. Healed: all faults end, and clients continue for a while. The cluster must then recover: it has one complete
///    view, every ledger is fully replicated, every task has finished, and every call has a response.
/// 4. Drill: the cluster must handle one more failure within a deadline. See `Drill`.
///
/// Afterwards, `RestoreRun` restores one of the backups into a new cluster.
///
/// The first violation ends the run.
///
/// `@unchecked`: used only on the simulation thread.
package final class SimulationRun: @unchecked Sendable {
    static let formationTimeout = Duration.seconds(60)
    static let inspectionInterval = Duration.milliseconds(200)
    /// The time after healing within which the cluster must recover by itself.
    static let recoveryTimeout = Duration.seconds(180)
    /// The event budget per virtual second. Exceeding the budget indicates a livelock.
    static let maxEventsPerSecond: UInt64 = 400_000

    private let plan: SimulationPlan
    private let world: World
    private let groundTruth: GroundTruth
    private let eventLog: EventLog
    private let submissions = Submissions()
    private let checkers: RunCheckers
    private let clusterOperator: SimulatedOperator
    private let injector: FaultInjector
    private var clients: Clients?
    private var workers: SimulatedWorkers?
    private var sqsClients: SQSClients?
    private var scenarioClients: ScenarioClients?
    private var tenantClients: TenantClients?
    /// The backup with the most unfinished tasks of `TenantClients`.
    private var busiestBackup: ExportChecker?
    private var checkedScenarioTasks = 0
    private var hasPassedDrill = false
    private var agingRounds = 0
    private var violation: Violation?
    private var faultsAt: Instant?
    private var healedAt: Instant?
    private var healthyAt: Instant?
    /// Whether all nodes had one complete view at the last poll.
    private var hasCompleteView = false
    private var gaps = AcceptanceGaps()
    private var archiveChecker: TaskArchiveChecker?
    /// The factor by which the number of tasks visited in one slice may exceed `tasksPerSlice`. One slice can
    /// run several jobs, and each job may visit `tasksPerSlice` tasks.
    private static let sliceFactor = 8

    /// Creates the world and the checkers for a plan.
    /// - Parameter isTraced: Whether to write every event to standard error.
    package init(_ plan: SimulationPlan, isTraced: Bool = false) {
        self.plan = plan
        var settings = WorldSettings(seed: plan.seed, nodes: plan.nodes)
        settings.apply(plan.options)
        let eventLog = EventLog(isTraced: isTraced)
        if isTraced {
            settings.trace = .text
            settings.logLevel = .debug
        } else {
            settings.logLevel = .warning
            settings.logSink = { node, level, text in
                eventLog.record(eventLog.clock(), "node \(node) \(level): \(text)")
            }
        }
        self.eventLog = eventLog
        world = World(settings)
        eventLog.clock = { [world] in world.now }
        groundTruth = GroundTruth(world, allowsDataLoss: plan.allowsDataLoss)
        checkers = RunCheckers(plan, groundTruth, submissions, eventLog)
        clusterOperator = SimulatedOperator(plan, world: world, groundTruth: groundTruth, eventLog: eventLog)
        injector = FaultInjector(plan, groundTruth: groundTruth, eventLog: eventLog)
    }

    package func execute() -> SimulationReport {
        connectObservers()
        formCluster()
        ageCluster()
        runFaultPhase()
        runHealedPhase()
        checkScenarios()
        if violation == nil, let tenantClients {
            recordViolation(checkers.tenants.finalViolation(for: tenantClients.requests))
        }
        recordViolation(checkers.messages.finalViolation())
        checkTaskArchive()
        runDrill()
        recordViolation(checkers.payloads.finalViolation())
        var report = makeReport()
        world.shutDown()
        guard violation == nil else { return report }
        report.counts["starts after restores"] = restoreBusiestBackup()
        addViolation(to: &report)
        return report
    }

    // MARK: Observers

    private func connectObservers() {
        let clients = Clients(
            plan, groundTruth: groundTruth, submissions: submissions, eventLog: eventLog,
            report: { [self] in checkClientResponse($0) })
        self.clients = clients
        scenarioClients = ScenarioClients(clients)
        if plan.hasTenants { tenantClients = TenantClients(clients) { [self] in recordViolation($0) } }
        sqsClients = SQSClients(plan, world: world, checker: checkers.messages, eventLog: eventLog)
        workers = SimulatedWorkers(plan, world: world, prefetchChecker: checkers.prefetch, eventLog: eventLog)
        submissions.pauses.observer = { [self] in checkers.queues.recordConfirmedPause(ofQueue: $0) }
        injector.beforeCrash = { [self] in recordViolation(checkers.inspector.inspectAllNodes()) }
        injector.beforeConnectivityChange = { [checkers] in checkers.connectivity.sampleConnectivity() }
        world.beforeProcessStops = { [checkers] in checkers.connectivity.sampleConnectivity() }
        checkers.responses.exemptions.hasRedisLostData = { [injector] in
            [.redisFlush, .redisFlushWithNewNode, .redisEmpty, .redisEvicting].contains {
                injector.injectedCounts[$0] != nil
            }
        }
        world.observations.observer = { [self] index in handleRunStartOrEnd(runIndex: index) }
        world.observations.additionObserver = { [self] addition in
            runAfterCurrentEvent { [self] in checkClientResponse(.added(addition)) }
        }
    }

    private func recordViolation(_ newViolation: Violation?) {
        guard violation == nil, let newViolation else { return }
        violation = newViolation
        eventLog.record(newViolation.at, "VIOLATION \(newViolation.invariant.rawValue): \(newViolation.detail)")
    }

    private func checkClientResponse(_ response: Clients.Response) {
        // The response may depend on a view that was chosen since the last inspection.
        recordViolation(groundTruth.recordStoredViews())
        // Inspect the nodes again before checking a "not found" response. Since the last inspection, the task may have
        // been destroyed by a fault or moved to Redis.
        if response.isNotFound { recordViolation(checkers.inspector.inspectAllNodes()) }
        recordViolation(checkers.responses.checkResponse(response))
        if case .backup(let backup) = response, backup.tenantTaskCount > busiestBackup?.tenantTaskCount ?? 0 {
            busiestBackup = backup
        }
        guard case .accepted(let tasks, let node) = response else { return }
        gaps.recordAcceptance(at: world.now)
        injector.injectFault(
            waitingFor: .accepted, onNode: tasks.first.flatMap { groundTruth.nodeIndex(named: $0.owner) } ?? node)
    }

    /// Handles the start or end of a handler run. Called from inside a node's process, so inspections and faults are
    /// deferred until the current event ends.
    private func handleRunStartOrEnd(runIndex index: Int) {
        let run = world.observations.runs[index]
        guard run.end == nil else {
            let end = run.end
            eventLog.record(
                world.now, "node \(run.node) ends \(run.task) \(run.token): \(end.map { "\($0)" } ?? "")")
            return runAfterCurrentEvent { [self] in
                recordViolation(checkers.runs.checkOwnerKnowsStart(of: run))
                injector.injectFault(waitingFor: .ended, onNode: run.node)
            }
        }
        eventLog.record(world.now, "node \(run.node) starts \(run.task) \(run.token)")
        checkers.runs.recordAndCheckStart(ofRunAt: index)
        if let tenantClients {
            runAfterCurrentEvent { [self] in
                recordViolation(checkers.tenants.checkStart(ofRunAt: index, requests: tenantClients.requests))
            }
        }
        // Skip the permit and limit checks for an external worker, because the task's owner enforced both when it
        // granted the lease.
        guard run.worker == nil else {
            return runAfterCurrentEvent { [self] in
                recordViolation(checkers.workerOrder.checkNoOlderTaskWasSkipped(forRunAt: index))
                recordViolation(checkers.queues.checkQueueIsNotPaused(forWorkerRunAt: index))
                trackStartedTask(run)
            }
        }
        runAfterCurrentEvent { [self] in
            recordViolation(checkers.runs.checkNodeHadPermit(forRunAt: index))
            recordViolation(checkers.runs.checkEarlierPrimaryIsFenced(forRunAt: index))
            recordViolation(checkers.runs.checkQueueIsNotPaused(forRunAt: index))
            recordViolation(checkers.runs.checkTypeConcurrencyLimit(forRunAt: index))
            recordViolation(checkers.queues.checkPauseAndLimits(forRunAt: index))
            injector.injectFault(waitingFor: .began, onNode: run.node)
            trackStartedTask(run)
            if checkers.runs.shouldCheckPriority() {
                recordViolation(checkers.runs.checkPriorityOrder(forRunAt: index))
            }
        }
    }

    private func runAfterCurrentEvent(_ action: @escaping @Sendable () -> Void) { world.schedule(after: .zero, action) }

    /// Matches a started task with its submission, using the ledger record if no client has received the task's ID. For
    /// a poison task, also schedules the crash of the node that runs it.
    private func trackStartedTask(_ run: Observations.HandlerRun) {
        if submissions[run.task] == nil, let (record, _, _) = checkers.inspector.findTaskRecord(of: run.task) {
            recordViolation(
                submissions.checkTaskMatchesSubmission(run.task, spec: record.spec, at: world.now) {
                    [checkers, submissions] other in
                    checkers.inspector.isIdempotencyKeyExempt(
                        of: other, sentAt: submissions[other]?.sentAt ?? submissions.schedules.firstSeenTime(of: other))
                })
            if let firing = record.spec.firing { checkers.runs.checkScheduleOverlap(of: run, firing: firing) }
        }
        guard submissions[run.task]?.task.style == .poison else { return }
        let crashCount = world.observations.runs(of: run.task).count { $0.end == .interrupted }
        // Allow a poison task two crashes more than the limit. The cluster does not count a crash against the task if
        // the crash happens before the task's start is recorded.
        if crashCount > Int(Limits.poisonInterruptions) + 2 {
            recordViolation(Violation(.endlessPoison, "\(run.task) has crashed \(crashCount) nodes", at: world.now))
        }
        world.schedule(after: injector.processes.poisonTaskCrashDelay(of: run.task)) { [self] in
            if world.observations.runs.contains(where: { $0.task == run.task && $0.token == run.token && $0.end == nil }
            ) {
                injector.processes.crashNodeRunningPoisonTask(run.node)
            }
        }
    }

    // MARK: Phases

    private func formCluster() {
        for node in world.nodes {
            world.schedule(after: .milliseconds(Int64(node.index) * 37)) { node.start() }
        }
        repeatEvery(Self.inspectionInterval) { [self] in
            recordViolation(checkers.inspector.inspectAllNodes())
            recordViolation(checkers.runs.resolveSuspectedViolations())
            checkers.queues.refreshLimits()
            checkers.tenants.limits.recordBaseline()
            groundTruth.recordMaxClockError()
        }
        if world.settings.hasClusterKey {
            let keyFaults = KeyFaults(world, eventLog: eventLog)
            repeatEvery(Self.inspectionInterval) { [self] in
                recordViolation(keyFaults.injectDatagramsAndCheckForgeries())
            }
        }
        if plan.checksFence {
            repeatEvery(ConnectivityTracker.interval) { [self] in checkers.connectivity.sampleConnectivity() }
        }
        repeatEvery(.milliseconds(500)) { [self] in
            recordViolation(injector.supervisor.restartStoppedNodes())
            recordViolation(checkers.runs.firstViolation)
            checkers.prefetch.checkUnstartedLeases()
            recordViolation(checkers.prefetch.firstViolation)
            recordViolation(checkers.messages.firstViolation)
            recordViolation(checkTasksPerSliceLimit())
            if tenantClients != nil { recordViolation(checkers.tenants.checkDuplicatesAreMerged()) }
        }
        repeatEvery(.seconds(2)) { [self] in
            recordViolation(checkers.inspector.checkDerivedStateMatchesTasks())
            recordViolation(checkers.payloads.checkNewReadings())
            recordViolation(checkers.memory.checkBudgets())
        }
        guard plan.options["early-faults"] == 0 else { return }
        pollUntilFormed()
        let isFormed = advanceTime(until: { hasCompleteView }, atMost: Self.formationTimeout)
        if !isFormed, violation == nil {
            recordViolation(
                Violation(
                    .notFormed, finalChecker.viewDisagreement ?? "the cluster formed after the last poll", at: world.now
                ))
        }
        hasCompleteView = true
    }

    private func checkTasksPerSliceLimit() -> Violation? {
        let longest = world.timeline.longestSlice
        let limit = world.settings.tasksPerSlice * Self.sliceFactor
        guard longest.tasks > limit else { return nil }
        return Violation(
            .longSlice,
            "node \(longest.node) processed \(longest.tasks) tasks in one step, but the target is \(world.settings.tasksPerSlice)",
            at: world.now)
    }

    /// Updates `hasCompleteView` every 200 ms until the cluster has formed.
    private func pollUntilFormed() {
        world.schedule(after: .milliseconds(200)) { [self] in
            guard violation == nil else { return }
            hasCompleteView = groundTruth.view?.members.count ?? 0 >= plan.nodes && finalChecker.viewDisagreement == nil
            if !hasCompleteView { pollUntilFormed() }
        }
    }

    private func runFaultPhase() {
        guard violation == nil else { return }
        eventLog.record(world.now, "faults begin")
        faultsAt = world.now
        injector.scheduleFaults()
        clients?.scheduleOperations()
        scenarioClients?.scheduleOperations()
        tenantClients?.scheduleOperations()
        if let tenantClients { repeatEvery(.seconds(10)) { tenantClients.deleteSchedules() } }
        workers?.start()
        sqsClients?.start()
        // Check for overdue calls during the run, because a process exit ends the node's pending calls and would hide
        // them.
        repeatEvery(.seconds(5)) { [self] in
            if let call = clients?.describeOverdueCall() {
                recordViolation(Violation(.noResponse, call, at: world.now))
            }
        }
        repeatEvery(.seconds(5)) { [self] in if healedAt == nil { clusterOperator.giveUpUnavailableLedgers() } }
        gaps.startMeasuring(at: world.now)
        advanceTime(until: { false }, atMost: .milliseconds(Int64(plan.faultMilliseconds)))
    }

    private func runHealedPhase() {
        guard violation == nil else { return }
        gaps.stopMeasuring(at: world.now)
        healedAt = world.now
        injector.healAll()
        workers?.stopFaults()
        sqsClients?.stopFaults()
        repeatEvery(.milliseconds(500)) { [self] in
            if healthyAt == nil, violation == nil, finalChecker.viewDisagreement == nil { healthyAt = world.now }
        }
        repeatEvery(.seconds(10)) { [self] in
            let recoveries = clusterOperator.recoveryCount
            clusterOperator.recoverLostQuorum(healedAt: healedAt)
            if clusterOperator.recoveryCount > recoveries { clients?.repeatReverts() }
            clusterOperator.giveUpDestroyedLedgers()
        }
        if plan.options["scenarios"] > 0 {
            world.schedule(after: .milliseconds(Int64(plan.healedMilliseconds) / 3)) { [self] in
                repeatEvery(.seconds(3)) { [self] in scenarioClients?.finishWaitingTasks() }
            }
        }
        scheduleCheckOfRecurringTasks()
        advanceTime(until: { false }, atMost: .milliseconds(Int64(plan.healedMilliseconds)))
        // The same work takes longer on a slow network or with fewer nodes, so keep running while tasks make progress.
        for _ in 0..<60 where violation == nil && finalChecker.openTasksDescription != nil {
            let before = checkers.runs.runCount
            advanceTime(until: { false }, atMost: .seconds(30))
            if checkers.runs.runCount == before { break }
        }
        // A new view may not have reached the last member yet.
        advanceTime(until: { finalChecker.viewDisagreement == nil }, atMost: .seconds(2))
        recordViolation(checkers.inspector.inspectAllNodes())
        // Large results are re-replicated one at a time, and each takes several round trips.
        let recoveryTimeout = Self.recoveryTimeout * (groundTruth.isNetworkReliable ? 1 : 3)
        while violation == nil, let last = finalChecker.firstViolation() {
            // A short run may end before the cluster has had time to recover, so extend the run up to the timeout.
            let isAboutPlacement = last.invariant == .zoneLossFatal || last.invariant == .needlessMove
            var timeout = recoveryTimeout + (isAboutPlacement ? PlacementChecker.longestAvoidance : .zero)
            // A node whose clock has jumped back may start a delay again when it restarts.
            if last.invariant == .notDrained, groundTruth.lastClockJump != nil, let healedAt {
                timeout += healedAt - .zero
            }
            guard last.invariant.mayResolveWithTime, let healedAt, world.now - healedAt < timeout else {
                return recordViolation(last)
            }
            groundTruth.applies(
                isAboutPlacement ? .avoidedNode : .clockJump, if: world.now - healedAt >= recoveryTimeout)
            advanceTime(until: { false }, atMost: .seconds(5))
            recordViolation(checkers.inspector.inspectAllNodes())
        }
    }

    private func makeDrillCluster(label: String) -> DrillCluster? {
        guard violation == nil, let clients else { return nil }
        return DrillCluster(clients, label: label, placement: checkers.placement) { [self] condition, limit in
            advanceTime(until: condition, atMost: limit)
            return violation
        }
    }

    private func ageCluster() {
        let rounds = plan.options["age"]
        guard rounds > 0, plan.options["early-faults"] == 0, let cluster = makeDrillCluster(label: "age"),
            cluster.canMeetDeadlines,
            groundTruth.isNetworkReliable, cluster.nodes.count >= 2
        else { return }
        do {
            let dueAt = world.now + .seconds(5) * rounds + .milliseconds(Int64(plan.faultMilliseconds))
            try AgingDrills(cluster: cluster).age(rounds: rounds, withTasksDueAt: dueAt)
            agingRounds = rounds
        } catch {
            recordViolation(error)
        }
    }

    private func runDrill() {
        guard plan.options.drill != .none, let cluster = makeDrillCluster(label: "drill"),
            !groundTruth.applies(.skippedDrill, if: !plan.options.drill.applies(to: cluster))
        else { return }
        do {
            try plan.options.drill.run(on: cluster)
            hasPassedDrill = true
        } catch {
            recordViolation(error)
        }
    }

    /// Returns the number of attempts that were checked in the new cluster.
    private func restoreBusiestBackup() -> Int {
        guard groundTruth.exemptLedgers.isEmpty, let backup = busiestBackup else { return 0 }
        do {
            // A backup has wall-clock times, so a delay would grow if the new cluster's clocks were behind.
            let time = backup.began + groundTruth.clockError * 2
            return try RestoreRun(plan, at: time, eventLog: eventLog).restoreAndCheck(backup.lines)
        } catch {
            let found = error as? Violation
            recordViolation(
                Violation(
                    found?.invariant ?? .notExported, "after a restore: \(found?.detail ?? "\(error)")", at: world.now))
            return 0
        }
    }

    private func checkScenarios() {
        guard violation == nil, let scenarioClients,
            var checker = ScenarioChecker(scenarioClients, checkers.inspector, checkers.responses.exemptions)
        else { return }
        recordViolation(checker.firstViolation())
        checkedScenarioTasks = checker.ids.count
    }

    /// Checks the metrics history and the task archive. Skipped unless every committed entry is known.
    private func checkTaskArchive() {
        guard violation == nil, !plan.allowsDataLoss, groundTruth.exemptLedgers.isEmpty,
            let node = world.nodes.first(where: \.isUp), let time = submissions.ids.first?.createdAt
        else { return }
        node.callService {
            await TaskArchiveChecker(querying: $0, around: time)
        } _: { [self] in
            archiveChecker = $0
        }
        advanceTime(until: { archiveChecker != nil }, atMost: .seconds(60))
        recordViolation(checkers.inspector.inspectAllNodes())
        let ledgers = checkers.inspector.histories.sorted { $0.key < $1.key }.map(\.value)
        // Detect a deleted ledger whose last outcomes were never seen. A ledger may commit those outcomes and be
        // deleted between two inspections.
        func isIncomplete(_ ledger: LedgerHistory) -> Bool {
            groundTruth.view?.ledger(ledger.id) == nil && ledger.tasks.values.contains { $0.end == nil }
        }
        guard checkers.inspector.hasAllEntries,
            !groundTruth.applies(.historyGap, if: ledgers.contains(where: isIncomplete))
        else { return }
        if let problem = archiveChecker?.firstMismatch(with: ledgers) {
            recordViolation(Violation(.falseArchive, problem, at: world.now))
        }
    }

    /// Arranges for `ScheduleChecker` to observe part of the phase after the faults are healed. Afterwards, deletes all
    /// schedules of recurring tasks.
    private func scheduleCheckOfRecurringTasks() {
        guard plan.options["schedules"] > 0 else { return }
        world.schedule(after: .milliseconds(Int64(plan.healedMilliseconds) * 28 / 100)) { [self] in
            checkers.schedules.startObserving(
                isClusterHealthy: healthyAt != nil && finalChecker.viewDisagreement == nil)
        }
        world.schedule(after: .milliseconds(Int64(plan.healedMilliseconds) * 49 / 100)) { [self] in
            recordViolation(checkers.inspector.inspectAllNodes())
            recordViolation(checkers.schedules.stopObservingAndCheckFirings())
            clients?.deleteAllSchedules()
            // Keep deleting schedules periodically. On a slow network, an unconfirmed request may be applied much later
            // and recreate a schedule.
            repeatEvery(.seconds(20)) { [self] in
                if groundTruth.view?.settings.schedules.isEmpty == false { clients?.deleteAllSchedules() }
            }
        }
    }

    private var finalChecker: FinalChecker {
        guard let clients else { preconditionFailure("connectObservers() must run before the final checks") }
        return FinalChecker(
            world: world, groundTruth: groundTruth, inspector: checkers.inspector, memory: checkers.memory,
            placement: checkers.placement, submissions: submissions,
            exemptions: checkers.responses.exemptions,
            clients: clients, allowsDataLoss: plan.allowsDataLoss)
    }

    /// Runs the simulation until `condition` holds, a violation occurs or `limit` has passed. Returns whether the
    /// condition held.
    @discardableResult
    private func advanceTime(until condition: () -> Bool, atMost limit: Duration) -> Bool {
        var holds = false
        let budget = world.eventCount + Self.maxEventsPerSecond * UInt64(max(1, limit.milliseconds / 1000))
        world.run(
            until: {
                if violation != nil || checkers.runs.firstViolation != nil { return true }
                if world.eventCount > budget {
                    recordViolation(
                        Violation(
                            .hung, "the event budget was exhausted after \(world.eventCount) events", at: world.now))
                    return true
                }
                holds = condition()
                return holds
            }, atMost: limit)
        recordViolation(checkers.runs.firstViolation)
        return holds
    }

    private func repeatEvery(_ interval: Duration, _ action: @escaping @Sendable () -> Void) {
        world.schedule(after: interval) { [self] in
            action()
            if violation == nil { repeatEvery(interval, action) }
        }
    }

    // MARK: Report

    /// Returns the report for a violated `invariant()`. Reads no node state, because the violation interrupted an event.
    func makeReport(failedAssertion message: String) -> SimulationReport {
        var report = SimulationReport(seed: plan.seed)
        report.seconds = Double(world.now.nanoseconds) / 1e9
        report.failure = SimulationReport.Failure(
            property: Invariant.assertionFailed.rawValue, meaning: Invariant.assertionFailed.meaning, detail: message,
            seconds: report.seconds)
        report.plan = plan.description
        report.lastEvents = eventLog.lines
        return report
    }

    private func addViolation(to report: inout SimulationReport) {
        guard let violation else { return }
        report.failure = SimulationReport.Failure(
            property: violation.invariant.rawValue, meaning: violation.invariant.meaning, detail: violation.detail,
            seconds: Double(violation.at.nanoseconds) / 1e9)
        report.plan = plan.description
        report.lastEvents = eventLog.lines
    }

    private func makeReport() -> SimulationReport {
        var report = SimulationReport(seed: plan.seed)
        addViolation(to: &report)
        report.traceHash = world.traceHash
        report.seconds = Double(world.now.nanoseconds) / 1e9
        report.events = world.eventCount
        report.nodes = world.nodes.count
        for (kind, count) in injector.injectedCounts { report.faults[kind.rawValue] = count }
        for (kind, count) in injector.weakenedCounts { report.spared[kind.rawValue] = count }
        for (cause, count) in checkers.runs.duplicates { report.duplicates[cause.rawValue] = count }
        report.secondsToFaults = faultsAt.map { Double($0.nanoseconds) / 1e9 }
        if let healedAt, let healthyAt { report.secondsToHealth = Double((healthyAt - healedAt).nanoseconds) / 1e9 }
        report.worstGap = gaps.longestSeconds
        guard let counters = clients?.counters else { return report }
        if violation == nil, finalChecker.isClusterDestroyed {
            report.inconclusiveReason = "the faults destroyed the whole cluster"
        }
        groundTruth.applies(.dataLoss, if: plan.allowsDataLoss || !groundTruth.exemptLedgers.isEmpty)
        for cause in checkers.runs.duplicates.keys {
            groundTruth.applies(cause == .unreliableNetwork ? .workerRepeat : .repeatAfterFault)
        }
        report.exemptions = groundTruth.appliedExemptions.map(\.rawValue).sorted()
        report.counts = [
            "tasks": counters.accepted, "submissions rejected": counters.rejected, "unconfirmed": counters.unconfirmed,
            "without response": counters.withoutResponse, "lookups": counters.lookups,
            "lookups unavailable": counters.unavailable,
            "views": groundTruth.viewCount, "aging rounds": agingRounds,
            "failovers": groundTruth.failoverCount,
            "node starts": world.nodes.reduce(0) { $0 + $1.startCount },
            "settings changes": counters.settings, "settings changes applied": counters.settingsDone,
            "schedule changes": counters.schedules, "schedule changes applied": counters.schedulesDone,
            "callbacks": world.observations.callbacks.count, "firings": submissions.schedules.firings,
            "subscription changes": counters.subscriptions, "messages": counters.messages,
            "message tasks": submissions.topics.taskCount,
            "workflow additions": world.observations.additions.count + submissions.workflows.additions.count,
            "earlier-state queries": counters.earlierStateQueries,
            "task lists": counters.completeLists, "archive records": archiveChecker?.lines.count ?? 0,
            "backups": counters.backups,
            "completions in history": archiveChecker?.completed ?? 0,
            "worker outcomes": workers?.finished ?? 0, "large results": world.largeResultCount,
            "scenario tasks checked": checkedScenarioTasks,
            "unique-key requests": scenarioClients?.sent.requests.values.count { $0.acceptedAt != nil } ?? 0,
            "external completions": scenarioClients?.sent.completions.count { $0.isRecorded == true } ?? 0,
            "attempts suspended": world.observations.runs.count { $0.end == .suspended },
            "workflows retried": scenarioClients?.sent.workflows.values.reduce(0) { $0 + $1.retriesConfirmed } ?? 0,
            "runs with critical memory": groundTruth.wasMemoryCritical ? 1 : 0,
            "ledgers destroyed": groundTruth.exemptLedgers.count,
            "forced recoveries": clusterOperator.recoveryCount,
            "recoveries with --give-up": clusterOperator.giveUpCount,
        ]
        for start in checkers.tenants.keys.starts where start.key != nil {
            guard let source = tenantClients?.requests[start.numbers[0]].source else { continue }
            report.counts["keyed starts (\(source.rawValue))", default: 0] += 1
        }
        if hasPassedDrill { report.counts["\(plan.options.drill.rawValue) drills"] = 1 }
        report.counts.merge(checkers.counts, uniquingKeysWith: +)
        return report
    }
}
