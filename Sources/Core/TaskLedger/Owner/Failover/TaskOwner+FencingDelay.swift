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
    /// Returns whether a pending task has to wait for the end of a fencing delay.
    func isFenced(_ id: TaskID, in index: Int) -> Bool {
        ledgers[index].fencedUntil != nil || leases.revoked[id] != nil
    }

    /// Adds a task that has become pending to the ready queue, unless its revoked lease still fences it.
    mutating func addToReadyQueue(_ record: TaskRecord, in index: Int) {
        guard leases.revoked[record.id] == nil else { return }
        scheduler.ready.insert(readyItem(for: record, in: ledgers[index].primary.id))
        adjustReadyCount(1, of: record.spec.queue, in: index)
    }

    /// Updates the ready counts for a task that is no longer pending.
    mutating func decrementReadyCount(for record: TaskRecord, in index: Int) {
        if leases.revoked[record.id] == nil { adjustReadyCount(-1, of: record.spec.queue, in: index) }
    }

    private mutating func adjustReadyCount(_ change: Int, of queue: String, in index: Int) {
        ledgers[index].adjustReadyCount(change, of: queue)
        if ledgers[index].fencedUntil == nil { scheduler.adjustReadyCount(change, of: queue) }
    }

    /// Revokes a lease, and fences the task because its holder may still start it up to `until`.
    mutating func revokeLease(
        _ record: TaskRecord, _ lease: Lease, until: Instant?, in index: Int, at now: Instant, _ timestamp: Timestamp
    ) {
        // Fence the task even if the interruption finishes it, because a client may retry it before the holder's permit
        // has expired.
        if let until, until > now { fenceTask(record, until, in: index) }
        // A start that crashes the process immediately is never reported. The second lease without a reported start
        // therefore counts against the task.
        interruptAttempt(
            record, lease, isBlamed: lease.isStarted || record.unstartedLeases > 0, in: index, timestamp: timestamp)
    }

    /// Keeps a task from starting before `until`, the time up to which its last holder may still start it.
    mutating func fenceTask(_ record: TaskRecord, _ until: Instant, in index: Int) {
        let former = leases.revoked.updateValue(until, forKey: record.id)
        if let former, former != until { removeTimer(at: former, for: record.id, in: index) }
        ledgers[index].setTimer(at: until, for: record.id)
    }

    /// Shortens fencing delays that are now known to end earlier than a view specified.
    ///
    /// - Parameter fencedUntil: Returns the end of a ledger's delay, or nil if the ledger needs no delay.
    public mutating func shortenFencingDelays(_ fencedUntil: (LedgerID) -> Instant?, at now: Instant) {
        for index in ledgers.indices { shortenFencingDelay(index, to: fencedUntil(ledgers[index].primary.id), at: now) }
    }

    /// Shortens one ledger's fencing delay. Never starts or extends a delay.
    mutating func shortenFencingDelay(_ index: Int, to until: Instant?, at now: Instant) {
        ledgers[index].shortenFencingDelay(to: until ?? now)
        endFencingDelayIfElapsed(index, at: now)
    }

    /// When the earliest fencing delay of a ledger ends, or nil if no ledger is fenced.
    var nextFencingDelayEnd: Instant? { ledgers.lazy.compactMap(\.fencedUntil).min() }

    mutating func endElapsedFencingDelays(at now: Instant) {
        for index in ledgers.indices { endFencingDelayIfElapsed(index, at: now) }
    }

    private mutating func endFencingDelayIfElapsed(_ index: Int, at now: Instant) {
        guard ledgers[index].endFencingDelayIfElapsed(at: now) else { return }
        scheduler.endFencingDelay(of: ledgers[index].primary.id, readyCounts: ledgers[index].readyCountByQueue)
    }

    /// The number of this node's pending tasks that are in a fencing delay.
    public var fencedTaskCount: Int {
        ledgers.reduce(0) { $0 + ($1.fencedUntil == nil ? 0 : $1.readyCountByQueue.values.reduce(0, +)) }
            + leases.revoked.keys.count { task($0)?.status == .pending }
    }

    /// Returns the end of a ledger's fencing delay. Returns nil if the ledger is not fenced, or if this node is not its
    /// primary.
    public func fencedUntil(_ ledger: LedgerID) -> Instant? {
        ledgerIndex(of: ledger).flatMap { ledgers[$0].fencedUntil }
    }
}
