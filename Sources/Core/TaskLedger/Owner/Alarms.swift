public import ApusPrimitives

/// When tasks are to be looked at again: their delays, retries, expiry, rests, and the patience with workers.
///
/// Each task has the alarms that its record tells, and no others: one whose reason is gone is removed, or a task that has ended would
/// take room until its last moment has come, which may be a year ahead. They leave with their ledger.
extension TaskOwner {
    struct Alarm: Ordered, Comparable {
        var at: Instant
        var id: TaskID

        var key: Alarm { self }
        static func < (a: Alarm, b: Alarm) -> Bool { (a.at, a.id) < (b.at, b.id) }
    }

    /// One serves all that has to be seen at that time.
    mutating func setAlarm(at time: Instant, for id: TaskID, in index: Int) {
        let alarm = Alarm(at: time, id: id)
        if ledgers[index].alarms.place(of: alarm) == nil { ledgers[index].alarms.insert(alarm) }
    }

    /// What was to be seen then is not any more. It stays if something else is.
    mutating func removeAlarm(at time: Instant, for id: TaskID, in index: Int) {
        guard !leases.needsAlarm(at: time, for: id) else { return }
        if let record = ledgers[index].primary.state[id], !record.status.isFinal,
            record.expires == time || record.due == time || record.patienceEnd == time
        {
            return
        }
        ledgers[index].alarms.remove(Alarm(at: time, id: id))
    }

    /// When the next delay, retry, expiry or end of a rest is due; nil if there is none.
    public var nextAlarm: Instant? {
        [ledgers.lazy.compactMap(\.alarms.first?.at).min(), nextRestEnd, gates.nextAlarm].compactMap { $0 }.min()
    }

    /// Tasks that have become due, or have rested, are ready; tasks that were not started in time are expired. If they are many
    /// some are left: `nextAlarm` has come, then.
    public mutating func wake(at now: Instant, timestamp: Timestamp) {
        endRests(at: now)
        gates.endRests(at: now, ready: &ready)
        var rest = settings.tasksPerStep
        for index in ledgers.indices {
            while rest > 0, let alarm = ledgers[index].alarms.first, alarm.at <= now {
                rest -= 1
                _ = ledgers[index].alarms.popFirst()
                guard let record = ledgers[index].primary.state[alarm.id] else {
                    leases.revoked[alarm.id] = nil
                    continue
                }
                look(at: record, in: index, at: now, timestamp: timestamp)
            }
        }
    }

    private mutating func look(at record: TaskRecord, in index: Int, at now: Instant, timestamp: Timestamp) {
        if record.status == .processing {
            return lookAtWorker(of: record, in: index, at: now, timestamp: timestamp)
        }
        let hasRested = leases.revoked[record.id].map { $0 <= now } ?? false
        let isLate = record.expires.map { $0 <= now } ?? false
        if isLate, record.status == .pending || record.status == .scheduled || record.status == .blocked {
            terminate(record, as: .expired, in: index, timestamp)
        }
        // Only now: what rests was never counted as ready, so its end must not be taken for one that was.
        if hasRested { leases.revoked[record.id] = nil }
        guard ledgers[index].primary.state.status(of: record.id) == record.status else { return }
        if record.status == .scheduled, record.due.map({ $0 <= now }) ?? true {
            ledgers[index].primary.becomeDue(record.id)
            if let due = ledgers[index].primary.state[record.id] { queue(due, in: index) }
        } else if hasRested, record.status == .pending {
            queue(record, in: index)
        } else if record.status == .blocked {
            look(atBlocked: record, in: index, at: now, timestamp: timestamp)
        }
    }
}
