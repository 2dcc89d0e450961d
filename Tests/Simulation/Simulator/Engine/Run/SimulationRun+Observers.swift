import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Passes the clients' responses and the handlers' runs to the checkers.
extension SimulationRun {
    func connectObservers() {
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

    func recordViolation(_ newViolation: Violation?) {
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
}
