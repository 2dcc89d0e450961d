public import ApusPrimitives

/// Reports task events to each ledger's `KeyLimiter`, and applies its decisions to the ready queue.
///
/// A task stays in its ledger, whichever node enforces its key's limits. If that is this node, credits are granted within
/// the event, without a message. Plain tasks are stored at their key's home (`TaskSpec.isRoutedByFairnessKey`), and take
/// this path.
///
/// When a queue's limits change, it starts no tasks until its old credits are dropped, and its pending tasks have moved
/// into or out of the limiters. Both happen in slices.
extension TaskOwner {
    /// Returns the key whose limits apply to a task, or nil if none do.
    @inline(__always)
    func limitedKey(of spec: TaskSpec) -> LimitedKey? {
        scheduler.limits.keyLimits.isEmpty || scheduler.limits.keyLimits[spec.queue] == nil ? nil : spec.limitedKey
    }

    /// Returns the key under which a limiter may have the task, even if the queue's limits were just removed.
    @inline(__always)
    func trackedKey(of spec: TaskSpec) -> LimitedKey? {
        scheduler.isChangingKeyLimits(ofQueue: spec.queue) ? spec.limitedKey : limitedKey(of: spec)
    }

    /// Returns the node that enforces a key's limits.
    public func home(of key: LimitedKey) -> NodeName {
        keyCredits.homesByShard.isEmpty ? me.name : keyCredits.homesByShard[key.shard.rawValue]
    }

    // MARK: Task events

    /// Counts a task that was just leased toward the limits of its queue and key.
    mutating func chargeLimits(forStartOf record: TaskRecord, inLedgerAt index: Int, at now: Instant) {
        scheduler.consumeCredit(forQueue: record.spec.queue)
        guard let key = limitedKey(of: record.spec) else { return }
        keyCredits.now = now
        ledgers[index].keyLimiter.useCredit(of: key, toStart: record.id)
        ledgers[index].keyLimiter.addUnreportedStarts(1, of: key)
        rebalance(key, inLedgerAt: index)
    }

    /// Reports a key's changed usage to its home, and updates the ready queue.
    mutating func rebalance(_ key: LimitedKey, inLedgerAt index: Int) {
        let limits = scheduler.limits.keyLimits[key.queue]
        ledgers[index].keyLimiter.dropSurplusCredits(of: key, limits: limits)
        if limits != nil, case let home = home(of: key) {
            if home == me.name {
                let ledger = ledgers[index].primary.id
                recordKeyUsage(ledgers[index].keyLimiter.takeUsage(of: key, in: ledger), from: home)
            } else {
                ledgers[index].unreportedKeys.insert(key, for: home)
            }
        }
        admitTasks(of: key, inLedgerAt: index)
    }

    mutating func admitTasks(of key: LimitedKey, inLedgerAt index: Int) {
        var (demand, blockedTypes) = (exchange(&keyCredits.demand, with: ExecutorDemand()), keyCredits.obstacles.types)
        let changes = ledgers[index].keyLimiter.admitTasks(of: key) {
            demand.availability(of: TaskKind(queue: key.queue, type: $0)) == .idle && !blockedTypes.contains($0)
        }
        keyCredits.demand = demand
        for id in changes.withdrawn {
            guard let record = ledgers[index].primary.state[id] else { continue }
            scheduler.ready.remove(readyQueueItem(for: record, in: ledgers[index].primary.id))
        }
        for id in changes.admitted {
            guard let record = ledgers[index].primary.state[id] else { continue }
            scheduler.ready.insert(readyQueueItem(for: record, in: ledgers[index].primary.id))
        }
        let change = changes.admitted.count - changes.withdrawn.count
        if change != 0 { adjustReadyCount(by: change, ofQueue: key.queue, inLedgerAt: index) }
    }

    // MARK: Changing limits

    /// Applies the current limits per key, which replace `old`.
    mutating func applyKeyLimits(replacing old: [String: KeyLimits]) {
        let new = scheduler.limits.keyLimits
        guard new != old else { return }
        let changed = Set(old.keys).union(new.keys).filter { old[$0] != new[$0] }
        scheduler.beginChangingKeyLimits(ofQueues: changed)
        keyCredits.home.buckets.changeRates(from: old, to: new)
        for index in ledgers.indices {
            countRunningTasksTowardKeyLimits(inLedgerAt: index)
            let needsScan = changed.contains { queue in
                let counts = ledgers[index].primary.state.queues.statusCounts[queue]
                return (old[queue] == nil || new[queue] == nil) && counts?[Int(TaskStatus.pending.rawValue)] ?? 0 > 0
            }
            if needsScan { ledgers[index].keyLimitScanPosition = TaskID(high: 0, low: 0) }
        }
    }

    /// Counts a ledger's existing leases. After a failover this cannot wait for the recovery scan, because a pending
    /// task of a full key could start first.
    mutating func countRunningTasksTowardKeyLimits(inLedgerAt index: Int) {
        ledgers[index].keyLimiter.keys.requestSweep()
        for id in scheduler.limits.keyLimits.isEmpty ? [] : ledgers[index].primary.state.leased {
            guard let spec = ledgers[index].primary.state[id]?.spec, let key = limitedKey(of: spec) else { continue }
            ledgers[index].keyLimiter.addRunningTask(id, under: key)
        }
    }

    /// Moves the ledger's next task into or out of the limiter, if its queue's limits have changed.
    private mutating func requeueTask(after position: TaskID, inLedgerAt index: Int) {
        let record = ledgers[index].primary.state.tasks.firstRecord(after: position)
        ledgers[index].keyLimitScanPosition = record?.id
        guard let record, record.status == .pending, record.spec.fairnessKey != nil,
            scheduler.isChangingKeyLimits(ofQueue: record.spec.queue), !ledgers[index].recovery.awaitsScan(record)
        else { return }
        decrementReadyCount(for: record, inLedgerAt: index)
        scheduler.ready.remove(readyQueueItem(for: record, in: ledgers[index].primary.id))
        addToReadyQueue(record, inLedgerAt: index)
    }

    // MARK: Work in slices

    /// Whether any queue has limits per key, or has just lost them.
    public var usesKeyLimits: Bool { !scheduler.limits.keyLimits.isEmpty || scheduler.isChangingKeyLimits }

    /// Whether `advanceKeyLimits` has work left.
    public var hasKeyLimitWork: Bool {
        usesKeyLimits
            && (isApplyingKeyLimits || keyCredits.home.contended.isSweeping || keyCredits.demand.hasNewKinds
                || ledgers.indices.contains { ledgers[$0].keyLimiter.mixedKeys.isSweeping })
    }

    private var isApplyingKeyLimits: Bool {
        ledgers.indices.contains { ledgers[$0].keyLimiter.keys.isSweeping || ledgers[$0].keyLimitScanPosition != nil }
    }

    /// Does one slice of the work that follows a view or a change among the executors. Call this in each turn while
    /// `usesKeyLimits` is true.
    public mutating func advanceKeyLimits(at now: Instant, availability: (TaskKind) -> ExecutorAvailability) {
        keyCredits.now = now
        measureExecutors(at: now, availability: availability)
        var remaining = settings.tasksPerSlice
        for index in ledgers.indices {
            while remaining > 0, let key = ledgers[index].keyLimiter.keys.next() {
                remaining -= 1
                rebalance(key, inLedgerAt: index)
            }
            while remaining > 0, let position = ledgers[index].keyLimitScanPosition {
                remaining -= 1
                requeueTask(after: position, inLedgerAt: index)
            }
            guard !ledgers[index].keyLimiter.keys.isSweeping else { continue }
            ledgers[index].unreportedKeys.markAllKeysQueued()
            keyCredits.home.markComplete(ledgers[index].primary.id)
        }
        if scheduler.isChangingKeyLimits, !isApplyingKeyLimits { scheduler.finishChangingKeyLimits() }
        while remaining > 0, let key = keyCredits.home.contended.next() {
            remaining -= 1
            allocateCredits(of: key)
        }
        for index in ledgers.indices {
            while remaining > 0, let key = ledgers[index].keyLimiter.mixedKeys.next() {
                remaining -= 1
                admitTasks(of: key, inLedgerAt: index)
            }
        }
    }

    private mutating func measureExecutors(at now: Instant, availability: (TaskKind) -> ExecutorAvailability) {
        guard keyCredits.demand.hasNewKinds || now - keyCredits.measuredAt >= Limits.executorSamplingInterval else {
            return
        }
        keyCredits.measuredAt = now
        if keyCredits.home.contended.isEmpty, ledgers.indices.allSatisfy({ ledgers[$0].keyLimiter.mixedKeys.isEmpty }) {
            keyCredits.demand = ExecutorDemand()
        }
        let obstacles = StartObstacles(
            ledgers: ownedLedgers.filter { isPaused || fencingDelayEnd(of: $0) != nil },
            types: scheduler.gates.byType.filter(\.value.isBlocked).keys.indexSorted())
        keyCredits.home.setObstacles(obstacles, of: me.name)
        guard keyCredits.demand.refresh(at: now, measuring: availability) || obstacles != keyCredits.obstacles else {
            return
        }
        keyCredits.obstacles = obstacles
        keyCredits.home.contended.requestSweep()
        for index in ledgers.indices { ledgers[index].keyLimiter.mixedKeys.requestSweep() }
    }

    // MARK: Inspection

    /// Returns the limit that holds a pending task back, or nil if no limit per key does. If another node is the key's
    /// home, only its `shortage(of:)` tells which limit was reached, if any.
    func keyLimitCause(of record: TaskRecord, inLedgerAt index: Int) -> WaitCause? {
        guard let key = limitedKey(of: record.spec), ledgers[index].keyLimiter.isHolding(record.id),
            ledgers[index].keyLimiter.credits(of: key) == 0
        else { return nil }
        guard home(of: key) == me.name else { return .keyLimited(isRateLimit: false) }
        return shortage(of: key).map { .keyLimited(isRateLimit: $0 == .rate) }
    }

    /// The number of entries that this node keeps for limited keys.
    package var limitedKeyCount: Int { ledgers.reduce(keyCredits.home.keyCount) { $0 + $1.keyLimiter.keyCount } }
}

extension Limits {
    /// The minimum time between two checks of which task types could start.
    static let executorSamplingInterval = Duration.milliseconds(50)
}
