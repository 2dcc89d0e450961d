public import ApusPrimitives

/// Per-task timers for delays, retries, expiry, fencing delays and worker leases.
///
/// A timer is removed as soon as its reason is gone. Otherwise a finished task would use memory until the timer fires,
/// which may be a year later. Timers belong to their ledger and are dropped with it.
extension TaskOwner {
    /// Removes the task's timer for `time`. Deadlines of one task at the same time share a timer, so the timer is kept
    /// if another deadline still needs it.
    mutating func removeTimer(at time: Instant, for id: TaskID, inLedgerAt index: Int) {
        guard !leases.needsTimer(at: time, for: id) else { return }
        if let record = ledgers[index].primary.state[id], !record.status.isFinal,
            record.expires == time || record.due == time || record.waitDeadline == time
        {
            return
        }
        ledgers[index].removeTimer(at: time, for: id)
    }

    /// The time at which `fireDueTimers` must next be called, or nil if nothing is scheduled. This is the earliest time
    /// at which a task timer fires, a post-failover wait or a circuit breaker's cooldown ends, or a rate-limited
    /// key gains a token.
    public var nextTimerDeadline: Instant? {
        let nextTimer = ledgers.lazy.compactMap(\.timers.first?.at).min()
        return [nextTimer, nextFencingDelayEnd, scheduler.gates.nextCooldownEnd, nextKeyRefill].compactMap { $0 }.min()
    }

    /// Handles the timers that are due. A task becomes ready when its delay has passed, or when the holder of its
    /// revoked lease can no longer start it. A task that did not start in time expires.
    ///
    /// Handles at most `tasksPerSlice` timers. If more are due, `nextTimerDeadline` stays in the past.
    public mutating func fireDueTimers(at now: Instant, timestamp: Timestamp) {
        endElapsedFencingDelays(at: now)
        scheduler.endExpiredBreakerCooldowns(at: now)
        refillKeyBuckets(at: now)
        var remaining = settings.tasksPerSlice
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
        // Remove the task from `leases.revoked` only after the expiry above. A task in `leases.revoked` is not counted
        // as ready, and the expiry code checks that table to avoid decrementing the ready count for it.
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
