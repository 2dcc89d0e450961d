import ApusPrimitives

/// An owner's in-memory lease state that is not in the ledger. A new owner has to rebuild this state.
struct LeaseTracker: Sendable {
    /// Tasks whose lease was revoked, with the time until which the former holder may still start them.
    var revoked: [TaskID: Instant] = [:]  // Bound: one entry per unfinished task.
    /// The deadlines of leases held by workers. See `TaskOwner+WorkerLeases.swift`.
    var workers = WorkerLeaseTracker()
    /// The latest progress of running attempts. See `TaskOwner+Progress.swift`.
    var progress: [TaskID: (attempt: AttemptID, progress: TaskProgress)] = [:]  // Bound: one entry per unfinished task.
    /// The leases that the owner must verify by checking whether the holder really has the task. A lease needs this
    /// check if it was granted before a failover, or if the message that granted it may have been lost.
    var unverified: [TaskID: AttemptID] = [:]  // Bound: one entry per unfinished task.

    func needsTimer(at time: Instant, for id: TaskID) -> Bool { revoked[id] == time || workers[id]?.timer == time }

    /// Records that the lease holder has responded to the verification of `attempt`. Has no effect if a different
    /// attempt of the task awaits verification.
    mutating func markVerified(_ attempt: AttemptID) {
        if unverified[attempt.id] == attempt { unverified[attempt.id] = nil }
    }

    /// Removes the in-memory state of a task's lease. Keeps the task's entry in `revoked`, because the former holder
    /// may still start the task.
    ///
    /// - Returns: The time at which the worker lease's timer was set to fire, or nil if there was no timer.
    mutating func removeLeaseReturningTimer(of id: TaskID) -> Instant? {
        unverified[id] = nil
        progress[id] = nil
        return workers.removeLeaseAndNotifyWorker(of: id)
    }

    mutating func removeLeases(of ledger: LedgerID) {
        unverified = unverified.filter { $0.value.ledger != ledger }
        progress = progress.filter { $0.value.attempt.ledger != ledger }
        workers.removeAll(of: ledger)
    }
}
