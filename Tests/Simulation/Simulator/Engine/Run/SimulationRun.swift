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
    /// How long a cluster that is short of replicas waits before it declares a damaged payload lost.
    private static let payloadRecoveryPeriod = Duration.seconds(600)
    /// The event budget per virtual second. Exceeding the budget indicates a livelock.
    static let maxEventsPerSecond: UInt64 = 400_000

    let plan: SimulationPlan
    let world: World
    let groundTruth: GroundTruth
    let eventLog: EventLog
    let submissions = Submissions()
    let checkers: RunCheckers
    let clusterOperator: SimulatedOperator
    let injector: FaultInjector
    var clients: Clients?
    var workers: SimulatedWorkers?
    var sqsClients: SQSClients?
    var scenarioClients: ScenarioClients?
    var tenantClients: TenantClients?
    /// The backup with the most unfinished tasks of `TenantClients`.
    var busiestBackup: ExportChecker?
    private(set) var checkedScenarioTasks = 0
    private(set) var hasPassedDrill = false
    private(set) var agingRounds = 0
    var violation: Violation?
    private(set) var faultsAt: Instant?
    private(set) var healedAt: Instant?
    private(set) var healthyAt: Instant?
    /// Whether all nodes had one complete view at the last poll.
    private var hasCompleteView = false
    var gaps = AcceptanceGaps()
    private(set) var archiveChecker: TaskArchiveChecker?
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
        if violation == nil, !finalChecker.isClusterDestroyed {
            recordViolation(tenantClients.flatMap { checkers.tenants.finalViolation(for: $0.requests) })
            recordViolation(checkers.messages.finalViolation())
            checkTaskArchive()
            runDrill()
        }
        recordViolation(checkers.payloads.finalViolation())
        var report = makeReport()
        world.shutDown()
        guard violation == nil else { return report }
        report.counts["starts after restores"] = restoreBusiestBackup()
        addViolation(to: &report)
        return report
    }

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
        inspectSettledCluster()
        let recoveryTimeout = Self.recoveryTimeout * (groundTruth.isNetworkReliable ? 1 : 3)
        var (unrepairedResults, lastRepair): (Int?, Instant?) = (nil, nil)
        while violation == nil, let last = finalChecker.firstViolation() {
            // Each large result takes several round trips to verify and repair, so keep running while their number falls.
            if last.invariant == .resultLost {
                let count = finalChecker.unrepairedResultCount
                if let unrepairedResults, count < unrepairedResults { lastRepair = world.now }
                unrepairedResults = min(count, unrepairedResults ?? count)
                if let lastRepair, world.now - lastRepair < .seconds(30) {
                    advanceTime(until: { false }, atMost: .seconds(5))
                    inspectSettledCluster()
                    continue
                }
            }
            // A short run may end before the cluster has had time to recover, so extend the run up to the timeout.
            let isAboutPlacement = last.invariant == .zoneLossFatal || last.invariant == .needlessMove
            var timeout = recoveryTimeout + (isAboutPlacement ? PlacementChecker.longestAvoidance : .zero)
            // A node whose clock has jumped back may start a delay again when it restarts.
            if last.invariant == .notDrained, groundTruth.lastClockJump != nil, let healedAt {
                timeout += healedAt - .zero
            }
            let awaitsPayload = last.invariant == .notDrained && mayAwaitLostPayload
            if awaitsPayload { timeout += Self.payloadRecoveryPeriod }
            guard last.invariant.mayResolveWithTime, let healedAt, world.now - healedAt < timeout else {
                return recordViolation(last)
            }
            groundTruth.applies(
                isAboutPlacement ? .avoidedNode : awaitsPayload ? .dataLoss : .clockJump,
                if: world.now - healedAt >= recoveryTimeout)
            advanceTime(until: { false }, atMost: .seconds(5))
            inspectSettledCluster()
        }
    }

    /// Whether a task with a damaged payload may be waiting for a replica that will never return.
    private var mayAwaitLostPayload: Bool {
        injector.injectedCounts[.payloadRot] != nil
            && groundTruth.view.map { $0.members.count < $0.settings.copies } == true
    }

    /// Inspects the nodes once no view or ledger entry is still on its way to one of them.
    private func inspectSettledCluster() {
        advanceTime(until: { finalChecker.viewDisagreement == nil }, atMost: .seconds(2))
        recordViolation(checkers.inspector.inspectAllNodes())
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

    var finalChecker: FinalChecker {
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
}
