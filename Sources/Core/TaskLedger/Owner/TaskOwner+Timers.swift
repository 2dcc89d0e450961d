public import ApusPrimitives

/// When tasks are to be looked at again: their delays, retries, expiry, rests, and the patience with workers.
///
/// Each task has the alarms that its record tells, and no others: one whose reason is gone is removed, or a task that has ended would
/// take room until its last moment has come, which may be a year ahead. They leave with their ledger.
extension TaskOwner {
    struct TaskTimer: Ordered, Comparable {
        var at: Instant
        var id: TaskID

        var key: TaskTimer { self }
        static func < (a: TaskTimer, b: TaskTimer) -> Bool { (a.at, a.id) < (b.at, b.id) }
    }

    /// One serves all that has to be seen at that time.
    mutating func setTimer(at time: Instant, for id: TaskID, in index: Int) {
        let timer = TaskTimer(at: time, id: id)
        if ledgers[index].timers.position(of: timer) == nil { ledgers[index].timers.insert(timer) }
    }

    /// What was to be seen then is not any more. It stays if something else is.
    mutating func removeTimer(at time: Instant, for id: TaskID, in index: Int) {
        guard !leases.needsTimer(at: time, for: id) else { return }
        if let record = ledgers[index].primary.state[id], !record.status.isFinal,
            record.expires == time || record.due == time || record.waitDeadline == time
        {
            return
        }
        ledgers[index].timers.remove(TaskTimer(at: time, id: id))
    }

    /// When the next delay, retry, expiry or end of a rest is due; nil if there is none.
    public var nextTimerDeadline: Instant? {
        [ledgers.lazy.compactMap(\.timers.first?.at).min(), nextFencingDelayEnd, gates.nextCooldownEnd].compactMap {
            $0
        }.min()
    }

    /// Tasks that have become due, or have rested, are ready; tasks that were not started in time are expired. If they are many
    /// some are left: `nextAlarm` has come, then.
    public mutating func fireDueTimers(at now: Instant, timestamp: Timestamp) {
        endElapsedFencingDelays(at: now)
        gates.endExpiredCooldowns(at: now, ready: &ready)
        var remaining = settings.tasksPerStep
        for index in ledgers.indices {
            while remaining > 0, let timer = ledgers[index].timers.first, timer.at <= now {
                remaining -= 1
                _ = ledgers[index].timers.popFirst()
                guard let record = ledgers[index].primary.state[timer.id] else {
                    leases.revoked[timer.id] = nil
                    continue
                }
                handleTimer(for: record, in: index, at: now, timestamp: timestamp)
            }
        }
    }

    private mutating func handleTimer(for record: TaskRecord, in index: Int, at now: Instant, timestamp: Timestamp) {
        if record.status == .processing {
            return checkWorkerLease(of: record, in: index, at: now, timestamp: timestamp)
        }
        let hasFenceEnded = leases.revoked[record.id].map { $0 <= now } ?? false
        let isExpired = record.expires.map { $0 <= now } ?? false
        if isExpired, record.status == .pending || record.status == .scheduled || record.status == .blocked {
            terminate(record, as: .expired, in: index, timestamp)
        }
        // Only now: what rests was never counted as ready, so its end must not be taken for one that was.
        if hasFenceEnded { leases.revoked[record.id] = nil }
        guard ledgers[index].primary.state.status(of: record.id) == record.status else { return }
        if record.status == .scheduled, record.due.map({ $0 <= now }) ?? true {
            ledgers[index].primary.markDue(record.id)
            if let due = ledgers[index].primary.state[record.id] { addToReadyQueue(due, in: index) }
        } else if hasFenceEnded, record.status == .pending {
            addToReadyQueue(record, in: index)
        } else if record.status == .blocked {
            handleBlockedTaskTimer(record, in: index, at: now, timestamp: timestamp)
        }
    }
}
