import ApusPrimitives

/// With `replace` and `append`, a reservation may hold the only copy of acknowledged payloads until its key is granted. If
/// a forced recovery or a restore separates it from its task, the payloads become a task of their own.
extension TaskRecord {
    /// Returns that task for a reservation in `ledger`, or nil if the reservation holds no payload but its task's.
    func taskOfCollectedPayloads(in ledger: LedgerID) -> Acceptance? {
        guard spec.reservation?.mayMerge == true, spec.reservedClaim.mergesPayloads, claimState != .granted,
            let unique = spec.unique, unique.count > 1
        else { return nil }
        var task = spec
        task.reservation = nil
        // The reservation's task may return, and must not replace these payloads with its older one.
        task.unique = Uniqueness(key: unique.key, onRepeat: .keep)
        // Replicas with the same payloads derive the same ID.
        let id = TaskID(after: id, run: unique.count, endedAt: visibleID.createdAt, in: ledger)
        return Acceptance(id: id, spec: task, enqueuedAt: enqueuedAt, due: due, expires: expires)
    }
}

extension TaskSpec {
    /// Gives a reservation the payload and options with which `task` would run.
    mutating func copyPayloadAndOptions(of task: TaskSpec) {
        (payload, priority, retry, timeout) = (task.payload, task.priority, task.retry, task.timeout)
        (delivery, resultTTL, metadata, fairnessKey) = (task.delivery, task.resultTTL, task.metadata, task.fairnessKey)
    }
}

extension TaskOwner {
    /// Keeps the payloads of a removed reservation if its task is missing, or was failed because it might have run.
    mutating func keepCollectedPayloads(
        of reservation: TaskRecord, after phase: ClaimantStatus.Phase, inLedgerAt index: Int, timestamp: Timestamp
    ) {
        guard phase == .missing || phase == .finished && reservation.spec.delivery == .atMostOnce,
            let task = reservation.taskOfCollectedPayloads(in: ledgers[index].primary.id),
            ledgers[index].isUnknownTask(task.id)
        else { return }
        acceptKeyedTask(task, inLedgerAt: index)
        if let failure = OrphanedCopy.finalEvent(of: TaskRecord(task), at: timestamp) {
            appendEvent(failure, inLedgerAt: index, afterCommit: .ended(task.id))
        }
    }
}
