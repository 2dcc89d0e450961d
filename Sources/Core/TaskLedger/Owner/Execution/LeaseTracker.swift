import ApusPrimitives

/// What an owner knows of leases beyond what its ledgers say. A successor has to find it out anew.
struct LeaseTracker: Sendable {
    /// Tasks whose lease was revoked, and until when the one that held it may still begin them.
    var revoked: [TaskID: Instant] = [:]  // Bound: open tasks.
    /// Of workers, which are no nodes. See `Workers`.
    var workers = WorkerLeaseTracker()
    /// Of attempts that run. See `Progress`.
    var progress: [TaskID: (attempt: AttemptID, progress: TaskProgress)] = [:]  // Bound: open tasks.
    /// Leases that were inherited, or whose grant may not have arrived: their holders are asked.
    var unverified: [TaskID: AttemptID] = [:]  // Bound: open tasks.

    func needsTimer(at time: Instant, for id: TaskID) -> Bool { revoked[id] == time || workers[id]?.timer == time }

    /// The holder has answered. A doubt about another attempt of the task stays.
    mutating func markVerified(_ attempt: AttemptID) {
        if unverified[attempt.id] == attempt { unverified[attempt.id] = nil }
    }

    /// The task has no lease any more. Its rest goes on: the former holder may still begin it.
    ///
    /// - Returns: the alarm that was set for its worker.
    mutating func removeLease(_ id: TaskID) -> Instant? {
        unverified[id] = nil
        progress[id] = nil
        return workers.removeAndNotify(id)
    }

    mutating func removeLeases(of ledger: LedgerID) {
        unverified = unverified.filter { $0.value.ledger != ledger }
        progress = progress.filter { $0.value.attempt.ledger != ledger }
        workers.removeAll(of: ledger)
    }
}
