import ApusPrimitives

/// Fixed leases, which implement the visibility timeout of Amazon SQS. Their holders are anonymous and send no
/// heartbeats, so such a lease differs from a worker's lease (`TaskOwner+WorkerLeases.swift`):
///
/// | | Worker's lease | Fixed lease |
/// | --- | --- | --- |
/// | ends | after a period without contact | at a deadline that is in the ledger, so a failover keeps it |
/// | expiry | counts as an interruption; five fail the task | makes the task ready again, any number of times |
/// | the task's timeout | applies | does not apply |
/// | cancellation | waits for the worker to stop | finishes the task immediately |
extension TaskOwner {
    /// Moves the deadline of a fixed lease to an earlier or later time. Its holder's request must wait for the
    /// commit (see `ledgersWithUncommittedDurationChanges`).
    mutating func changeDeadline(
        ofFixedLease lease: Lease, of record: TaskRecord, to deadline: Instant, inLedgerAt index: Int, at now: Instant
    ) {
        appendEvent(.leaseDeadlineChanged(record.id, lease.token, deadline: deadline), inLedgerAt: index)
        var changed = lease
        changed.deadline = deadline
        stopTrackingLease(of: record.id, inLedgerAt: index)
        let attempt = AttemptID(ledger: ledgers[index].primary.id, id: record.id, token: lease.token)
        trackWorkerLease(changed, of: attempt, spec: record.spec, at: now)
        leases.workers.recordDurationChange(of: record.id, atEntrySequence: ledgers[index].primary.copy.last.sequence)
    }
}
