public import ApusPrimitives

/// The state of one task in a ledger, which results from applying the task's events.
///
/// States: `blocked` -> `scheduled` -> `pending` -> `processing` -> `completed` or `failed`. A failed attempt returns
/// the task to `scheduled` until its retry is due, and an interruption returns it to `pending`. `cancelled` and
/// `expired` finish a task without a result. Only a manual retry leaves a final state, and starts a new run.
public struct TaskRecord: Hashable, Sendable {
    public let id: TaskID
    public package(set) var spec: TaskSpec
    public internal(set) var status: TaskStatus
    /// The time that orders the task in the ready queue. It is unchanged by automatic retries, interruptions and
    /// failovers. A manual retry resets it, because old dead letters would otherwise overtake all new tasks.
    public internal(set) var enqueuedAt: Instant
    /// When a `scheduled` task may start, or when a suspended task's wait times out. Nil if the task is not waiting for
    /// a time.
    public package(set) var due: Instant?
    /// The latest time at which the task may start. Nil if it has no deadline, which is also the default after a manual
    /// retry.
    public package(set) var expires: Instant?
    /// The number of the current run. A manual retry starts a new run.
    public package(set) var run: UInt32 = 1
    /// The number of times that the task's priority or start time was changed.
    public package(set) var changes: UInt32 = 0
    public package(set) var isCancelRequested = false
    /// Whether the task waits behind other tasks with the same ordering key.
    public package(set) var isBlockedByOrderingKey = false
    /// Whether a webhook delivery task was created for this run's outcome. See `TaskOwner+Webhooks.swift`.
    public package(set) var hasCallbackDelivery = false
    /// Whether this is a workflow that is being restored from a backup file, and some of its steps have not arrived
    /// yet. See `TaskOwner+Restore.swift`.
    public package(set) var isBeingRestored = false
    /// The task's position among the tasks with the same ordering key, or 0 if it has no ordering key.
    public package(set) var ordinal: UInt64 = 0
    /// The outcomes of the task's dependencies, in the order of `spec.dependencies.parents`. A nil element means that
    /// the parent's outcome is not known yet.
    public package(set) var parents: [ParentOutcome?] = []
    var executionState = Boxed<ExecutionState>()

    public init(_ acceptance: Acceptance) {
        id = acceptance.id
        spec = acceptance.spec
        enqueuedAt = acceptance.enqueuedAt
        due = acceptance.due
        expires = acceptance.expires
        parents = Array(repeating: nil, count: spec.dependencies.parents.count)
        status = !parents.isEmpty || spec.startsBlocked ? .blocked : acceptance.due == nil ? .pending : .scheduled
    }

    /// Creates a record for a decoder, which then sets the remaining fields.
    package init(id: TaskID, spec: TaskSpec, status: TaskStatus, enqueuedAt: Instant) {
        self.id = id
        self.spec = spec
        self.status = status
        self.enqueuedAt = enqueuedAt
    }

    /// Removes duplicates from the task's list of parents. An earlier release accepted tasks that list a parent twice,
    /// and such a task would wait forever.
    package mutating func removeDuplicateParents() {
        spec.dependencies.removeDuplicateParents(andTheirOutcomes: &parents)
    }

    /// A copy of the record without its payload, result, logs and history, for listings. A page of full records could take a
    /// gigabyte.
    public var summary: TaskRecord {
        var copy = self
        copy.spec.payload = []
        copy.result = nil
        copy.checkpoint = []
        if failure != nil { copy.failure?.logs = [] }
        copy.parents = parents.map { $0?.withoutResult }
        if !awaited.isEmpty {
            copy.awaited = awaited.map {
                Awaited(id: $0.id, signal: $0.signal, outcome: $0.outcome?.withoutResult, isOpen: $0.isOpen)
            }
        }
        if let part = spec.workflow { copy.spec.workflow = part.withoutPayloads }
        copy.history = TaskHistory()
        return copy
    }

    /// A copy of the record with only the fields needed to display a workflow's graph, so that 1,000 records fit in one
    /// message.
    public var graphSummary: TaskRecord {
        var copy = summary
        copy.parents = parents.map { _ in nil }
        copy.awaited = []
        copy.failure = failure?.truncated
        copy.progress?.note = nil
        if spec.workflow?.isStep == true { copy.spec.metadata = [] }
        return copy
    }

    /// A copy of the record without its payload and result, but with its history and logs. This is enough to explain why the
    /// task waits and what has happened to it.
    public var summaryWithHistory: TaskRecord {
        var copy = summary
        copy.history = history
        copy.failure = failure
        return copy
    }

    /// A copy of the record that hides the task's outcome, so that the task appears unfinished. Clients see this copy
    /// until the outcome may be shown. The copy only approximates the task's earlier state.
    public var withoutOutcome: TaskRecord {
        var copy = self
        copy.status = spec.kind.isRunnable && !lacksClaimedKey ? .pending : .blocked
        copy.finishedAt = nil
        copy.result = nil
        copy.failure = nil
        copy.finalToken = nil
        copy.hasCallbackDelivery = false
        return copy
    }

    /// Whether the outcome comes from a client or from a duplicate, so that `finalToken` belongs to no attempt.
    public var finishesWithoutAttempt: Bool { spec.kind.isCompletedExternally || mergedInto != nil }

    /// The executor to show to users. For a merged task, `worker` is only the node that copied the outcome.
    public var displayedWorker: NodeName? { mergedInto == nil ? worker : nil }

    /// The number of attempts in this run that are known to have started.
    public var startedAttempts: UInt32 {
        let idle = unstartedLeases + (lease?.isStarted == false ? 1 : 0)
        return attempts > idle ? attempts - idle : 0
    }

    /// Whether a lease of this run ended without a report of either its start or its return. The task may have crashed
    /// its executor before that could report the start.
    var hasUnreportedLease: Bool { unstartedLeases > returnedLeases }

    /// Whether the task has failed permanently, and can be inspected and retried.
    var isDeadLetter: Bool { status == .failed && spec.kind.isCounted }

    /// Whether a retryable failure of the current attempt leads to another attempt.
    var hasRetriesLeft: Bool { failures < spec.retry.maxRetries && spec.delivery == .atLeastOnce }

    /// The number of automatic retries that this run has used. The failure that ends the run uses none.
    public var retriesUsed: UInt32 { status == .failed && failures > 0 ? failures - 1 : failures }

    /// Whether the task is in backoff after a failed attempt.
    var isRetrying: Bool { status == .scheduled && failures > 0 && attempts > 0 && failure != nil }

    /// When the task's outcome expires under its `resultTTL`. Nil for unfinished tasks and dead letters.
    var retainedUntil: Timestamp? {
        guard status.isFinal, !isDeadLetter, let finishedAt else { return nil }
        // Keep the outcome for at least 500 ms, so that a waiting client receives it even with `result_ttl: 0`.
        return Timestamp(milliseconds: finishedAt.milliseconds &+ max(Int64(clamping: spec.resultTTL), 500))
    }

    /// Whether the task represents a signal that was sent or a file that was uploaded, and holds that value as its
    /// result.
    var isStoredValue: Bool { status == .completed && spec.kind.storesValue }

    /// Whether the task was interrupted so often that it may be crashing its nodes, and must therefore run alone on a
    /// node.
    public var isSuspectedPoison: Bool { interruptionsSinceProgress >= Limits.interruptionsBeforeIsolation }
    /// How many tasks, including this one, a worker may run while it holds this task. Nil if there is no limit. A crash
    /// makes suspects of all tasks of a worker, which may be hundreds, so they first run in groups, and only then alone.
    var maxRunningOnWorker: UInt32? {
        guard isSuspectedPoison else { return nil }
        return interruptionsSinceProgress == Limits.interruptionsBeforeIsolation ? Limits.suspectsPerWorker : 1
    }
    /// The number of interruptions since the task last saved a new checkpoint or suspended itself. Only these
    /// interruptions can fail the task as poison (presumed to crash its nodes), because a task that makes progress is
    /// merely long-running.
    public var interruptionsSinceProgress: UInt32 {
        interruptions > interruptionsBeforeProgress ? interruptions - interruptionsBeforeProgress : 0
    }

    /// The node or worker that most recently had its lease on this task revoked. That executor has not reported a
    /// result, so it may still start the task. Nil if the latest attempt is still leased, or ended with a report from
    /// its executor.
    var lastRevokedHolder: NodeName? {
        if status == .cancelled || status == .failed, finalToken != nil { return worker }
        guard lease == nil, let entry = history.entries.last(where: { $0.token != nil }) else { return nil }
        switch entry.kind {
        case .interrupted, .ended(.cancelled, _), .ended(.failed, _): return entry.node
        case .attemptFailed, .ended, .retried, .changed, .cancelRequested, .released, .suspended: return nil
        }
    }

    /// The approximate size in bytes.
    public var cost: Int {
        400 + spec.cost + executionCost + parents.reduce(0) { $0 + ($1?.cost ?? 0) }
    }

    /// The fencing token under which the registry stores the task's outcome. A later run has a greater token.
    public var resultToken: FencingToken {
        guard let finalToken, finalToken.run == run else { return FencingToken(run: run, term: Term(0), attempt: 0) }
        return finalToken
    }

    /// Applies an event of this task. An event that is invalid in the current state is ignored, because it may come
    /// from a peer. A correct owner never records such an event.
    mutating func apply(_ event: LedgerEvent) {
        let (oldStatus, oldRun) = (status, run)
        applyWithoutInvariantCheck(event)
        invariant(
            isLegalTransition(from: oldStatus, inRun: oldRun, by: event),
            "task \(id) went from \(oldStatus.name) in run \(oldRun) to \(status.name) in run \(run) by \(event)")
    }

    /// Returns whether the change from `oldStatus` and `oldRun` to the task's current status and run is a legal result
    /// of `event`. The result must be true even after an invalid event, because such an event changes nothing.
    private func isLegalTransition(from oldStatus: TaskStatus, inRun oldRun: UInt32, by event: LedgerEvent) -> Bool {
        if run != oldRun {
            guard case .retried = event, run == oldRun &+ 1 else { return false }
            // A retry makes a finished task unfinished again. A workflow can also be retried while it is unfinished,
            // and then keeps its status.
            return oldStatus.isFinal ? !status.isFinal && status != .processing : status == oldStatus
        }
        if status == oldStatus { return true }
        if oldStatus.isFinal || oldStatus == .processing && lease != nil { return false }
        if status.isFinal { return lease == nil && due == nil && finishedAt != nil }
        switch (status, event) {
        case (.pending, _), (.scheduled, _), (.processing, .leased), (.blocked, .suspended): return true
        default: return false
        }
    }

    private mutating func applyWithoutInvariantCheck(_ event: LedgerEvent) {
        if case .duplicateDiscarded = event { duplicatesDiscarded &+= 1 }
        if case .logsAttached(_, let token, let logs) = event { attachLogs(logs, toAttempt: token) }
        guard !status.isFinal else {
            switch event {
            case .retried(_, let run, let enqueuedAt, let at, let timing):
                startNewRun(run, enqueuedAt: enqueuedAt, at: at, timing: timing)
            case .resultMoved(_, let token, let holders): setDetachedResultHolders(forAttempt: token, to: holders)
            case .callbackCreated: hasCallbackDelivery = true
            case .amended(_, let change): applyAmendment(change)
            default: break
            }
            return
        }
        switch event {
        case .accepted, .acceptedTogether, .keysBound, .keysRemoved, .duplicateDiscarded, .evicted, .resultMoved,
            .callbackCreated:
            break
        case .restored, .logsAttached: break
        case .retried(_, let run, _, let at, _):
            guard spec.kind == .workflow, run == self.run &+ 1 else { return }
            self.run = run
            history.append(TaskHistory.Entry(kind: .retried, at: at, run: run))
            isRestartingSteps = true
        case .amended(_, let change):
            applyAmendment(change)
        case .suspended(_, let token, let suspension, let due, let at):
            guard lease?.token == token else { return }
            moveAttemptToHistory(
                as: .suspended(isBlocked: !suspension.awaited.isEmpty), token: token, at: at, nextStart: due)
            lease = nil
            suspend(suspension, until: due)
        case .released(_, let at):
            if isSuspended {
                resumeFromSuspension(at: at)
            } else if spec.kind == .workflow {
                isRestartingSteps = false
            } else {
                stopWaitingForStepGroup(at: at)
            }
        case .workflowFailing(_, let step, _):
            failedBy = step
        case .workflowEnded(_, let status, let failure, let at, let steps):
            guard status.isFinal else { return }
            if steps > 0 { stepCount = steps }
            self.failure = failure
            finish(as: status, token: nil, at: at)
        case .leased(_, let lease):
            status = .processing
            due = nil
            executionState.updateValue(isSettingDefault: false) { state in
                (state.lease, state.worker) = (lease, lease.holder.name)
                (state.leasedAt, state.startedAt) = (lease.at, lease.isStarted ? lease.at : nil)
                state.attempts &+= 1
            }
        case .started(_, let token, let at, let leaseMilliseconds):
            guard lease?.token == token else { return }
            executionState.updateValue(isSettingDefault: false) { state in
                if let leaseMilliseconds { state.lease?.workerLeaseMilliseconds = leaseMilliseconds }
                state.lease?.isStarted = true
                state.startedAt = at
            }
        case .leaseDeadlineChanged(_, let token, let deadline):
            guard lease?.token == token, lease?.deadline != nil else { return }
            lease?.deadline = deadline
        case .checkpointSaved(_, let token, let checkpoint, let sequence):
            guard lease?.token == token else { return }
            if sequence > 0 { lease?.checkpointSequence = sequence }
            if checkpoint != self.checkpoint { interruptionsBeforeProgress = interruptions }
            self.checkpoint = checkpoint
        case .completed(_, let token, let result, let executor, let at):
            interruptCurrentAttempt(ifSupersededBy: token, at: at)
            if hasRareFields { awaited = [] }
            executionState.updateValue(isSettingDefault: false) { state in
                (state.result, state.worker, state.checkpoint, state.failure) = (result, executor, [], [])
            }
            finish(as: .completed, token: token, at: at)
        case .failed(_, let token, let failure, let executor, let at):
            interruptCurrentAttempt(ifSupersededBy: token, at: at)
            self.failure = failure
            if let executor { worker = executor }
            failures &+= 1
            finish(as: .failed, token: token, at: at)
        case .rescheduled(_, let token, let failure, let due, let at):
            guard lease?.token == token else { return }
            moveAttemptToHistory(as: .attemptFailed(failure), token: token, at: at, nextStart: due)
            self.failure = failure
            failures &+= 1
            lease = nil
            status = .scheduled
            self.due = due
        case .interrupted(_, let token, let isBlamed, let at, let isReturned):
            if token == .inLostLedger { interruptions &+= 1 }
            guard lease?.token == token else { return }
            if isReturned {
                lease?.isStarted = false
                startedAt = nil
            }
            moveAttemptToHistory(as: .interrupted(isBlamed: isBlamed), token: token, at: at)
            if isBlamed { interruptions &+= 1 }
            if lease?.isStarted == false { unstartedLeases &+= 1 }
            if isReturned { returnedLeases &+= 1 }
            lease = nil
            status = .pending
        case .cancelRequested(_, let at):
            isCancelRequested = true
            history.append(TaskHistory.Entry(kind: .cancelRequested, at: at, run: run))
        case .changed(_, let priority, let due, let at):
            guard status != .processing else { return }
            let entry = TaskHistory.Entry(
                kind: .changed(priority, from: spec.priority), at: at, run: run, due: due)
            spec.priority = priority
            changes &+= 1
            self.due = due
            if status != .blocked { status = due == nil ? .pending : .scheduled }
            history.append(entry)
        case .cancelled(_, let at):
            finish(as: .cancelled, token: lease?.token, at: at)
        case .expired(_, let at):
            finish(as: .expired, token: lease?.token, at: at)
        case .dependencyEnded(_, let parent, let outcome, let at):
            applyParentOutcome(outcome, of: parent, at: at)
        }
    }

    private mutating func setDetachedResultHolders(forAttempt token: FencingToken, to holders: [StoreHolder]) {
        guard finalToken == token, var detached = result?.detached else { return }
        detached.holders = holders
        result = .detached(detached)
    }

    mutating func finish(as status: TaskStatus, token: FencingToken?, at: Timestamp) {
        self.status = status
        executionState.updateValue(isSettingDefault: false) {
            ($0.finalToken, $0.finishedAt, $0.lease) = (token, at, nil)
        }
        due = nil
        isBlockedByOrderingKey = false
    }

    /// Appends the current attempt to the history.
    private mutating func moveAttemptToHistory(
        as kind: TaskHistory.Entry.Kind, token: FencingToken?, at: Timestamp, nextStart: Instant? = nil
    ) {
        history.append(
            TaskHistory.Entry(
                kind: kind, at: at, run: run, token: token, node: token == nil ? nil : worker, leasedAt: leasedAt,
                startedAt: leasedAt == nil ? nil : startedAt, due: nextStart,
                returnedLeases: returnedLeases(before: token)))
        leasedAt = nil
    }

    /// Records the current attempt as interrupted, unless `token` is that attempt's token. The tokens differ when an
    /// earlier, abandoned attempt finishes the task.
    private mutating func interruptCurrentAttempt(ifSupersededBy token: FencingToken?, at: Timestamp) {
        guard let current = lease?.token, current != token else { return }
        moveAttemptToHistory(as: .interrupted(isBlamed: false), token: current, at: at)
    }

    /// Starts a new run of the task after a manual retry. The documentation of `RunTiming` lists the fields that are
    /// kept and reset.
    private mutating func startNewRun(_ run: UInt32, enqueuedAt: Instant, at: Timestamp, timing: RunTiming) {
        guard run == self.run &+ 1 else { return }
        moveAttemptToHistory(
            as: .ended(status, failure), token: finalToken?.run == self.run && mergedInto == nil ? finalToken : nil,
            at: finishedAt ?? at)
        self.run = run
        history.append(TaskHistory.Entry(kind: .retried, at: at, run: run, due: timing.due))
        self.enqueuedAt = enqueuedAt
        status = timing.due == nil ? .pending : .scheduled
        due = timing.due
        expires = timing.expires
        spec.expiry = timing.expiry
        attempts = 0
        unstartedLeases = 0
        returnedLeases = 0
        failures = 0
        interruptions = 0
        interruptionsBeforeProgress = 0
        isCancelRequested = false
        hasCallbackDelivery = false
        startedAt = nil
        worker = nil
        finishedAt = nil
        result = nil
        failure = nil
        failedBy = nil
        if rareFields != nil || spec.kind == .workflow {
            let completed = awaited.filter { $0.outcome?.end == .completed }
            updateRareFields { [isWorkflow = spec.kind == .workflow] in
                $0 = RareFields(awaited: completed, isRestartingSteps: isWorkflow)
            }
        }
        if spec.startsBlocked { status = .blocked }
        clearUnsuccessfulParentOutcomes()
    }

    /// Blocks the task behind earlier tasks with the same ordering key.
    mutating func blockOnOrderingKey() {
        isBlockedByOrderingKey = true
        status = .blocked
    }

    /// Marks the task as the first among the tasks with its ordering key, and unblocks it unless it waits for something
    /// else.
    mutating func unblockFromOrderingKey() {
        isBlockedByOrderingKey = false
        guard status == .blocked, dependencyState != .waiting, !staysBlocked else { return }
        status = due == nil ? .pending : .scheduled
    }

    mutating func markPendingIfScheduled() {
        guard status == .scheduled else { return }
        status = .pending
        due = nil
    }
}

extension Limits {
    /// The number of interruptions after which a task runs alone on a node.
    public static let interruptionsBeforeIsolation: UInt32 = 2
    /// The most tasks that run on a worker together with a task that has just reached that number.
    static let suspectsPerWorker: UInt32 = 10
    /// The number of interruptions without progress after which a task fails as poison, because it is presumed to crash
    /// its nodes. Includes the interruptions before the task was isolated.
    public static let poisonInterruptions: UInt32 = 5
}
