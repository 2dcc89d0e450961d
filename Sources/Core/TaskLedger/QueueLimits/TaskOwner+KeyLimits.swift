import ApusPrimitives

/// Reports task events to each ledger's `KeyLimiter`, and applies its decisions to the ready queue.
extension TaskOwner {
    /// Returns the key whose limits apply to a task, or nil if none do.
    @inline(__always)
    func limitedKey(of spec: TaskSpec) -> KeyLimiter.Key? {
        guard !scheduler.limits.keyLimits.isEmpty, scheduler.limits.keyLimits[spec.queue] != nil else { return nil }
        return spec.fairnessKey.map { KeyLimiter.Key(queue: spec.queue, name: ExactText($0)) }
    }

    /// Counts a task that was just leased toward the limits of its queue and key.
    mutating func chargeLimits(forStartOf record: TaskRecord, inLedgerAt index: Int, at now: Instant) {
        scheduler.consumeCredit(forQueue: record.spec.queue)
        guard let key = limitedKey(of: record.spec), let limits = scheduler.limits.keyLimits[key.queue] else { return }
        ledgers[index].keyLimiter.addRunningTask(record.id, under: key)
        ledgers[index].keyLimiter.spendToken(of: key, limits: limits, at: now)
        rebalance(key, inLedgerAt: index)
    }

    mutating func rebalance(_ key: KeyLimiter.Key, inLedgerAt index: Int) {
        let changes = ledgers[index].keyLimiter.rebalance(key, limits: scheduler.limits.keyLimits[key.queue])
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

    /// Applies the current limits per key, which replace `old`.
    mutating func applyKeyLimits(replacing old: [String: KeyLimits]) {
        let new = scheduler.limits.keyLimits
        guard new != old else { return }
        let changed = Set(old.keys).union(new.keys).filter { old[$0] != new[$0] }
        for index in ledgers.indices {
            countRunningTasksTowardKeyLimits(inLedgerAt: index)
            for key in ledgers[index].keyLimiter.keys(inQueues: changed) {
                if old[key.queue]?.rate != new[key.queue]?.rate { ledgers[index].keyLimiter.resetBucket(of: key) }
                rebalance(key, inLedgerAt: index)
            }
        }
    }

    /// Counts a ledger's existing leases. After a failover this cannot wait for the recovery scan, because a pending
    /// task of a full key could start first.
    mutating func countRunningTasksTowardKeyLimits(inLedgerAt index: Int) {
        for id in scheduler.limits.keyLimits.isEmpty ? [] : ledgers[index].primary.state.leased {
            guard let spec = ledgers[index].primary.state[id]?.spec, let key = limitedKey(of: spec) else { continue }
            ledgers[index].keyLimiter.addRunningTask(id, under: key)
        }
    }

    var nextKeyRefill: Instant? {
        scheduler.limits.keyLimits.isEmpty
            ? nil : ledgers.indices.compactMap { ledgers[$0].keyLimiter.nextRefill }.min()
    }

    /// Refills at most `tasksPerSlice` token buckets. If more are due, `nextKeyRefill` stays in the past.
    mutating func refillKeyBuckets(at now: Instant) {
        var remaining = settings.tasksPerSlice
        let limits = scheduler.limits.keyLimits
        for index in ledgers.indices {
            while remaining > 0, let key = ledgers[index].keyLimiter.refillNextBucket(at: now, limits: limits) {
                remaining -= 1
                rebalance(key, inLedgerAt: index)
            }
        }
    }

    /// Returns the limit that holds a pending task back, or nil if no limit per key does.
    func keyLimitCause(of record: TaskRecord, inLedgerAt index: Int) -> WaitCause? {
        guard let key = limitedKey(of: record.spec), ledgers[index].keyLimiter.isHolding(record.id),
            let limits = scheduler.limits.keyLimits[key.queue]
        else { return nil }
        let isFull = limits.concurrency.map { ledgers[index].keyLimiter.runningCount(of: key) >= $0 } ?? false
        return .keyLimited(isRateLimit: !isFull && limits.rate != nil)
    }

    /// The number of keys for which this node keeps limiter state.
    package var limitedKeyCount: Int { ledgers.reduce(0) { $0 + $1.keyLimiter.keyCount } }
}
