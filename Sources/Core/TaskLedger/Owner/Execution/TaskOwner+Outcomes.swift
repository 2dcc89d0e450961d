public import ApusPrimitives

/// How an attempt ended, as its executor reports it.
public enum AttemptOutcome: Hashable, Sendable {
    case completed(TaskResult)
    case failed(TaskFailure)
    /// The attempt was stopped at the owner's request.
    case stopped
    /// The attempt never started and never will, because the executor is draining or fenced.
    case released
    /// The attempt suspended the task, and a later attempt continues it. See `TaskOwner+Suspension.swift`.
    indirect case suspended(Suspension)
}

/// The outcome of an attempt, which the executor sends to the owner repeatedly until the owner settles it.
public struct AttemptReport: Hashable, Sendable {
    public var attempt: AttemptID
    public var outcome: AttemptOutcome

    public init(attempt: AttemptID, outcome: AttemptOutcome) {
        self.attempt = attempt
        self.outcome = outcome
    }

    /// The approximate size in bytes.
    public var cost: Int {
        switch outcome {
        case .completed(let result): 128 + result.cost
        case .failed(let failure): 128 + failure.message.utf8.count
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
        ensureRecovered(attempt.id, in: index)
        guard let record = ledgers[index].primary.state[attempt.id] else {
            discardReportForEvictedTask(report, from: executor, in: index)
            return
        }
        // Wait for the executor to resend: a step's end time must follow all earlier ones, which the recovery scan has
        // not all found yet.
        if ledgers[index].recovery.isScanning, record.spec.workflow != nil { return }
        if record.status.isFinal {
            discardLateReport(report, record, from: executor, in: index)
            return
        }
        if let start = record.startedAt, record.lease?.token == attempt.token {
            meters.durations.record(.milliseconds(timestamp.milliseconds - start.milliseconds), of: record.spec.type)
            switch report.outcome {
            case .completed, .failed, .suspended: meters.recordRunTime(record, from: start, at: now, timestamp)
            case .stopped, .released: break
            }
        }
        let (queue, type) = (record.spec.queue, record.spec.type)
        let settle = CommitAction.settle(attempt, executor)
        guard attempt.token.run == record.run else {
            // An earlier run already has its outcome, or the current run would not have started.
            if attempt.token.run < record.run { return discardLateReport(report, record, from: executor, in: index) }
            ledgers[index].primary.whenCommitted(settle)
            return
        }
        if case .completed(let result) = report.outcome {
            if let lease = record.lease, lease.token != attempt.token {
                effects.append(
                    .stop(AttemptID(ledger: attempt.ledger, id: attempt.id, token: lease.token), at: lease.holder))
            }
            let end = ledgers[index].endTime(of: record, timestamp)
            // Release the copy, or the following mutation would trigger copy-on-write of the record's storage.
            _ = consume record
            self.appendEvent(
                .completed(attempt.id, attempt.token, result: result, by: executor.name, at: end), in: index,
                then: .ended(attempt.id))
            scheduler.recordAttemptResult(of: type, hasFailed: false, at: now)
            meters.recordCompletion(in: queue, at: now)
            ledgers[index].primary.whenCommitted(settle)
            return
        }
        defer {
            if ledgers[index].primary.state.status(of: attempt.id)?.isFinal == true {
                meters.recordCompletion(in: queue, at: now)
            }
        }
        guard let lease = record.lease, lease.token == attempt.token else {
            // The report is superseded if a later token is known. Otherwise its attempt may still be adopted as the
            // current one.
            let newest =
                record.lease?.token ?? FencingToken(run: record.run, term: attempt.token.term, attempt: record.attempts)
            if newest > attempt.token || record.lease == nil && record.attempts >= attempt.token.attempt {
                // Wait for the commit, because the entry that superseded the attempt may result from this same report.
                ledgers[index].primary.whenCommitted(settle)
            }
            return
        }
        switch report.outcome {
        case .completed:
            break
        case .failed(let failure):
            failAttempt(record, lease, failure, by: executor.name, in: index, at: now, timestamp: timestamp)
        case .suspended(let suspension):
            suspend(record, lease, suspension, by: executor.name, in: index, at: now, timestamp: timestamp)
            scheduler.recordAttemptResult(of: type, hasFailed: false, at: now)
        case .released where !record.isCancelRequested:
            self.appendEvent(.interrupted(record.id, lease.token, isBlamed: false, at: timestamp), in: index)
        case .stopped, .released:
            // The attempt may have started, so an at-most-once task that a former owner stopped must not start again.
            interruptAttempt(record, lease, isBlamed: false, in: index, timestamp: timestamp)
        }
        ledgers[index].primary.whenCommitted(settle)
    }

    /// Settles a report for a run that already has an outcome, and counts the report if it is a duplicate.
    private mutating func discardLateReport(
        _ report: AttemptReport, _ record: TaskRecord, from executor: NodeID, in index: Int
    ) {
        if ledgers[index].recordDuplicateOutcome(report, finalToken: record.finalToken) {
            meters.counters.duplicatesDiscarded += 1
            self.appendEvent(.duplicateDiscarded(record.id), in: index)
        }
        ledgers[index].primary.whenCommitted(.settle(report.attempt, executor))
    }

    /// Settles a report for a recently evicted task. A report for a task that was never known is not settled.
    private mutating func discardReportForEvictedTask(_ report: AttemptReport, from executor: NodeID, in index: Int) {
        guard let final = ledgers[index].primary.state.evictions.finalToken(of: report.attempt.id) else { return }
        if ledgers[index].recordDuplicateOutcome(report, finalToken: final) { meters.counters.duplicatesDiscarded += 1 }
        ledgers[index].primary.whenCommitted(.settle(report.attempt, executor))
    }

    mutating func failAttempt(
        _ record: TaskRecord, _ lease: Lease, _ failure: TaskFailure, by executor: NodeName?, in index: Int,
        at now: Instant,
        timestamp: Timestamp
    ) {
        defer {
            if failure.isRetryable, !record.isCancelRequested {
                scheduler.recordAttemptResult(of: record.spec.type, hasFailed: true, at: now)
            }
        }
        if record.isCancelRequested {
            cancelOrExpire(record, as: .cancelled, in: index, timestamp)
        } else if failure.isRetryable, record.hasRetriesLeft {
            // The handler's `retryAfter` overrides the retry policy, because the handler knows more about the service
            // that failed.
            let backoff =
                failure.retryAfter.map { .milliseconds(Int64(min($0, Limits.retryAfterMilliseconds))) }
                ?? record.spec.retry.delay(beforeRetry: record.failures + 1, using: &generator)
            self.appendEvent(
                .rescheduled(record.id, lease.token, failure, due: now + backoff, at: timestamp), in: index)
        } else {
            self.appendEvent(
                .failed(record.id, lease.token, failure, by: executor, at: timestamp), in: index,
                then: .ended(record.id))
        }
    }

    /// Revokes a lease whose holder was lost or never received it. The task uses no retry and keeps its position in the
    /// queue.
    ///
    /// An at-most-once task fails instead, because it may have started. A task that was interrupted too often fails as
    /// poison, because it probably crashes its executors.
    mutating func interruptAttempt(
        _ record: TaskRecord, _ lease: Lease, isBlamed: Bool, in index: Int, timestamp: Timestamp
    ) {
        leases.unverified[record.id] = nil
        slots.endIsolation(of: record.id)
        if record.isCancelRequested {
            cancelOrExpire(record, as: .cancelled, in: index, timestamp)
        } else if record.spec.delivery == .atMostOnce {
            let failure = TaskFailure(
                type: "interrupted",
                message:
                    "\(lease.holder.name) was lost while it held this at-most-once task, so the task is not retried",
                isRetryable: false)
            self.appendEvent(
                .failed(record.id, lease.token, failure, by: nil, at: timestamp), in: index, then: .ended(record.id))
        } else if isBlamed, record.interruptionsSinceProgress + 1 >= Limits.poisonInterruptions {
            let failure = TaskFailure(
                type: "poison",
                message:
                    "\(record.interruptionsSinceProgress + 1) \(lease.workerLeaseMilliseconds == nil ? "nodes" : "workers") were lost while running this task, most recently "
                    + "\(lease.holder.name)",
                isRetryable: false)
            self.appendEvent(
                .failed(record.id, lease.token, failure, by: nil, at: timestamp), in: index, then: .ended(record.id))
        } else {
            self.appendEvent(.interrupted(record.id, lease.token, isBlamed: isBlamed, at: timestamp), in: index)
        }
    }

    /// Records that a remote executor has started these attempts.
    public mutating func handleAttemptsStarted(_ attempts: [AttemptID], at now: Instant, timestamp: Timestamp) {
        for attempt in attempts where lease(of: attempt)?.isStarted == false {
            if let index = ledgerIndex(of: attempt.ledger) {
                if let record = task(attempt.id) { meters.recordStart(record, attempt: record.attempts, at: now) }
                appendEvent(.started(attempt.id, attempt.token, at: timestamp), in: index)
            }
        }
    }
}
