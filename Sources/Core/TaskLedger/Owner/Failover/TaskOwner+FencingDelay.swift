public import ApusPrimitives

/// Applies fencing delays: pending tasks do not start while a former primary or executor may still start them (rule
/// R3).
///
/// | Pending task | Location |
/// | --- | --- |
/// | in a ledger that is not fenced | in the ready queue, and counted by `readyCount` |
/// | in a fenced ledger (`OwnedLedger.fencedUntil`), whether inherited or new | in the ready queue, but neither startable nor counted |
/// | whose lease was revoked while the holder may still start it | in `leases.revoked`, as are tasks that the revocation finished |
///
/// A fenced backlog therefore costs no work, and is not advertised to thieves. The end of each delay is a timer
/// (`nextTimerDeadline`), and `fireDueTimers` makes the tasks ready. Leases held by members are not affected.
///
/// Other decisions about fenced tasks, such as cancellation, expiry or completion by an earlier attempt, take effect
/// immediately. They become visible only when the ledger's delay ends (`OwnedLedger.withheldActions`). Until then the
/// former primary may still serve reads, and a client that has seen an outcome must not see the task waiting there.
///
/// The view determines the length of the delay (`LedgerRole.fencedUntil`).
extension TaskOwner {
    /// Returns whether a pending task must not start yet, because a former primary or lease holder may still start it.
    func isFenced(_ id: TaskID, inLedgerAt index: Int) -> Bool {
        ledgers[index].fencedUntil != nil || leases.revoked[id] != nil
    }

    /// Revokes a task's lease. If `holderMayStartUntil` is in the future, the task does not start again before that
    /// time.
    mutating func revokeLease(
        of record: TaskRecord, lease: Lease, holderMayStartUntil: Instant?, inLedgerAt index: Int, at now: Instant,
        timestamp: Timestamp
    ) {
        // Block new starts even if the interruption below finishes the task. A client may retry the task while the
        // former lease holder can still start it.
        if let holderMayStartUntil, holderMayStartUntil > now {
            preventStart(of: record, until: holderMayStartUntil, inLedgerAt: index)
        }
        interruptAttempt(
            of: record, lease: lease, countsAgainstTask: lease.isStarted || record.hasUnreportedLease,
            inLedgerAt: index, timestamp: timestamp)
    }

    /// Prevents a task from starting before `until`, because its former lease holder may still start it up to that
    /// time.
    mutating func preventStart(of record: TaskRecord, until: Instant, inLedgerAt index: Int) {
        let former = leases.revoked.updateValue(until, forKey: record.id)
        if let former, former != until { removeTimer(at: former, for: record.id, inLedgerAt: index) }
        ledgers[index].setTimer(at: until, for: record.id)
    }

    /// Shortens each ledger's wait after a failover (its fencing delay), if the former primary is now known to stop
    /// earlier than the view assumed.
    ///
    /// - Parameter fencedUntil: Returns the end of a ledger's delay, or nil if the ledger needs no delay.
    public mutating func shortenFencingDelays(to fencedUntil: (LedgerID) -> Instant?, at now: Instant) {
        for index in ledgers.indices {
            shortenFencingDelay(ofLedgerAt: index, to: fencedUntil(ledgers[index].primary.id), at: now)
        }
    }

    /// Shortens one ledger's wait after a failover (its fencing delay) so that it ends at `until`, or now if `until` is
    /// nil. Never starts or extends a delay.
    mutating func shortenFencingDelay(ofLedgerAt index: Int, to until: Instant?, at now: Instant) {
        ledgers[index].shortenFencingDelay(to: until ?? now)
        endFencingDelayIfElapsed(ofLedgerAt: index, at: now)
    }

    /// The earliest time at which one of the ledgers may resume starting tasks after a failover. Nil if no ledger is
    /// waiting.
    var nextFencingDelayEnd: Instant? { ledgers.lazy.compactMap(\.fencedUntil).min() }

    mutating func endElapsedFencingDelays(at now: Instant) {
        for index in ledgers.indices { endFencingDelayIfElapsed(ofLedgerAt: index, at: now) }
    }

    private mutating func endFencingDelayIfElapsed(ofLedgerAt index: Int, at now: Instant) {
        guard ledgers[index].endFencingDelayIfElapsed(at: now) else { return }
        scheduler.endFencingDelay(of: ledgers[index].primary.id, readyCounts: ledgers[index].readyCountByQueue)
    }

    /// Returns the time at which a ledger's tasks may start again after a failover. Returns nil if they may start now,
    /// or if this node is not the ledger's primary.
    public func fencingDelayEnd(of ledger: LedgerID) -> Instant? {
        ledgerIndex(of: ledger).flatMap { ledgers[$0].fencedUntil }
    }
}
