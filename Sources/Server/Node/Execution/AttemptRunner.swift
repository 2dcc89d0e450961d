import ApusEventLoop
import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import ApusWorkStealing

/// Runs the handlers of the attempts that `SlotPool` has given a slot, enforces their timeouts, and returns their outcomes
/// to the pool.
actor AttemptRunner: NodeActor {
    nonisolated let node: NodeContext

    private struct Run {
        let task: Task<Void, Never>
        var timer: any ScheduledAction
        let dispatchedAt: Instant
        let attemptStart: AttemptStart
        let taskType: String
        var isTimedOut = false

        var startedAt: Instant { attemptStart.time ?? dispatchedAt }
    }

    private nonisolated let handlers: [String: any TaskHandler]
    private var runs: [AttemptID: Run] = [:]  // Bound: at most one entry per slot, plus one per hung handler.
    /// The attempts that wait for their payloads, and have not been stopped.
    private var loadingAttempts: Set<AttemptID> = []  // Bound: one entry per slot.
    /// Progress that has not been sent to the owners yet.
    var progress: [AttemptID: TaskProgress] = [:]  // Bound: at most one entry per running attempt.
    private var durations = MeanDurations()
    private var isStopped = false

    init(_ node: NodeContext, handlers: [any TaskHandler]) {
        self.node = node
        self.handlers = Dictionary(handlers.map { ($0.taskType, $0) }, uniquingKeysWith: { _, last in last })
        isolableTypes = Set(handlers.lazy.filter { $0.subprocessHandler != nil }.map(\.taskType))
    }

    /// The task types that this node runs.
    nonisolated var taskTypes: [String] { handlers.keys.filter(hasHandler).indexSorted() }
    /// The task types that can run in a subprocess.
    nonisolated let isolableTypes: Set<String>
    nonisolated func hasHandler(forTaskType type: String) -> Bool {
        handlers[type] != nil && !(node.configuration.hasBuiltinHandlers && node.capabilities.isReplaced(type))
    }
    nonisolated func runsInline(_ spec: TaskSpec) -> Bool {
        handlers[spec.type]?.runsInline(spec) == true && hasHandler(forTaskType: spec.type)
    }
    func isRunning(_ attempt: AttemptID) -> Bool { runs[attempt] != nil }

    /// The number of running attempts that have not yet taken much longer than their type usually does.
    var slotsFreeingSoon: Int {
        let now = node.now
        return runs.values.count { run in
            durations.hasSamples(forTaskType: run.taskType)
                && now - run.startedAt <= durations.meanDuration(ofTaskType: run.taskType) * 2
        }
    }

    func expectedDuration(ofTypes types: some Sequence<String>) -> Duration {
        types.reduce(.zero) { $0 + durations.meanDuration(ofTaskType: $1) }
    }

    func stop() {
        isStopped = true
        // Cancel in a deterministic order, because it determines the order in which handlers finish.
        for attempt in runs.keys.indexSorted(by: { ($0.id, $0.token) < ($1.id, $1.token) }) {
            runs[attempt]?.task.cancel()
            runs[attempt]?.timer.cancel()
        }
    }

    func cancelHandler(of attempt: AttemptID) { runs[attempt]?.task.cancel() }

    func stopAttempt(_ attempt: AttemptID) {
        cancelHandler(of: attempt)
        loadingAttempts.remove(attempt)
    }

    /// Starts an attempt once its payload is loaded. The attempt occupies its slot meanwhile, and is released if it is
    /// stopped, or if this node loses its permit or the ledger.
    private func loadPayloadAndStartAttempt(_ assignment: Assignment) {
        let (attempt, pass) = (assignment.attempt, node.permitManager.gate.pass)
        loadingAttempts.insert(attempt)
        node.queue.onLoop { queue in
            queue.loadPayloads(forDeliveryOf: [assignment]) { @Sendable [self] loaded in
                node.scheduler.execute {
                    self.onLoop { runner in
                        guard runner.loadingAttempts.remove(attempt) != nil, let loaded = loaded.first,
                            !runner.isStopped,
                            !runner.node.slots.onLoop({ $0.pausedQueues.contains(loaded.spec.queue) }),
                            runner.node.queue.onLoop({ $0.owner.term(of: attempt.ledger) })
                                == attempt.token.term,
                            runner.node.permitManager.gate.isOpen(for: pass, at: runner.node.scheduler.boottime)
                        else { return runner.finishAttempt(attempt, outcome: .released) }
                        runner.startAttempt(loaded)
                    }
                }
            }
        }
    }

    func startAttempt(_ assignment: Assignment) {
        guard assignment.spec.hasUsablePayload else { return loadPayloadAndStartAttempt(assignment) }
        let attempt = assignment.attempt
        guard let handler = handlers[assignment.spec.type], hasHandler(forTaskType: assignment.spec.type) else {
            // This node has no handler for the task's type, which the owner did not know, so return the task to the
            // owner. Do so asynchronously, because `LeaseHolder` is still in the middle of assigning slots.
            return node.scheduler.execute { [node] in node.slots.onLoop { $0.releaseAttempt(attempt) } }
        }
        var prepared = TaskAttempt(
            id: assignment.id, spec: assignment.spec, token: assignment.token,
            deadline: Timestamp(
                milliseconds: node.timestamp.milliseconds + assignment.spec.handlerTimeout.milliseconds),
            workDirectory: node.configuration.workDirectory, node: node.name, parents: parentTasks(of: assignment),
            workflow: ChildTaskSubmitter(node: node).workflowAccess(of: assignment), checkpoint: assignment.checkpoint,
            reporter: makeProgressReporter(for: attempt),
            fetchResult: { [node] id in await node.taskService.result(of: id) })
        prepared.number = assignment.attemptNumber
        prepared.awaited = assignment.awaited
        prepared.lease = WorkerLease(attempt: attempt, holder: node.identity)
        prepared.isLastAttempt = assignment.isLastAttempt
        prepared.cluster = HandlerAccess(node: node)
        let input = prepared
        let scheduler = node.scheduler
        let gate = node.permitManager.gate
        let pass = gate.pass
        let attemptStart = AttemptStart()
        let executor = handler.runsInline(assignment.spec) ? scheduler.taskExecutor : node.handlerExecutor
        let task = Task.detached(executorPreference: executor) { [self] in
            // Check again that this node is still permitted to start tasks. The event loop has already checked, but the
            // permit may have expired while this thread was delayed.
            let mayStart =
                gate.isOpen(for: pass, at: scheduler.boottime) && attemptStart.tryMarkStarted(at: scheduler.now)
            let outcome =
                mayStart
                ? await runHandler(handler, input: input, attemptID: attempt, isCrashSuspect: assignment.isSuspect)
                : .released
            scheduler.execute { self.onLoop { $0.finishAttempt(attempt, outcome: outcome) } }
        }
        let timer = scheduleTimeoutCheck(
            of: attempt, spec: assignment.spec, after: assignment.spec.handlerTimeout)
        runs[attempt] = Run(
            task: task, timer: timer, dispatchedAt: node.now, attemptStart: attemptStart, taskType: assignment.spec.type
        )
    }

    private func scheduleTimeoutCheck(of attempt: AttemptID, spec: TaskSpec, after delay: Duration)
        -> any ScheduledAction
    {
        node.scheduler.schedule(after: delay) { [self] in enforceTimeout(of: attempt, spec: spec) }
    }

    private func parentTasks(of assignment: Assignment) -> [ParentTask] {
        zip(assignment.spec.dependencies.parents, assignment.parents).map { id, outcome in
            ParentTask(
                id: id, status: outcome?.end.name, result: outcome?.result, resultBytes: Int(outcome?.resultBytes ?? 0),
                failure: outcome?.failure.map { ($0.type, $0.message) })
        }
    }

    /// Cancels an attempt's handler if its timeout has elapsed, and otherwise schedules another check. If the handler
    /// has not even started for lack of a thread, the task is released so that another node can run it.
    private func enforceTimeout(of attempt: AttemptID, spec: TaskSpec) {
        guard let run = runs[attempt] else { return }
        if run.attemptStart.tryMarkReleased() {
            node.logger.warning(
                "no thread was available for a handler, because other handlers are blocking all threads",
                metadata: ["task": "\(attempt.id)", "type": "\(spec.type)"])
            // Return the task to its owner now. Its slot stays occupied until a thread finally picks up the attempt and
            // finds that it was released.
            return node.slots.onLoop { $0.abandonAttempt(attempt, reporting: .released) }
        }
        let remaining = spec.handlerTimeout - (node.now - run.startedAt)
        guard remaining > .zero else { return cancelTimedOutAttempt(attempt, spec: spec) }
        runs[attempt]?.timer = scheduleTimeoutCheck(of: attempt, spec: spec, after: remaining)
    }

    /// Cancels a handler that timed out. If the handler does not return within the grace period, the timeout is
    /// reported anyway.
    private func cancelTimedOutAttempt(_ attempt: AttemptID, spec: TaskSpec) {
        guard let run = runs[attempt] else { return }
        runs[attempt]?.isTimedOut = true
        run.task.cancel()
        let outcome = AttemptOutcome.failed(spec.timeoutFailure())
        let grace = node.scheduler.schedule(after: Limits.cancellationGrace) { [self] in
            guard runs[attempt] != nil else { return }
            node.logger.error(
                "a handler is still running after it was told to stop",
                metadata: ["task": "\(attempt.id)", "type": "\(spec.type)"])
            node.slots.onLoop { $0.abandonAttempt(attempt, reporting: outcome) }
        }
        runs[attempt]?.timer = grace
    }

    private func finishAttempt(_ attempt: AttemptID, outcome: AttemptOutcome) {
        guard !isStopped else { return }
        let run = runs.removeValue(forKey: attempt)
        run?.timer.cancel()
        // A released attempt never called its handler, so skip the run time statistics and the timeout handling.
        guard let run, outcome != .released else { return node.slots.onLoop { $0.releaseAttempt(attempt) } }
        let (elapsed, isTimedOut) = (node.now - run.startedAt, run.isTimedOut)
        durations.record(elapsed, forTaskType: run.taskType)
        node.slots.onLoop { $0.finishAttempt(attempt, outcome: outcome, after: elapsed, isTimedOut: isTimedOut) }
    }
}

extension Limits {
    /// How long a cancelled handler has to return before it is abandoned.
    static let cancellationGrace = Duration.seconds(5)
}
