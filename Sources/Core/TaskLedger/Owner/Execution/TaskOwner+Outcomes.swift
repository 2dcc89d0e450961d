public import ApusPrimitives

/// How an attempt ended, as its executor reports it.
public enum AttemptOutcome: Hashable, Sendable {
    case completed(TaskResult)
    case failed(TaskFailure)
    /// It was stopped since its owner asked for that.
    case stopped
    /// It was never begun, and will not be: the executor drains, or was fenced.
    case released
    /// Another one is to go on later. See `Suspending`.
    indirect case suspended(Suspension)
}

/// What an executor tells the owner: again and again, until it is settled.
public struct AttemptReport: Hashable, Sendable {
    public var attempt: AttemptID
    public var outcome: AttemptOutcome

    public init(attempt: AttemptID, outcome: AttemptOutcome) {
        self.attempt = attempt
        self.outcome = outcome
    }

    /// About how many bytes it takes.
    public var cost: Int {
        switch outcome {
        case .completed(let result): 128 + result.cost
        case .failed(let failure): 128 + failure.message.utf8.count
        case .suspended(let suspension): 128 + suspension.cost
        case .stopped, .released: 128
        }
    }
}

/// Taking outcomes (rule R6), and what follows from them.
///
/// | outcome | counts if | then |
/// | --- | --- | --- |
/// | completed | the task is open, whatever attempt it is of this run | `completed`; another executor is stopped |
/// | failed | it is the current attempt | `rescheduled`, or `failed` when retries cannot help or are used up |
/// | stopped | it is the current attempt | `cancelled` if that was wanted, else ready again, or `failed` if `at_most_once` |
/// | released | it is the current attempt | `cancelled` if that was wanted, else ready again; nobody blamed |
/// | waits | it is the current attempt | `cancelled` if that was wanted, else `suspended` |
///
/// The executor may forget an outcome when the entry that it led to is committed, or when it does not count and never
/// will: the task has its outcome (a second one is counted), or a later attempt is known. A task that this owner does not
/// know is not settled: another owner's tail may still bring it.
extension TaskOwner {
    public mutating func receive(
        _ report: AttemptReport, from executor: NodeID, at now: Instant, timestamp: Timestamp,
        into effects: inout [OwnerEffect]
    ) {
        let attempt = report.attempt
        if executor == me { slots.endIsolation(of: attempt.id) }
        guard let index = index(of: attempt.ledger) else { return }
        ensureRecovered(attempt.id, in: index)
        guard let record = ledgers[index].primary.state[attempt.id] else {
            discardReportForEvictedTask(report, from: executor, in: index)
            return
        }
        // It comes again: the end of a workflow's task is later than all before it, and those are not all known.
        if ledgers[index].recoveryScan != nil, record.spec.workflow != nil { return }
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
        let settle = Action.settle(attempt, executor)
        guard attempt.token.run == record.run else {
            // An earlier run has its outcome, or this one would not have begun.
            if attempt.token.run < record.run { return discardLateReport(report, record, from: executor, in: index) }
            ledgers[index].primary.whenCommitted(settle)
            return
        }
        if case .completed(let result) = report.outcome {
            if let lease = record.lease, lease.token != attempt.token {
                effects.append(
                    .stop(AttemptID(ledger: attempt.ledger, id: attempt.id, token: lease.token), at: lease.holder))
            }
            let end = endTime(of: record, in: index, timestamp)
            // A copy that outlives the change would make the ledger allocate the record's parts anew.
            _ = consume record
            self.record(
                .completed(attempt.id, attempt.token, result: result, by: executor.name, at: end), in: index,
                then: .ended(attempt.id))
            gates.recordAttemptResult(of: type, hasFailed: false, at: now, ready: &ready)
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
            // Superseded if a later token is known; before that it may yet be adopted as the current one.
            let newest =
                record.lease?.token ?? FencingToken(run: record.run, term: attempt.token.term, attempt: record.attempts)
            if newest > attempt.token || record.lease == nil && record.attempts >= attempt.token.attempt {
                // The entry that made it obsolete may be the one that this very report led to.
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
            gates.recordAttemptResult(of: type, hasFailed: false, at: now, ready: &ready)
        case .released where !record.isCancelRequested:
            self.record(.interrupted(record.id, lease.token, isBlamed: false, at: timestamp), in: index)
        case .stopped, .released:
            // It may have begun: an at_most_once task that was stopped for an owner of the past is not started again.
            interrupt(record, lease, isBlamed: false, in: index, timestamp: timestamp)
        }
        ledgers[index].primary.whenCommitted(settle)
    }

    /// The task has its outcome already.
    private mutating func discardLateReport(
        _ report: AttemptReport, _ record: TaskRecord, from executor: NodeID, in index: Int
    ) {
        if isDuplicate(report, of: record.finalToken, in: index) {
            meters.counters.duplicatesDiscarded += 1
            self.record(.duplicateDiscarded(record.id), in: index)
        }
        ledgers[index].primary.whenCommitted(.settle(report.attempt, executor))
    }

    /// The task had its outcome, and its record is gone. A task that was never known is not settled.
    private mutating func discardReportForEvictedTask(_ report: AttemptReport, from executor: NodeID, in index: Int) {
        guard let final = ledgers[index].primary.state.recentlyEvicted[report.attempt.id] else { return }
        if isDuplicate(report, of: final, in: index) { meters.counters.duplicatesDiscarded += 1 }
        ledgers[index].primary.whenCommitted(.settle(report.attempt, executor))
    }

    /// Whether this is a second outcome. The same report again, since its answer was lost, is none; nor is an attempt that
    /// did nothing. A duplicate comes again until it is settled, and counts once.
    private mutating func isDuplicate(_ report: AttemptReport, of final: FencingToken?, in index: Int) -> Bool {
        switch report.outcome {
        case .stopped, .released, .suspended: return false
        case .completed, .failed:
            guard final != report.attempt.token else { return false }
            if ledgers[index].countedDuplicates.count >= Limits.rememberedEvictions {
                ledgers[index].countedDuplicates.removeAll()
            }
            return ledgers[index].countedDuplicates.insert(report.attempt).inserted
        }
    }

    mutating func failAttempt(
        _ record: TaskRecord, _ lease: Lease, _ failure: TaskFailure, by executor: NodeName?, in index: Int,
        at now: Instant,
        timestamp: Timestamp
    ) {
        defer {
            if failure.isRetryable, !record.isCancelRequested {
                gates.recordAttemptResult(of: record.spec.type, hasFailed: true, at: now, ready: &ready)
            }
        }
        if record.isCancelRequested {
            terminate(record, as: .cancelled, in: index, timestamp)
        } else if failure.isRetryable, record.hasRetriesLeft {
            // What the handler knows about the other end is better than any policy.
            let backoff =
                failure.retryAfter.map { .milliseconds(Int64(min($0, Limits.retryAfterMilliseconds))) }
                ?? record.spec.retry.delay(beforeRetry: record.failures + 1, using: &generator)
            self.record(.rescheduled(record.id, lease.token, failure, due: now + backoff, at: timestamp), in: index)
        } else {
            self.record(
                .failed(record.id, lease.token, failure, by: executor, at: timestamp), in: index,
                then: .ended(record.id))
        }
    }

    /// The lease is void: its holder is gone, or never got it. Costs no retry; keeps the task's place in the queue.
    ///
    /// A task that may start only once, and may have, ends here. So does one that was cut off so often that it must be what
    /// takes its nodes down.
    mutating func interrupt(_ record: TaskRecord, _ lease: Lease, isBlamed: Bool, in index: Int, timestamp: Timestamp) {
        leases.unverified[record.id] = nil
        slots.endIsolation(of: record.id)
        if record.isCancelRequested {
            terminate(record, as: .cancelled, in: index, timestamp)
        } else if record.spec.delivery == .atMostOnce {
            let failure = TaskFailure(
                type: "interrupted",
                message:
                    "\(lease.holder.name) was lost while it held this at-most-once task, so the task is not retried",
                isRetryable: false)
            self.record(
                .failed(record.id, lease.token, failure, by: nil, at: timestamp), in: index, then: .ended(record.id))
        } else if isBlamed, record.interruptionsSinceProgress + 1 >= Limits.poisonInterruptions {
            let failure = TaskFailure(
                type: "poison",
                message:
                    "\(record.interruptionsSinceProgress + 1) \(lease.workerLeaseMilliseconds == nil ? "nodes" : "workers") were lost while running this task, most recently "
                    + "\(lease.holder.name)",
                isRetryable: false)
            self.record(
                .failed(record.id, lease.token, failure, by: nil, at: timestamp), in: index, then: .ended(record.id))
        } else {
            self.record(.interrupted(record.id, lease.token, isBlamed: isBlamed, at: timestamp), in: index)
        }
    }

    /// An executor of another node began these attempts.
    public mutating func handleAttemptsStarted(_ attempts: [AttemptID], at now: Instant, timestamp: Timestamp) {
        for attempt in attempts where lease(of: attempt)?.isStarted == false {
            if let index = index(of: attempt.ledger) {
                if let record = task(attempt.id) { meters.recordStart(record, attempt: record.attempts, at: now) }
                record(.started(attempt.id, attempt.token, at: timestamp), in: index)
            }
        }
    }
}

extension TaskRecord {
    /// Whether a retryable failure of the current attempt leads to another attempt.
    var hasRetriesLeft: Bool { failures < spec.retry.maxRetries && spec.delivery == .atLeastOnce }
}
