public import ApusPrimitives

/// An incremental scan of the tasks that a new primary inherits (steps 2 to 6 in `TaskOwner+Failover.swift`).
///
/// There may be a million tasks, and a node that scanned them all at once would miss pings and be declared dead. The
/// owner therefore scans a batch in each turn: high-priority tasks first, then the others in ID order. A ready task may
/// start as soon as it is scanned.
///
/// Until a task is scanned:
/// - The task is in no queue and has no timer.
/// - Its record can be read, but its outcome is not visible, because the outcome may be uncommitted.
/// - Any change to the task recovers it first (`ensureRecovered`), so that nothing is done twice.
///
/// The ledger's workflows make no decisions until the scan is complete, because they need to know all of their tasks.
struct RecoveryScan: Sendable {
    /// The newest inherited task.
    let end: TaskID
    /// Returns the time until which the named node may still start a task whose lease was revoked before the failover.
    let formerHolderDeadline: @Sendable (NodeName) -> Instant?
    /// The time of the most recent scan step.
    var now: Instant
    /// The last high-priority task that was scanned.
    private var urgent: UrgentTaskKey?
    private var isUrgentDone = false
    /// The last task that was scanned in ID order.
    private var last: TaskID?
    /// Tasks that were recovered ahead of the scan, because they were about to change.
    private var recoveredEarly: Set<TaskID> = []  // Bound: one entry per task of the ledger.

    init(upTo end: TaskID, at now: Instant, formerHolderDeadline: @escaping @Sendable (NodeName) -> Instant?) {
        self.end = end
        self.now = now
        self.formerHolderDeadline = formerHolderDeadline
    }

    func awaitsRecoveryScan(_ record: TaskRecord) -> Bool {
        guard record.id <= end, !recoveredEarly.contains(record.id) else { return false }
        guard let mark = UrgentTaskKey(record) else { return last.map { $0 < record.id } ?? true }
        return !isUrgentDone && urgent.map { $0 < mark } ?? true
    }

    mutating func markRecovered(_ id: TaskID) { if id <= end { recoveredEarly.insert(id) } }

    enum Step {
        case task(TaskID)
        /// The task was already recovered, but still counts against the step's budget.
        case skipped
        case end
    }

    /// Advances the scan by one task.
    mutating func next(in state: LedgerState) -> Step {
        if !isUrgentDone {
            if let mark = state.nextUrgent(after: urgent) {
                urgent = mark
                return mark.id <= end && !recoveredEarly.contains(mark.id) ? .task(mark.id) : .skipped
            }
            isUrgentDone = true
        }
        guard let record = state.tasks.next(after: last), record.id <= end else { return .end }
        last = record.id
        return !recoveredEarly.contains(record.id) && UrgentTaskKey(record) == nil ? .task(record.id) : .skipped
    }
}

extension TaskOwner {
    /// Whether any ledger has inherited tasks that are not scanned yet.
    public var isRecovering: Bool { ledgers.contains { $0.recoveryScan != nil } }

    /// Scans up to `tasksPerStep` inherited tasks. Call this in each turn while `isRecovering` is true.
    public mutating func continueRecoveryScan(at now: Instant) {
        var remaining = settings.tasksPerStep
        for index in ledgers.indices {
            if let last = ledgers[index].recoveryScan?.now { ledgers[index].recoveryScan?.now = max(last, now) }
            while remaining > 0, ledgers[index].recoveryScan != nil {
                if case .task(let id) = advanceRecoveryScan(in: index) { recoverTask(id, in: index) }
                remaining -= 1
            }
        }
    }

    private mutating func advanceRecoveryScan(in index: Int) -> RecoveryScan.Step {
        // Take the value out to avoid copy-on-write, because `recoveredEarly` may be large.
        guard var scan = ledgers[index].recoveryScan.take() else { return .end }
        let found = scan.next(in: ledgers[index].primary.state)
        if case .end = found { return .end }
        ledgers[index].recoveryScan = scan
        return found
    }

    func awaitsRecoveryScan(_ record: TaskRecord, in index: Int) -> Bool {
        ledgers[index].recoveryScan?.awaitsRecoveryScan(record) ?? false
    }

    func awaitsRecoveryScan(_ record: TaskRecord) -> Bool {
        isRecovering && index(of: record.id).map { awaitsRecoveryScan(record, in: $0) } ?? false
    }

    /// Recovers an inherited task ahead of the scan. Call this before changing a task.
    mutating func ensureRecovered(_ id: TaskID, in index: Int) {
        guard ledgers[index].recoveryScan != nil else { return }
        if let record = ledgers[index].primary.state[id], awaitsRecoveryScan(record, in: index) {
            recoverTask(id, in: index)
        }
        ledgers[index].recoveryScan?.markRecovered(id)
    }

    private mutating func recoverTask(_ id: TaskID, in index: Int) {
        let now = ledgers[index].recoveryScan?.now ?? .zero
        ledgers[index].primary.repairLaneOrder(of: id)
        guard let record = ledgers[index].primary.state[id] else { return }
        indexWorkflowTask(record, in: index)
        if let holder = record.lastRevokedHolder, let until = ledgers[index].recoveryScan?.formerHolderDeadline(holder),
            until > now
        {
            fenceTask(record, until, in: index)
        }
        if !record.status.isFinal, let expires = record.expires {
            setTimer(at: expires, for: id, in: index)
        }
        switch record.status {
        case .pending:
            addToReadyQueue(record, in: index)
        case .scheduled:
            setTimer(at: record.due ?? now, for: id, in: index)
        case .processing:
            guard let lease = record.lease else { return }
            let attempt = AttemptID(ledger: ledgers[index].primary.id, id: id, token: lease.token)
            if lease.workerLeaseMilliseconds == nil {
                leases.unverified[id] = attempt
            } else {
                trackWorkerLease(lease, of: attempt, record.spec, at: now)
            }
        case .blocked:
            trackBlockedTask(record, in: index)
        case .completed, .failed, .cancelled, .expired:
            ledgers[index].primary.whenCommitted(.ended(id))
            uncommittedOutcomes.insert(id)
            retainOutcome(of: record, in: index)
        }
    }
}

/// The sort key of an unfinished task with above-normal priority, in the order in which a new primary scans such tasks.
struct UrgentTaskKey: Ordered, Comparable {
    var priority: Priority
    var id: TaskID

    var key: UrgentTaskKey { self }

    /// Returns nil if the task has finished, or its priority is not above normal.
    init?(_ record: borrowing TaskRecord) {
        guard !record.status.isFinal, record.spec.priority > .normal else { return nil }
        priority = record.spec.priority
        id = record.id
    }

    static func < (a: UrgentTaskKey, b: UrgentTaskKey) -> Bool { (b.priority, a.id) < (a.priority, b.id) }
}

extension Limits {
    /// The number of tasks that one step of the event loop processes, which takes a few milliseconds.
    public static let tasksPerStep = 2000
}
