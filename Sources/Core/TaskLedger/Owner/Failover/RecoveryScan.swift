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
/// - Any change to the task recovers it first (`recoverTaskIfNotYetScanned`), so that nothing is done twice.
///
/// The ledger's workflows make no decisions until the scan is complete, because they need to know all of their tasks.
struct RecoveryScan: Sendable {
    /// The newest inherited task.
    let end: TaskID
    /// Returns the time until which the named node may still start a task whose lease was revoked before the failover.
    let formerHolderDeadline: @Sendable (NodeName) -> Instant?
    /// The time of the most recent scan slice.
    var now: Instant
    /// The last high-priority task that was scanned, or nil if none has been scanned yet.
    private var urgent: UrgentTaskKey?
    private var isUrgentDone = false
    /// The last task that was scanned in ID order, or nil if that phase has not started.
    private var last: TaskID?
    /// Tasks that were recovered ahead of the scan, because they were about to change.
    private var recoveredEarly: Set<TaskID> = []  // Bound: one entry per task of the ledger.

    init(upTo end: TaskID, at now: Instant, formerHolderDeadline: @escaping @Sendable (NodeName) -> Instant?) {
        self.end = end
        self.now = now
        self.formerHolderDeadline = formerHolderDeadline
    }

    func awaitsScan(_ record: TaskRecord) -> Bool {
        guard record.id <= end, !recoveredEarly.contains(record.id) else { return false }
        guard let mark = UrgentTaskKey(record) else { return last.map { $0 < record.id } ?? true }
        return !isUrgentDone && urgent.map { $0 < mark } ?? true
    }

    mutating func markRecovered(_ id: TaskID) { if id <= end { recoveredEarly.insert(id) } }

    enum Progress {
        case task(TaskID)
        /// The task needs no recovery, for example because it was recovered earlier. It still counts toward the batch
        /// size of the scan.
        case skipped
        case end
    }

    /// Advances the scan by one task.
    mutating func scanNextTask(in state: LedgerState) -> Progress {
        if !isUrgentDone {
            if let mark = state.nextHighPriorityTask(after: urgent) {
                urgent = mark
                return mark.id <= end && !recoveredEarly.contains(mark.id) ? .task(mark.id) : .skipped
            }
            isUrgentDone = true
        }
        guard let record = state.tasks.firstRecord(after: last), record.id <= end else { return .end }
        last = record.id
        return !recoveredEarly.contains(record.id) && UrgentTaskKey(record) == nil ? .task(record.id) : .skipped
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
    /// The maximum number of tasks that a long-running operation processes in one turn of the event loop. Such a slice
    /// takes a few milliseconds.
    public static let tasksPerSlice = 2000
}

/// The progress of a new primary in taking over the tasks and entries that it has inherited with a ledger.
struct LedgerRecovery: Sendable {
    /// The newest task that existed when this node became the primary. Nil if the ledger had no tasks.
    private let newestInheritedTask: TaskID?
    /// The scan that rebuilds the in-memory state of the tasks inherited from the previous primary. Nil once the scan
    /// is complete.
    private var scan: RecoveryScan?
    /// Batches of log entries that other replicas had and this primary lacks. The primary merges (adopts) them into the
    /// ledger once its scan of the inherited tasks is complete.
    private var postponedTails: [[LedgerEntry]] = []
    private(set) var areInheritedEntriesCommitted = false

    init(upTo newest: TaskID?, at now: Instant, formerHolderDeadline: @escaping @Sendable (NodeName) -> Instant?) {
        newestInheritedTask = newest
        scan = newest.map { RecoveryScan(upTo: $0, at: now, formerHolderDeadline: formerHolderDeadline) }
    }

    var isScanning: Bool { scan != nil }
    var hasPostponedTails: Bool { !postponedTails.isEmpty }
    /// The time of the most recent scan slice, or zero once the scan is complete.
    var scanTime: Instant { scan?.now ?? .zero }

    /// Returns whether the task already existed when this node became the primary. Such a task starts only after its
    /// lease is committed.
    ///
    /// A task that crashes the process immediately would otherwise leave no record of its start. It could then crash
    /// one node after another without being identified.
    func isInherited(_ id: TaskID) -> Bool { newestInheritedTask.map { id <= $0 } ?? false }

    /// Returns whether the task was taken over from the previous primary, and its in-memory state has not been rebuilt
    /// yet.
    func awaitsScan(_ record: TaskRecord) -> Bool { scan?.awaitsScan(record) ?? false }

    /// Returns the time until which the node `holder` may still start a task whose lease was revoked before the
    /// failover. Returns nil if that node can no longer start such a task, or if the recovery scan is complete.
    func latestPossibleStart(byFormerLeaseHolder holder: NodeName) -> Instant? { scan?.formerHolderDeadline(holder) }

    mutating func advanceScanTime(to now: Instant) { if let last = scan?.now { scan?.now = max(last, now) } }

    /// Scans the next inherited task and returns the result. Ends the recovery scan when no task remains.
    mutating func advanceScan(in state: LedgerState) -> RecoveryScan.Progress {
        let progress = scan?.scanNextTask(in: state) ?? .end
        if case .end = progress { scan = nil }
        return progress
    }

    /// Records that a task was recovered early, so that the recovery scan skips it.
    mutating func markRecovered(_ id: TaskID) { scan?.markRecovered(id) }

    mutating func markInheritedEntriesCommitted() { areInheritedEntriesCommitted = true }

    mutating func postponeAdoption(ofDivergedEntries tail: [LedgerEntry]) { postponedTails.append(tail) }

    /// Removes and returns the batches of log entries from other replicas that are waiting to be merged into the
    /// ledger. Returns an empty array until the recovery scan is complete.
    mutating func takePostponedDivergedEntries() -> [[LedgerEntry]] {
        guard !isScanning else { return [] }
        defer { postponedTails = [] }
        return postponedTails
    }
}
