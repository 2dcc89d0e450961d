public import ApusPrimitives

/// How an attempt ended, as its executor reports it.
public enum AttemptOutcome: Hashable, Sendable {
    case completed(TaskResult)
    case failed(TaskFailure)
    /// The attempt was stopped at the owner's request.
    case stopped
    /// The executor gave the task back without starting it, because the executor is draining or has lost its permit to
    /// start tasks.
    case released
    /// The attempt suspended the task, and a later attempt continues it. See `TaskOwner+Suspension.swift`.
    indirect case suspended(Suspension)
}

/// The outcome of an attempt. The executor resends the report until the task's owner confirms that the report is no
/// longer needed.
public struct AttemptReport: Hashable, Sendable {
    public var attempt: AttemptID
    public var outcome: AttemptOutcome
    /// For a lease that a worker releases, whether the attempt is known not to have started. A node needs no such flag,
    /// because it releases only unstarted attempts.
    public var isUnstarted = false

    public init(attempt: AttemptID, outcome: AttemptOutcome) {
        self.attempt = attempt
        self.outcome = outcome
    }

    /// The approximate size in bytes.
    public var cost: Int {
        switch outcome {
        case .completed(let result): 128 + result.cost
        case .failed(let failure): 128 + failure.cost
        case .suspended(let suspension): 128 + suspension.cost
        case .stopped, .released: 128
        }
    }
}

/// Handles the outcomes that executors report (rule R6).
///
/// | Outcome | Counts if | Result |
/// | --- | --- | --- |
/// | completed | the task is unfinished, for any attempt of this run | `completed`; any other executor is stopped |
/// | failed | it is the current attempt | `rescheduled`, or `failed` if the error is not retryable or no retries remain |
/// | failed, with logs | the attempt has already failed without logs | `logsAttached` |
/// | stopped | it is the current attempt | `cancelled` if requested; otherwise ready again, or `failed` if `at_most_once` |
/// | released | it is the current attempt | `cancelled` if requested; otherwise ready again, without blame |
/// | suspended | it is the current attempt | `cancelled` if requested; otherwise `suspended` |
///
/// A report is *settled*, so that the executor may drop it, when the resulting entry is committed. A report is also
/// settled if it can never count: the task already has an outcome (the duplicate is counted), or a later attempt
/// exists. A report for an unknown task is not settled, because the task may still be adopted from another replica's
/// tail.
extension TaskOwner {
    public mutating func receive(
        _ report: AttemptReport, from executor: NodeID, at now: Instant, timestamp: Timestamp,
        into effects: inout [OwnerEffect]
    ) {
        let attempt = report.attempt
        if executor == me { slots.endIsolation(of: attempt.id) }
        guard let index = ledgerIndex(of: attempt.ledger) else { return }
        recoverTaskIfNotYetScanned(attempt.id, inLedgerAt: index)
        guard let record = ledgers[index].primary.state[attempt.id] else {
            discardReportForEvictedTask(report, from: executor, inLedgerAt: index)
            return
        }
        if case .failed(let failure) = report.outcome, !failure.logs.isEmpty, !storage.allowance.isCritical,
            record.lacksLogs(ofAttempt: attempt.token, on: executor.name)
        {
            appendEvent(.logsAttached(attempt.id, attempt.token, failure.logs), inLedgerAt: index)
            return ledgers[index].primary.whenCommitted(.settle(attempt, executor))
        }
        // Ignore the report of a workflow step while the ledger is being scanned after a failover. The executor will
        // resend it. The step must get a later end time than all steps that finished before it, and only the completed
        // scan knows those steps.
        if ledgers[index].recovery.isScanning, record.spec.workflow != nil { return }
        if record.status.isFinal {
            discardLateReport(report, for: record, from: executor, inLedgerAt: index)
            return
        }
        if let start = record.startedAt, record.lease?.token == attempt.token {
            meters.durations.record(
                .milliseconds(timestamp.milliseconds - start.milliseconds), forTaskType: record.spec.type)
            switch report.outcome {
            case .completed, .failed, .suspended:
                meters.recordRunTime(of: record, from: start, at: now, timestamp: timestamp)
            case .stopped, .released: break
            }
        }
        let (queue, type) = (record.spec.queue, record.spec.type)
        let settle = CommitAction.settle(attempt, executor)
        guard attempt.token.run == record.run else {
            // The report is from before the task was manually retried. That earlier run already has an outcome, so
            // discard the report.
            if attempt.token.run < record.run {
                return discardLateReport(report, for: record, from: executor, inLedgerAt: index)
            }
            ledgers[index].primary.whenCommitted(settle)
            return
        }
        if case .completed(let result) = report.outcome {
            if let lease = record.lease, lease.token != attempt.token {
                effects.append(
                    .stop(AttemptID(ledger: attempt.ledger, id: attempt.id, token: lease.token), at: lease.holder))
            }
            let end = ledgers[index].orderedEndTime(of: record, timestamp: timestamp)
            // Release the local copy of the record first. Otherwise, `appendEvent` would trigger copy-on-write when it
            // changes the stored record.
            _ = consume record
            self.appendEvent(
                .completed(attempt.id, attempt.token, result: result, by: executor.name, at: end), inLedgerAt: index,
                afterCommit: .ended(attempt.id))
            scheduler.recordAttemptResult(ofTaskType: type, hasFailed: false, at: now)
            meters.recordCompletion(inQueue: queue, at: now)
            ledgers[index].primary.whenCommitted(settle)
            return
        }
        defer {
            if ledgers[index].primary.state.status(of: attempt.id)?.isFinal == true {
                meters.recordCompletion(inQueue: queue, at: now)
            }
        }
        guard let lease = record.lease, lease.token == attempt.token else {
            // The report is not for the task's current lease. Acknowledge the report only if its attempt is known to be
            // over. Without an acknowledgement the executor keeps resending, which is needed because the attempt may
            // still become the current one.
            let newest =
                record.lease?.token ?? FencingToken(run: record.run, term: attempt.token.term, attempt: record.attempts)
            if newest > attempt.token || record.lease == nil && record.attempts >= attempt.token.attempt {
                // Acknowledge the report only once the current entries are committed. An earlier copy of this report
                // may have ended the attempt, and that entry may still be uncommitted.
                ledgers[index].primary.whenCommitted(settle)
            }
            return
        }
        switch report.outcome {
        case .completed:
            break
        case .failed(let failure):
            failAttempt(
                of: record, lease: lease, failure: failure, by: executor.name, inLedgerAt: index, at: now,
                timestamp: timestamp)
        case .suspended(let suspension):
            suspend(
                record, lease: lease, suspension: suspension, by: executor.name, inLedgerAt: index, at: now,
                timestamp: timestamp)
            scheduler.recordAttemptResult(ofTaskType: type, hasFailed: false, at: now)
        case .released:
            revokeUnstartedLease(
                of: record, lease: lease, isReturned: report.isUnstarted || lease.workerLeaseMilliseconds == nil,
                inLedgerAt: index, timestamp: timestamp)
        case .stopped:
            // A former owner may have stopped this attempt after it had started. Record an interruption, so that an
            // at-most-once task does not start again.
            interruptAttempt(
                of: record, lease: lease, countsAgainstTask: false, inLedgerAt: index, timestamp: timestamp)
        }
        ledgers[index].primary.whenCommitted(settle)
    }

    /// Discards a report that arrives after the task's run already has an outcome, and lets the executor drop the
    /// report. If the report is a second outcome for that run, increments the count of discarded duplicates.
    private mutating func discardLateReport(
        _ report: AttemptReport, for record: TaskRecord, from executor: NodeID, inLedgerAt index: Int
    ) {
        if ledgers[index].recordIfNewDuplicateOutcome(report, finalToken: record.finalToken) {
            meters.counters.duplicatesDiscarded += 1
            self.appendEvent(.duplicateDiscarded(record.id), inLedgerAt: index)
        }
        ledgers[index].primary.whenCommitted(.settle(report.attempt, executor))
    }

    /// Discards a report for a recently evicted task, and lets the executor drop the report. If the task is not known
    /// as evicted, does nothing, so the executor keeps resending.
    private mutating func discardReportForEvictedTask(
        _ report: AttemptReport, from executor: NodeID, inLedgerAt index: Int
    ) {
        guard let final = ledgers[index].primary.state.evictions.finalToken(of: report.attempt.id) else { return }
        if ledgers[index].recordIfNewDuplicateOutcome(report, finalToken: final) {
            meters.counters.duplicatesDiscarded += 1
        }
        ledgers[index].primary.whenCommitted(.settle(report.attempt, executor))
    }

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

    /// Records that a remote executor has started these attempts.
    public mutating func recordAttemptsStarted(_ attempts: [AttemptID], at now: Instant, timestamp: Timestamp) {
        for attempt in attempts where lease(of: attempt)?.isStarted == false {
            if let index = ledgerIndex(of: attempt.ledger) {
                if let record = task(attempt.id) {
                    meters.recordAttemptStart(of: record, attemptNumber: record.attempts, at: now)
                }
                appendEvent(.started(attempt.id, attempt.token, at: timestamp), inLedgerAt: index)
            }
        }
    }
}
