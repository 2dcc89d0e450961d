public import ApusPrimitives

/// Supports payloads that are stored on disk. The caller reads them, after this type has leased or copied their tasks.
extension TaskOwner {
    public mutating func updatePayload(of task: TaskID, in ledger: LedgerID, _ update: TaskPayload.Update) {
        if let index = ledgerIndex(of: ledger) { ledgers[index].primary.copy.updatePayload(of: task, update) }
    }

    /// Ends a lease that cannot be delivered, because the task's payload is unreadable or lost.
    ///
    /// A lost payload fails the task. Otherwise, the task is postponed, so that it does not block its queue.
    public mutating func endLease(withoutPayload assignment: Assignment, at now: Instant, timestamp: Timestamp) {
        guard let index = ledgerIndex(of: assignment.ledger), let record = ledgers[index].primary.state[assignment.id],
            let lease = record.lease, lease.token == assignment.token
        else { return }
        // A workflow step cannot end before the scan has found the end times of earlier steps.
        if assignment.spec.payloadReference == nil, !ledgers[index].recovery.isScanning {
            let failure = TaskFailure(
                type: "payload_lost",
                message: "the payload is damaged on every disk that stored it; retry the task with a new payload",
                isRetryable: false)
            stopTrackingLease(of: record.id, inLedgerAt: index)
            return failAttempt(
                of: record, lease: lease, failure: failure, by: nil, inLedgerAt: index, at: now, timestamp: timestamp)
        }
        revokeUndeliveredLeases([assignment.attempt], timestamp: timestamp)
        guard ledgers[index].primary.state.status(of: record.id) == .pending else { return }
        appendEvent(
            .changed(record.id, record.spec.priority, due: now + Limits.unreadablePayloadDelay, at: timestamp),
            inLedgerAt: index)
    }

    /// Returns whether a replication request that waited for its payloads may still be sent. After a broken link, it
    /// could follow a lost chunk of a full copy, and the replica would not notice the gap.
    public func isCurrentEpoch(_ epoch: UInt32, ofFollower holder: StoreHolder, in ledger: LedgerID, term: Term) -> Bool
    {
        guard let index = ledgerIndex(of: ledger), ledgers[index].primary.term == term else { return false }
        return ledgers[index].primary.followers.contains { $0.holder == holder && $0.epoch == epoch }
    }
}

extension Limits {
    /// How long a task is postponed if its payload cannot be read, but another node may still have it.
    public static let unreadablePayloadDelay = Duration.seconds(5)
}
