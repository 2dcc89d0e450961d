import ApusPrimitives

/// The progress of a new primary in taking over the tasks and entries that it has inherited with a ledger.
struct LedgerRecovery: Sendable {
    /// The newest task that existed when this node became the primary. Nil if the ledger had no tasks.
    private let newestInheritedTask: TaskID?
    /// The scan of the inherited tasks, or nil once the scan is complete.
    private var scan: RecoveryScan?
    /// Tails offered by replicas, which are adopted after the scan.
    private var postponedTails: [[LedgerEntry]] = []
    private(set) var areInheritedEntriesCommitted = false

    init(upTo newest: TaskID?, at now: Instant, formerHolderDeadline: @escaping @Sendable (NodeName) -> Instant?) {
        newestInheritedTask = newest
        scan = newest.map { RecoveryScan(upTo: $0, at: now, formerHolderDeadline: formerHolderDeadline) }
    }

    var isScanning: Bool { scan != nil }
    var hasPostponedTails: Bool { !postponedTails.isEmpty }
    /// The time of the most recent scan step, or zero once the scan is complete.
    var scanTime: Instant { scan?.now ?? .zero }

    /// Returns whether the task was inherited in a failover, in which case its start must wait for the commit.
    ///
    /// A start that crashes the process immediately may leave no record. If the new owner's start left none either, the
    /// task could crash one node after another without ever being blamed.
    func isInherited(_ id: TaskID) -> Bool { newestInheritedTask.map { id <= $0 } ?? false }

    /// Returns whether the task is inherited and has not been recovered yet.
    func awaitsScan(_ record: TaskRecord) -> Bool { scan?.awaitsScan(record) ?? false }

    /// Returns the time until which the node may still start a task whose lease was revoked before the failover.
    func formerHolderDeadline(of holder: NodeName) -> Instant? { scan?.formerHolderDeadline(holder) }

    mutating func advanceClock(to now: Instant) { if let last = scan?.now { scan?.now = max(last, now) } }

    /// Advances the scan by one task, and drops the scan at its end.
    mutating func advanceScan(in state: LedgerState) -> RecoveryScan.Step {
        let step = scan?.scanNextTask(in: state) ?? .end
        if case .end = step { scan = nil }
        return step
    }

    /// Records that a task was recovered ahead of the scan.
    mutating func markRecovered(_ id: TaskID) { scan?.markRecovered(id) }

    mutating func markInheritedEntriesCommitted() { areInheritedEntriesCommitted = true }

    mutating func postponeTailAdoption(_ tail: [LedgerEntry]) { postponedTails.append(tail) }

    /// Removes and returns the postponed tails. Returns none until the scan is complete.
    mutating func takePostponedTails() -> [[LedgerEntry]] {
        guard !isScanning else { return [] }
        defer { postponedTails = [] }
        return postponedTails
    }
}
