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
struct Inheritance: Sendable {
    /// The newest task that was there.
    let end: TaskID
    /// Until when somebody may begin a task whose lease was void already, by the name of the one that had it.
    let formerRests: @Sendable (NodeName) -> Instant?
    /// When it was last gone on with.
    var now: Instant
    /// Urgent ones up to this are reached.
    private var urgent: UrgentMark?
    private var isUrgentDone = false
    /// All others up to this one are.
    private var last: TaskID?
    /// These are as well, since something has happened to them, or was about to.
    private var touched: Set<TaskID> = []  // Bound: tasks of the ledger.

    init(upTo end: TaskID, at now: Instant, formerRests: @escaping @Sendable (NodeName) -> Instant?) {
        self.end = end
        self.now = now
        self.formerRests = formerRests
    }

    func isAhead(_ record: TaskRecord) -> Bool {
        guard record.id <= end, !touched.contains(record.id) else { return false }
        guard let mark = UrgentMark(record) else { return last.map { $0 < record.id } ?? true }
        return !isUrgentDone && urgent.map { $0 < mark } ?? true
    }

    mutating func touch(_ id: TaskID) { if id <= end { touched.insert(id) } }

    enum Found {
        case task(TaskID)
        /// One that is reached already: it takes its time all the same.
        case nothing
        case end
    }

    /// Looks at the next task.
    mutating func next(in state: LedgerState) -> Found {
        if !isUrgentDone {
            if let mark = state.nextUrgent(after: urgent) {
                urgent = mark
                return mark.id <= end && !touched.contains(mark.id) ? .task(mark.id) : .nothing
            }
            isUrgentDone = true
        }
        guard let record = state.tasks.next(after: last), record.id <= end else { return .end }
        last = record.id
        return !touched.contains(record.id) && UrgentMark(record) == nil ? .task(record.id) : .nothing
    }
}

extension TaskOwner {
    /// Whether there are inherited tasks that were not reached yet.
    public var isPassing: Bool { ledgers.contains { $0.inheritance != nil } }

    /// Goes on with what was inherited. To be called in each turn while `isPassing`.
    public mutating func pass(at now: Instant) {
        var rest = settings.tasksPerStep
        for index in ledgers.indices {
            if let last = ledgers[index].inheritance?.now { ledgers[index].inheritance?.now = max(last, now) }
            while rest > 0, ledgers[index].inheritance != nil {
                if case .task(let id) = lookAtInherited(in: index) { settleInherited(id, in: index) }
                rest -= 1
            }
        }
    }

    private mutating func lookAtInherited(in index: Int) -> Inheritance.Found {
        // One reference: `touched` may be large.
        guard var inheritance = ledgers[index].inheritance.take() else { return .end }
        let found = inheritance.next(in: ledgers[index].primary.state)
        if case .end = found { return .end }
        ledgers[index].inheritance = inheritance
        return found
    }

    func isAhead(_ record: TaskRecord, in index: Int) -> Bool { ledgers[index].inheritance?.isAhead(record) ?? false }

    func isAhead(_ record: TaskRecord) -> Bool {
        isPassing && index(of: record.id).map { isAhead(record, in: $0) } ?? false
    }

    /// Something is about to happen to the task.
    mutating func reach(_ id: TaskID, in index: Int) {
        guard ledgers[index].inheritance != nil else { return }
        if let record = ledgers[index].primary.state[id], isAhead(record, in: index) {
            settleInherited(id, in: index)
        }
        ledgers[index].inheritance?.touch(id)
    }

    private mutating func settleInherited(_ id: TaskID, in index: Int) {
        let now = ledgers[index].inheritance?.now ?? .zero
        ledgers[index].primary.settleLane(of: id)
        guard let record = ledgers[index].primary.state[id] else { return }
        enroll(record, in: index)
        if let holder = record.lastVoidHolder, let until = ledgers[index].inheritance?.formerRests(holder), until > now
        {
            rest(record, until, in: index)
        }
        if !record.status.isFinal, let expires = record.expires {
            setAlarm(at: expires, for: id, in: index)
        }
        switch record.status {
        case .pending:
            queue(record, in: index)
        case .scheduled:
            setAlarm(at: record.due ?? now, for: id, in: index)
        case .processing:
            guard let lease = record.lease else { return }
            let attempt = AttemptID(ledger: ledgers[index].primary.id, id: id, token: lease.token)
            if lease.silence == nil {
                leases.doubtful[id] = attempt
            } else {
                watch(lease, of: attempt, record.spec, at: now)
            }
        case .blocked:
            watch(blocked: record, in: index)
        case .completed, .failed, .cancelled, .expired:
            ledgers[index].primary.whenCommitted(.ended(id))
            uncommittedEnds.insert(id)
            keepEnd(of: record, in: index)
        }
    }
}

/// An open task of a priority above the normal one, in the order in which a new primary looks at them.
struct UrgentMark: Ordered, Comparable {
    var priority: Priority
    var id: TaskID

    var key: UrgentMark { self }

    /// Nil: it is not urgent.
    init?(_ record: borrowing TaskRecord) {
        guard !record.status.isFinal, record.spec.priority > .normal else { return nil }
        priority = record.spec.priority
        id = record.id
    }

    static func < (a: UrgentMark, b: UrgentMark) -> Bool { (b.priority, a.id) < (a.priority, b.id) }
}

extension Limits {
    /// Tasks that one step of a node's loop goes through: some milliseconds.
    public static let tasksPerStep = 2000
}
