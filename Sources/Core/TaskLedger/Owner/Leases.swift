import ApusPrimitives

/// What an owner knows of leases beyond what its ledgers say. A successor has to find it out anew.
struct Leases: Sendable {
    /// Tasks whose lease was revoked, and until when the one that held it may still begin them.
    var revoked: [TaskID: Instant] = [:]  // Bound: open tasks.
    /// Of workers, which are no nodes. See `Workers`.
    var workers = WorkerWatches()
    /// Of attempts that run. See `Progress`.
    var progress: [TaskID: (attempt: AttemptID, progress: TaskProgress)] = [:]  // Bound: open tasks.
    /// Leases that were inherited, or whose grant may not have arrived: their holders are asked.
    var doubtful: [TaskID: AttemptID] = [:]  // Bound: open tasks.

    func needsAlarm(at time: Instant, for id: TaskID) -> Bool { revoked[id] == time || workers[id]?.alarm == time }

    /// The holder has answered. A doubt about another attempt of the task stays.
    mutating func endDoubt(about attempt: AttemptID) {
        if doubtful[attempt.id] == attempt { doubtful[attempt.id] = nil }
    }

    /// The task has no lease any more. Its rest goes on: the former holder may still begin it.
    ///
    /// - Returns: the alarm that was set for its worker.
    mutating func end(_ id: TaskID) -> Instant? {
        doubtful[id] = nil
        progress[id] = nil
        return workers.end(id)
    }

    mutating func endAll(of ledger: LedgerID) {
        doubtful = doubtful.filter { $0.value.ledger != ledger }
        progress = progress.filter { $0.value.attempt.ledger != ledger }
        workers.endAll(of: ledger)
    }
}
