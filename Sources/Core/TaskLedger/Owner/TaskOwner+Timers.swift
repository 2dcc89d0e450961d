public import ApusPrimitives

/// Per-task timers for delays, retries, expiry, fencing delays and worker leases.
///
/// A timer is removed as soon as its reason is gone. Otherwise a finished task would use memory until the timer fires,
/// which may be a year later. Timers belong to their ledger and are dropped with it.
extension TaskOwner {
    /// Removes a task's timer, unless another deadline of the task falls at the same time.
    mutating func removeTimer(at time: Instant, for id: TaskID, inLedgerAt index: Int) {
        guard !leases.needsTimer(at: time, for: id) else { return }
        if let record = ledgers[index].primary.state[id], !record.status.isFinal,
            record.expires == time || record.due == time || record.waitDeadline == time
        {
            return
        }
        ledgers[index].removeTimer(at: time, for: id)
    }

    /// The time at which `fireDueTimers` must next be called: the earliest task timer, end of a wait after a failover,
    /// or end of a circuit breaker's cooldown. Nil if there is none.
    public var nextTimerDeadline: Instant? {
        let nextTimer = ledgers.lazy.compactMap(\.timers.first?.at).min()
        return [nextTimer, nextFencingDelayEnd, scheduler.gates.nextCooldownEnd].compactMap { $0 }.min()
    }

    /// Handles the timers that are due: makes delayed and fenced tasks ready, and expires tasks that did not start in
    /// time.
    ///
    /// Handles at most `tasksPerStep` timers. If more are due, `nextTimerDeadline` stays in the past.
    public mutating func fireDueTimers(at now: Instant, timestamp: Timestamp) {
        endElapsedFencingDelays(at: now)
        scheduler.endExpiredBreakerCooldowns(at: now)
        var remaining = settings.tasksPerStep
        for index in ledgers.indices {
            while remaining > 0, let timer = ledgers[index].popDueTimer(at: now) {
                remaining -= 1
                guard let record = ledgers[index].primary.state[timer.id] else {
                    leases.revoked[timer.id] = nil
                    continue
                }
                applyDueDeadlines(of: record, inLedgerAt: index, at: now, timestamp: timestamp)
            }
        }
    }

    private mutating func applyDueDeadlines(
        of record: TaskRecord, inLedgerAt index: Int, at now: Instant, timestamp: Timestamp
    ) {
        if record.status == .processing {
            return enforceWorkerLeaseDeadlines(of: record, inLedgerAt: index, at: now, timestamp: timestamp)
        }
        let hasFenceEnded = leases.revoked[record.id].map { $0 <= now } ?? false
        let isExpired = record.expires.map { $0 <= now } ?? false
        if isExpired, record.status == .pending || record.status == .scheduled || record.status == .blocked {
            cancelOrExpire(record, as: .expired, inLedgerAt: index, timestamp: timestamp)
        }
        // Remove the entry in `revoked` only after handling the expiry. A task with that entry was never counted as
        // ready, and the entry keeps its expiry from decrementing the ready count.
        if hasFenceEnded { leases.revoked[record.id] = nil }
        guard ledgers[index].primary.state.status(of: record.id) == record.status else { return }
        if record.status == .scheduled, record.due.map({ $0 <= now }) ?? true {
            ledgers[index].primary.markScheduledTaskDue(record.id)
            if let due = ledgers[index].primary.state[record.id] { addToReadyQueue(due, inLedgerAt: index) }
        } else if hasFenceEnded, record.status == .pending {
            addToReadyQueue(record, inLedgerAt: index)
        } else if record.status == .blocked {
            handleBlockedTaskTimer(record, inLedgerAt: index, at: now, timestamp: timestamp)
        }
    }
}
