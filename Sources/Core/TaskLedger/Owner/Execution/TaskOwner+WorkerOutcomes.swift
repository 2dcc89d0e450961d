public import ApusPrimitives

/// Records the outcomes that workers report for their leases.
extension TaskOwner {
    /// Handles a worker's outcome report. The worker must get no response before the resulting entries are committed
    /// (`acknowledgeAfterCommit`).
    ///
    /// - Returns: False if this node is not the ledger's primary, or must first finish scanning the ledger after a
    ///   failover.
    public mutating func receive(
        _ report: AttemptReport, fromWorker holder: NodeID, at now: Instant, timestamp: Timestamp,
        into effects: inout [OwnerEffect]
    ) -> Bool {
        var report = report
        let attempt = report.attempt
        guard let index = ledgerIndex(of: attempt.ledger) else { return false }
        recoverTaskIfNotYetScanned(attempt.id, inLedgerAt: index)
        if let record = ledgers[index].primary.state[attempt.id] {
            if ledgers[index].recovery.isScanning, record.spec.workflow != nil { return false }
            if let lease = record.lease, lease.token == attempt.token {
                guard lease.holder == holder else {
                    // The lease belongs to a different holder, so acknowledge the request without applying the report.
                    return true
                }
                if leases.workers.hasTimedOut(attempt.id), !report.isUnstarted {
                    report.outcome = report.outcome.afterTimeout(of: record.spec)
                }
                // Record the attempt's start first, because a short attempt can finish before the worker has reported
                // that start.
                if report.outcome != .released {
                    // The local copy of the record would make the ledger copy the task's state in order to change it.
                    _ = consume record
                    if !lease.isStarted {
                        let start = leases.workers[attempt.id]?.isWaiting == true ? timestamp : lease.at
                        appendEvent(.started(attempt.id, attempt.token, at: start), inLedgerAt: index)
                    }
                } else if !lease.isStarted, leases.workers[attempt.id]?.mayBeUnstarted == true {
                    report.isUnstarted = true
                } else if lease.isStarted, !report.isUnstarted {
                    // Workers also release attempts that they have interrupted, and an at-most-once task must not start
                    // again.
                    report.outcome = .stopped
                }
                stopTrackingLease(of: attempt.id, inLedgerAt: index)
            } else if record.spec.isFIFOMessage, !record.status.isFinal {
                // Completing the message would release its successor while another consumer may be processing it.
                // A late failure only adds its log lines.
                guard case .failed = report.outcome else { return true }
            }
        }
        receive(report, from: holder, at: now, timestamp: timestamp, into: &effects)
        return true
    }

    /// Returns whether another task, a workflow or a webhook may be waiting for the outcome of this task.
    public func hasDependentWork(on id: TaskID) -> Bool {
        guard let spec = task(id)?.spec else { return false }
        return spec.workflow != nil || spec.orderingKey != nil || spec.callbackURL != nil || scheduler.isLimited(spec)
            || spec.keyClaim != nil || parents.isAwaited(id)
    }

    /// Returns whether the ledger has recorded an outcome for this attempt. An interruption does not count as an
    /// outcome.
    public func hasRecordedOutcome(_ attempt: AttemptID) -> Bool {
        guard let record = task(attempt.id) else { return false }
        if record.finalToken == attempt.token { return true }
        return record.history.entries.contains { entry in
            guard entry.token == attempt.token else { return false }
            if case .interrupted = entry.kind { return false }
            return true
        }
    }
}
