public import ApusPrimitives

/// Going through what a ledger held when this node became its primary (steps 2 to 6 of a takeover, see `Takeover`).
///
/// There may be a million tasks, and a node that goes through them at once answers no ping meanwhile, and is taken for dead. So
/// an owner goes through some in each turn: those of a high priority first, then the others in the order of their ids. What it
/// finds ready may start at once.
///
/// Until a task is reached
/// - it is in no queue, and nothing waits for its time;
/// - its record answers questions, but its end is not told: nobody knows yet whether that is committed;
/// - whatever happens to it reaches it first (`reach`), so that nothing is done twice.
///
/// Until all are reached the ledger's workflows decide nothing: they have to know all of their tasks.
struct RecoveryScan: Sendable {
    /// The newest task that was there.
    let end: TaskID
    /// Until when somebody may begin a task whose lease was void already, by the name of the one that had it.
    let formerHolderDeadline: @Sendable (NodeName) -> Instant?
    /// When it was last gone on with.
    var now: Instant
    /// Urgent ones up to this are reached.
    private var urgent: UrgentTaskKey?
    private var isUrgentDone = false
    /// All others up to this one are.
    private var last: TaskID?
    /// These are as well, since something has happened to them, or was about to.
    private var recoveredEarly: Set<TaskID> = []  // Bound: tasks of the ledger.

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
        /// One that is reached already: it takes its time all the same.
        case skipped
        case end
    }

    /// Looks at the next task.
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
    /// Whether there are inherited tasks that were not reached yet.
    public var isRecovering: Bool { ledgers.contains { $0.recoveryScan != nil } }

    /// Goes on with what was inherited. To be called in each turn while `isPassing`.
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
        // One reference: `touched` may be large.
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

    /// Something is about to happen to the task.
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

/// An open task of a priority above the normal one, in the order in which a new primary looks at them.
struct UrgentTaskKey: Ordered, Comparable {
    var priority: Priority
    var id: TaskID

    var key: UrgentTaskKey { self }

    /// Nil: it is not urgent.
    init?(_ record: borrowing TaskRecord) {
        guard !record.status.isFinal, record.spec.priority > .normal else { return nil }
        priority = record.spec.priority
        id = record.id
    }

    static func < (a: UrgentTaskKey, b: UrgentTaskKey) -> Bool { (b.priority, a.id) < (a.priority, b.id) }
}

extension Limits {
    /// Tasks that one step of a node's loop goes through: some milliseconds.
    public static let tasksPerStep = 2000
}
