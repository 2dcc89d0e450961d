import ApusPrimitives

/// An owner's in-memory lease state that is not in the ledger. A new owner has to rebuild this state.
struct LeaseTracker: Sendable {
    /// Tasks whose lease was revoked, with the time until which the former holder may still start them.
    var revoked: [TaskID: Instant] = [:]  // Bound: one entry per unfinished task.
    /// The deadlines of leases held by workers. See `TaskOwner+WorkerLeases.swift`.
    var workers = WorkerLeaseTracker()
    /// The latest progress of running attempts. See `TaskOwner+Progress.swift`.
    var progress: [TaskID: (attempt: AttemptID, progress: TaskProgress)] = [:]  // Bound: one entry per unfinished task.
    /// Leases that must be verified with their holders, because they were inherited or their grant may not have
    /// arrived.
    var unverified: [TaskID: AttemptID] = [:]  // Bound: one entry per unfinished task.

    func needsTimer(at time: Instant, for id: TaskID) -> Bool { revoked[id] == time || workers[id]?.timer == time }

    /// Records that the holder has responded about an attempt. Another attempt of the task stays unverified.
    mutating func markVerified(_ attempt: AttemptID) {
        if unverified[attempt.id] == attempt { unverified[attempt.id] = nil }
    }

    /// Removes the state of a task's lease. The entry in `revoked` stays, because the former holder may still start the
    /// task.
    ///
    /// - Returns: The time of the worker lease's timer, if one was set.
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
