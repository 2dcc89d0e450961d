public import ApusPrimitives

/// What a ledger knows of one task: the fold of its events.
///
/// States: `blocked` -> `scheduled` -> `pending` -> `processing` -> `completed` or `failed`; a failed attempt goes back to `scheduled`
/// until its retry is due, an interruption to `pending`; `cancelled` and `expired` end a task that was not started.
/// A final state is left only by a manual retry, which begins a new run.
public struct TaskRecord: Hashable, Sendable {
    public let id: TaskID
    public internal(set) var spec: TaskSpec
    public internal(set) var status: TaskStatus
    /// Orders it among the ready ones; kept over retries, interruptions and takeovers. A new run has its own, or old
    /// dead letters would pass all that is new.
    public internal(set) var enqueuedAt: Instant
    /// When a `scheduled` task may start.
    public package(set) var due: Instant?
    /// Nil: never, or a client wants it run again.
    public package(set) var expires: Instant?
    /// A manual retry begins a new run.
    public package(set) var run: UInt32 = 1
    /// How often a client has changed its priority, or when it may start.
    public package(set) var changes: UInt32 = 0
    public package(set) var isCancelRequested = false
    /// Tasks with the same ordering key come first.
    public package(set) var isBlockedByOrderingKey = false
    /// There is a task that tells of the end of this run. See `Callbacks`.
    public package(set) var hasCallbackDelivery = false
    /// It is a workflow from a backup, and not all of its tasks have come. See `Restoring`.
    public package(set) var isBeingRestored = false
    /// Its place among the tasks with the same ordering key; 0: it has none.
    public package(set) var ordinal: UInt64 = 0
    /// How the tasks ended that it depends on, in the order of `spec.dependencies.parents`; nil: not known yet.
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

    /// A record as a node has written it down: the other fields are set after this.
    package init(id: TaskID, spec: TaskSpec, status: TaskStatus, enqueuedAt: Instant) {
        self.id = id
        self.spec = spec
        self.status = status
        self.enqueuedAt = enqueuedAt
    }

    /// An earlier version accepted tasks that name a parent twice, and wait for it for ever.
    package mutating func removeDuplicateParents() { spec.dependencies.removeDuplicateParents(&parents) }

    /// Without payload, result and history, for listings: a page of them could be a gigabyte.
    public var summary: TaskRecord {
        var copy = self
        copy.spec.payload = []
        copy.result = nil
        copy.checkpoint = []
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

    /// What a picture of its workflow shows, where a thousand of them have to fit a message.
    public var graphSummary: TaskRecord {
        var copy = summary
        copy.parents = parents.map { _ in nil }
        copy.awaited = []
        copy.failure = failure?.truncated
        copy.progress?.note = nil
        if spec.workflow?.isStep == true { copy.spec.metadata = [] }
        return copy
    }

    /// Without payload and result: neither tells why a task waits, or what has happened to it.
    public var summaryWithHistory: TaskRecord {
        var copy = summary
        copy.history = history
        return copy
    }

    /// As it was, about, before its outcome, which may not be told yet.
    public var withoutOutcome: TaskRecord {
        var copy = self
        copy.status = spec.isWorkflow || spec.isExternalWait ? .blocked : .pending
        copy.finishedAt = nil
        copy.result = nil
        copy.failure = nil
        copy.finalToken = nil
        copy.hasCallbackDelivery = false
        return copy
    }

    /// Attempts of this run that have begun, as far as is known.
    public var startedAttempts: UInt32 {
        let idle = unstartedLeases + (lease?.isStarted == false ? 1 : 0)
        return attempts > idle ? attempts - idle : 0
    }

    /// Has failed for good, and can be looked at and run again.
    var isDeadLetter: Bool { status == .failed && !spec.isWorkflow }

    /// A signal or file with its value.
    var isStoredValue: Bool { status == .completed && spec.storesValue }

    /// Two interruptions may have had one cause, the task itself: from then on it runs alone on a node.
    public var isSuspectedPoison: Bool { interruptionsSinceProgress >= Limits.interruptionsBeforeIsolation }
    /// Since an attempt came further than those before it: what gets on is long, and no poison.
    public var interruptionsSinceProgress: UInt32 {
        interruptions > interruptionsBeforeProgress ? interruptions - interruptionsBeforeProgress : 0
    }

    /// Who had the newest attempt, if nobody reported its end: that process may not even have begun it yet.
    var lastRevokedHolder: NodeName? {
        if status == .cancelled || status == .failed, finalToken != nil { return worker }
        guard lease == nil, let step = history.steps.last(where: { $0.token != nil }) else { return nil }
        switch step.kind {
        case .interrupted, .ended(.cancelled, _), .ended(.failed, _): return step.node
        case .attemptFailed, .ended, .retried, .changed, .cancelRequested, .released, .suspended: return nil
        }
    }

    /// About how many bytes it takes.
    public var cost: Int {
        400 + spec.cost + (result?.cost ?? 0) + (failure?.message.utf8.count ?? 0) + history.cost + checkpoint.count
            + parents.reduce(0) { $0 + ($1?.cost ?? 0) } + (rareFields?.awaited.reduce(0) { $0 + $1.cost } ?? 0)
    }

    /// Under which the registry keeps the outcome: a later run has a greater one.
    public var resultToken: FencingToken {
        guard let finalToken, finalToken.run == run else { return FencingToken(run: run, term: Term(0), attempt: 0) }
        return finalToken
    }

    /// Applies an event of this task. Total: an event that does not fit the state changes nothing, since it may come from
    /// a peer; its owner decides so that this does not happen.
    mutating func apply(_ event: LedgerEvent) {
        if case .duplicateDiscarded = event { duplicatesDiscarded &+= 1 }
        guard !status.isFinal else {
            switch event {
            case .retried(_, let run, let enqueuedAt, let at, let timing): startNewRun(run, enqueuedAt, at, timing)
            case .resultMoved(_, let token, let holders): moveResult(of: token, to: holders)
            case .callbackCreated: hasCallbackDelivery = true
            case .amended(_, let change): amend(change)
            default: break
            }
            return
        }
        switch event {
        case .accepted, .acceptedTogether, .keysBound, .duplicateDiscarded, .evicted, .resultMoved, .callbackCreated:
            break
        case .restored: break
        case .retried(_, let run, _, let at, _):
            guard spec.isWorkflow, run == self.run &+ 1 else { return }
            self.run = run
            history.append(TaskHistory.Step(kind: .retried, at: at, run: run))
            isRestartingSteps = true
        case .amended(_, let change):
            amend(change)
        case .suspended(_, let token, let suspension, let due, let at):
            guard lease?.token == token else { return }
            moveAttemptToHistory(.suspended(isBlocked: !suspension.awaited.isEmpty), token, at, due: due)
            lease = nil
            suspend(suspension, until: due)
        case .released(_, let at):
            if isSuspended {
                resume(at)
            } else if spec.isWorkflow {
                isRestartingSteps = false
            } else {
                endGroupWait(at)
            }
        case .workflowFailing(_, let step, _):
            failedBy = step
        case .workflowEnded(_, let status, let failure, let at, let steps):
            guard status.isFinal else { return }
            if steps > 0 { stepCount = steps }
            self.failure = failure
            finish(status, nil, at)
        case .leased(_, let lease):
            status = .processing
            due = nil
            self.lease = lease
            attempts &+= 1
            worker = lease.holder.name
            leasedAt = lease.at
            startedAt = lease.isStarted ? lease.at : nil
        case .started(_, let token, let at, let leaseMilliseconds):
            guard lease?.token == token else { return }
            if let leaseMilliseconds { lease?.workerLeaseMilliseconds = leaseMilliseconds }
            lease?.isStarted = true
            startedAt = at
        case .checkpointSaved(_, let token, let checkpoint):
            guard lease?.token == token else { return }
            if checkpoint != self.checkpoint { interruptionsBeforeProgress = interruptions }
            self.checkpoint = checkpoint
        case .completed(_, let token, let result, let executor, let at):
            supersedeCurrentAttempt(by: token, at)
            checkpoint = []
            if rareFields != nil { awaited = [] }
            self.result = result
            worker = executor
            failure = nil
            finish(.completed, token, at)
        case .failed(_, let token, let failure, let executor, let at):
            supersedeCurrentAttempt(by: token, at)
            self.failure = failure
            if let executor { worker = executor }
            failures &+= 1
            finish(.failed, token, at)
        case .rescheduled(_, let token, let failure, let due, let at):
            guard lease?.token == token else { return }
            moveAttemptToHistory(.attemptFailed(failure), token, at, due: due)
            self.failure = failure
            failures &+= 1
            lease = nil
            status = .scheduled
            self.due = due
        case .interrupted(_, let token, let isBlamed, let at):
            if token == .inLostLedger { interruptions &+= 1 }
            guard lease?.token == token else { return }
            moveAttemptToHistory(.interrupted(isBlamed: isBlamed), token, at)
            if isBlamed { interruptions &+= 1 }
            if lease?.isStarted == false { unstartedLeases &+= 1 }
            lease = nil
            status = .pending
        case .cancelRequested(_, let at):
            isCancelRequested = true
            history.append(TaskHistory.Step(kind: .cancelRequested, at: at, run: run))
        case .changed(_, let priority, let due, let at):
            guard status != .processing else { return }
            let step = TaskHistory.Step(
                kind: .changed(priority, from: spec.priority), at: at, run: run, due: due)
            spec.priority = priority
            changes &+= 1
            self.due = due
            if status != .blocked { status = due == nil ? .pending : .scheduled }
            history.append(step)
        case .cancelled(_, let at):
            finish(.cancelled, lease?.token, at)
        case .expired(_, let at):
            finish(.expired, lease?.token, at)
        case .dependencyEnded(_, let parent, let outcome, let at):
            applyParentOutcome(outcome, of: parent, at: at)
        }
    }

    private mutating func moveResult(of token: FencingToken, to holders: [StoreHolder]) {
        guard finalToken == token, var detached = result?.detached else { return }
        detached.holders = holders
        result = .detached(detached)
    }

    mutating func finish(_ status: TaskStatus, _ token: FencingToken?, _ at: Timestamp) {
        self.status = status
        finalToken = token
        finishedAt = at
        lease = nil
        due = nil
        isBlockedByOrderingKey = false
    }

    /// The present attempt becomes one of the past.
    private mutating func moveAttemptToHistory(
        _ kind: TaskHistory.Step.Kind, _ token: FencingToken?, _ at: Timestamp, due: Instant? = nil
    ) {
        history.append(
            TaskHistory.Step(
                kind: kind, at: at, run: run, token: token, node: token == nil ? nil : worker, leasedAt: leasedAt,
                startedAt: leasedAt == nil ? nil : startedAt, due: due))
        leasedAt = nil
    }

    /// An attempt that was given up has come to an end after all: the present one is not needed any more.
    private mutating func supersedeCurrentAttempt(by token: FencingToken?, _ at: Timestamp) {
        guard let current = lease?.token, current != token else { return }
        moveAttemptToHistory(.interrupted(isBlamed: false), current, at)
    }

    /// Starts a new run. `RunTiming` lists what it keeps and what it resets.
    private mutating func startNewRun(_ run: UInt32, _ enqueuedAt: Instant, _ at: Timestamp, _ timing: RunTiming) {
        guard run == self.run &+ 1 else { return }
        moveAttemptToHistory(.ended(status, failure), finalToken?.run == self.run ? finalToken : nil, finishedAt ?? at)
        self.run = run
        history.append(TaskHistory.Step(kind: .retried, at: at, run: run, due: timing.due))
        self.enqueuedAt = enqueuedAt
        status = timing.due == nil ? .pending : .scheduled
        due = timing.due
        expires = timing.expires
        spec.expiry = timing.expiry
        attempts = 0
        unstartedLeases = 0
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
        if rareFields != nil || spec.isWorkflow {
            let completed = awaited.filter { $0.outcome?.end == .completed }
            updateRareFields { [isWorkflow = spec.isWorkflow] in
                $0 = RareFields(awaited: completed, isRestartingSteps: isWorkflow)
            }
        }
        if spec.startsBlocked { status = .blocked }
        resetUnsuccessfulParents()
    }

    /// Others come first.
    mutating func block() {
        isBlockedByOrderingKey = true
        status = .blocked
    }

    /// Nothing comes first any more.
    mutating func unblock() {
        isBlockedByOrderingKey = false
        guard status == .blocked, dependencyState != .waiting, !staysBlocked else { return }
        status = due == nil ? .pending : .scheduled
    }

    mutating func markDue() {
        guard status == .scheduled else { return }
        status = .pending
        due = nil
    }
}

extension Limits {
    /// Interruptions after which a task runs alone on a node.
    public static let interruptionsBeforeIsolation: UInt32 = 2
    /// Interruptions without a new checkpoint, the first two included, after which a task is given up as poison.
    public static let poisonInterruptions: UInt32 = 5
}
