public import ApusPrimitives

/// Ends leases that produced no result: the attempt failed, was interrupted, or never started.
extension TaskOwner {
    /// Schedules the task's retry, or finishes the task if it cannot be retried or its cancellation is due.
    mutating func failAttempt(
        of record: TaskRecord, lease: Lease, failure: TaskFailure, by executor: NodeName?, inLedgerAt index: Int,
        at now: Instant,
        timestamp: Timestamp
    ) {
        let failure = storage.allowance.isCritical ? failure.truncated(toBytes: Limits.errorBytesWhenCritical) : failure
        defer {
            if failure.isRetryable, !record.isCancelRequested {
                scheduler.recordAttemptResult(ofTaskType: record.spec.type, hasFailed: true, at: now)
            }
        }
        if record.isCancellationDue {
            cancelOrExpire(record, as: .cancelled, inLedgerAt: index, timestamp: timestamp)
        } else if failure.isRetryable, record.hasRetriesLeft {
            // The handler's `retryAfter` overrides the retry policy, because the handler knows more about the service
            // that failed.
            let backoff =
                failure.retryAfter.map { .milliseconds(Int64(min($0, Limits.retryAfterMilliseconds))) }
                ?? record.spec.retry.delay(beforeRetry: record.failures + 1, using: &generator)
            self.appendEvent(
                .rescheduled(record.id, lease.token, failure, due: now + backoff, at: timestamp), inLedgerAt: index)
        } else {
            self.appendEvent(
                .failed(record.id, lease.token, failure, by: executor, at: timestamp), inLedgerAt: index,
                afterCommit: .ended(record.id))
        }
    }

    /// Revokes a lease whose holder was lost or never received the lease. The task becomes ready again at its old
    /// position in the queue, without using up a retry.
    ///
    /// An at-most-once task fails instead, because it may have started. A task that was interrupted too often also
    /// fails, because it probably crashes its executors.
    mutating func interruptAttempt(
        of record: TaskRecord, lease: Lease, countsAgainstTask: Bool, inLedgerAt index: Int, timestamp: Timestamp
    ) {
        leases.unverified[record.id] = nil
        slots.endIsolation(of: record.id)
        if record.isCancellationDue {
            cancelOrExpire(record, as: .cancelled, inLedgerAt: index, timestamp: timestamp)
        } else if record.spec.delivery == .atMostOnce {
            let failure = TaskFailure(
                type: "interrupted",
                message:
                    "\(lease.holder.name) stopped or was lost while it held this at-most-once task, so the task is not retried",
                isRetryable: false)
            self.appendEvent(
                .failed(record.id, lease.token, failure, by: nil, at: timestamp), inLedgerAt: index,
                afterCommit: .ended(record.id))
        } else if countsAgainstTask, record.interruptionsSinceProgress + 1 >= Limits.poisonInterruptions {
            let failure = TaskFailure(
                type: "poison",
                message:
                    "\(record.interruptionsSinceProgress + 1) \(lease.workerLeaseMilliseconds == nil ? "nodes" : "workers") were lost while running this task, most recently "
                    + "\(lease.holder.name)",
                isRetryable: false)
            self.appendEvent(
                .failed(record.id, lease.token, failure, by: nil, at: timestamp), inLedgerAt: index,
                afterCommit: .ended(record.id))
        } else {
            self.appendEvent(
                .interrupted(record.id, lease.token, isBlamed: countsAgainstTask, at: timestamp), inLedgerAt: index)
        }
    }

    // MARK: Unstarted leases

    /// Revokes leases that never reached their worker and never will.
    public mutating func revokeUndeliveredLeases(_ attempts: [AttemptID], timestamp: Timestamp) {
        for attempt in attempts {
            guard let index = ledgerIndex(of: attempt.ledger), let record = ledgers[index].primary.state[attempt.id],
                let lease = record.lease, lease.token == attempt.token
            else { continue }
            stopTrackingLease(of: attempt.id, inLedgerAt: index)
            revokeUnstartedLease(of: record, lease: lease, inLedgerAt: index, timestamp: timestamp)
        }
    }

    /// Revokes the leases of a grant that never reached the node that requested it.
    ///
    /// - Returns: False if this node does not know all leases of the given ledgers, because it does not own one of them
    ///   or is still scanning it after a failover.
    public mutating func revokeUndeliveredGrant(to holder: NodeID, in ids: [LedgerID], timestamp: Timestamp) -> Bool {
        revokeUndeliveredLeases(leases.workers.attempts(grantedTo: holder), timestamp: timestamp)
        return ids.allSatisfy { ledgerIndex(of: $0).map { !ledgers[$0].recovery.isScanning } ?? false }
    }

    /// Revokes a lease whose attempt did not start. Such a lease is no attempt: it uses no retry, does not fail an
    /// at-most-once task, and does not count as a receive of a message.
    ///
    /// - Parameter isReturned: False if the attempt is only presumed not to have started, so that it keeps its number.
    mutating func revokeUnstartedLease(
        of record: TaskRecord, lease: Lease, isReturned: Bool = true, inLedgerAt index: Int, timestamp: Timestamp
    ) {
        guard !record.isCancellationDue else {
            return interruptAttempt(
                of: record, lease: lease, countsAgainstTask: false, inLedgerAt: index, timestamp: timestamp)
        }
        appendEvent(
            .interrupted(record.id, lease.token, isBlamed: false, at: timestamp, isReturned: isReturned),
            inLedgerAt: index)
    }
}

extension Limits {
    /// The time for which a new owner lets no fixed lease expire. An expired lease counts as a receive, so the node that
    /// requested it must first have had time to notice a missing response and revoke it.
    static let revocationGracePeriod = Duration.seconds(4)
}
