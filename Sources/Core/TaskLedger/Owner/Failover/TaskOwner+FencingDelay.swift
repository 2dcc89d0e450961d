public import ApusPrimitives

/// Tasks that are pending and may not be started yet, since somebody else may still start them (rule R3).
///
/// | a pending task | is |
/// | --- | --- |
/// | of a ledger that does not rest | in the ready queue, and counted by `readyCount` |
/// | of a ledger that rests (`Owned.restsUntil`): inherited, or come since | in the ready queue, where it is held, and not counted |
/// | whose lease was revoked while its holder may still begin it | in `revoked`, as are those that ended by that |
///
/// So a backlog that rests costs nothing until its time has come, and nobody is lured by it: it is not advertised. The ends of
/// the rests are alarms (`nextAlarm`), and `wake` puts the tasks into the ready queue. Leases of members do not rest: they
/// stay where they are. What is decided about resting tasks otherwise (cancelled, expired, completed by an attempt of
/// before) takes effect at once, but it is told when the ledger has rested (`Owned.withheld`): as long as the former primary
/// may start tasks it also tells of them, and a client that has heard that one ended must not hear there that it waits.
///
/// How long something rests is not decided here: the view tells (`LedgerRole.restsUntil`).
extension TaskOwner {
    /// What clients or the registry are to be told once all that is recorded now is committed, and the former primary tells
    /// nothing older any more. (What the ledger inherits may have been told before, and is not withheld.)
    mutating func deferUntilVisible(_ action: Action, in index: Int) {
        switch action {
        case .ended, .accepted, .markDirty:
            guard ledgers[index].fencedUntil == nil else { return ledgers[index].withheldActions.append(action) }
        case .start, .grant, .settle, .shardsFrozen, .resultSettled, .inherited: break
        }
        ledgers[index].primary.whenCommitted(action)
    }

    /// Whether a pending task has to wait for the end of a rest.
    func isFenced(_ id: TaskID, in index: Int) -> Bool {
        ledgers[index].fencedUntil != nil || leases.revoked[id] != nil
    }

    /// The task has become pending.
    mutating func addToReadyQueue(_ record: TaskRecord, in index: Int) {
        guard leases.revoked[record.id] == nil else { return }
        ready.insert(readyItem(for: record, in: ledgers[index].primary.id))
        adjustReadyCount(1, of: record.spec.queue, in: index)
    }

    /// The task is not pending any more.
    mutating func decrementReadyCount(for record: TaskRecord, in index: Int) {
        if leases.revoked[record.id] == nil { adjustReadyCount(-1, of: record.spec.queue, in: index) }
    }

    /// The ledger has left this node.
    mutating func removeReadyTasks(of owned: OwnedLedger) {
        if owned.fencedUntil == nil {
            for (queue, count) in owned.readyCountByQueue.sorted(by: { $0.key < $1.key }) {
                adjustReadyCount(-count, of: queue)
            }
        }
        leases.revoked = leases.revoked.filter { owned.primary.state[$0.key] == nil }
        let ledger = owned.primary.id
        ready.removeAll(of: ledger)
    }

    /// The lease is void, but its holder may begin the task up to `until`.
    mutating func revokeLease(
        _ record: TaskRecord, _ lease: Lease, until: Instant?, in index: Int, at now: Instant, _ timestamp: Timestamp
    ) {
        // If that ends it, a client may want it run again before its holder is known to be fenced.
        if let until, until > now { fenceTask(record, until, in: index) }
        // Nobody hears of a beginning that takes the process down at once. The second time that may be what it was.
        interrupt(
            record, lease, isBlamed: lease.isStarted || record.unstartedLeases > 0, in: index, timestamp: timestamp)
    }

    /// The node that held the task last may begin it up to `until`.
    mutating func fenceTask(_ record: TaskRecord, _ until: Instant, in index: Int) {
        let former = leases.revoked.updateValue(until, forKey: record.id)
        if let former, former != until { removeTimer(at: former, for: record.id, in: index) }
        setTimer(at: until, for: record.id, in: index)
    }

    /// It is known by now that some rests end earlier than a view had said.
    ///
    /// - Parameter restsUntil: of each ledger; nil: it does not rest.
    public mutating func shortenFencingDelays(_ fencedUntil: (LedgerID) -> Instant?, at now: Instant) {
        for index in ledgers.indices { shortenFencingDelay(index, to: fencedUntil(ledgers[index].primary.id), at: now) }
    }

    /// A ledger that is being served does not begin to rest.
    mutating func shortenFencingDelay(_ index: Int, to until: Instant?, at now: Instant) {
        guard let old = ledgers[index].fencedUntil else { return }
        ledgers[index].fencedUntil = min(old, until ?? now)
        endFencingDelayIfElapsed(index, at: now)
    }

    /// When the next ledger has rested.
    var nextFencingDelayEnd: Instant? { ledgers.lazy.compactMap(\.fencedUntil).min() }

    mutating func endElapsedFencingDelays(at now: Instant) {
        for index in ledgers.indices { endFencingDelayIfElapsed(index, at: now) }
    }

    private mutating func endFencingDelayIfElapsed(_ index: Int, at now: Instant) {
        guard let until = ledgers[index].fencedUntil, until <= now else { return }
        ledgers[index].fencedUntil = nil
        ready.setFenced(false, ledgers[index].primary.id)
        for (queue, count) in ledgers[index].readyCountByQueue.sorted(by: { $0.key < $1.key }) {
            adjustReadyCount(count, of: queue)
        }
        for action in ledgers[index].withheldActions { ledgers[index].primary.whenCommitted(action) }
        ledgers[index].withheldActions = []
    }

    /// Tasks that rest in ledgers of this node, pending as they are.
    public var fencedTaskCount: Int {
        ledgers.reduce(0) { $0 + ($1.fencedUntil == nil ? 0 : $1.readyCountByQueue.values.reduce(0, +)) }
            + leases.revoked.keys.count { task($0)?.status == .pending }
    }

    /// Nothing of the ledger starts before; nil: it does not rest, or this node does not serve it.
    public func fencedUntil(_ ledger: LedgerID) -> Instant? { index(of: ledger).flatMap { ledgers[$0].fencedUntil } }
}
