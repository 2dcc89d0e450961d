import ApusPrimitives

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
