import ApusPrimitives

/// Reads and writes the ledger's key bindings: idempotency keys, unique keys, signals and schedule firings.
extension OwnedLedger {
    /// Appends an entry that binds keys. The entry changes no task, so no derived state needs an update.
    mutating func bindKeys(_ bindings: [KeyBinding]) { primary.append(.keysBound(bindings)) }

    /// Stores the keys of shards that are moving to this ledger, and ignores those of a move that a view has cancelled.
    ///
    /// A key is sent again if it changes during the handover. Its expiry may then be only a millisecond later, which the
    /// time in transit can outweigh, so the binding that arrives last wins.
    mutating func bindShippedKeys(_ bindings: [KeyBinding]) {
        bindKeys(
            bindings.filter { shards.isReceiving($0.name.shard) }.map { shipped in
                guard let known = primary.state.keys[shipped.name],
                    (known.task, known.body) != (shipped.task, shipped.body),
                    known.expiresAt - shipped.expiresAt < Limits.keyTransitTime
                else { return shipped }
                var newest = shipped
                newest.expiresAt = max(shipped.expiresAt, known.expiresAt + Limits.keyTransitTime / 100)
                return newest
            })
    }

    /// Binds a key to a task, replacing any earlier binding. If the earlier binding expires at or after `until`, the
    /// new expiry is set just after it, because the binding that expires later wins.
    mutating func rebindKey(
        _ name: KeyName, to task: TaskID, body: BodyDigest = BodyDigest(high: 0, low: 0), until: Instant
    ) {
        let earlier = primary.state.keys[name].map { $0.expiresAt + .milliseconds(1) } ?? until
        bindKeys([KeyBinding(name: name, body: body, task: task, expiresAt: max(until, earlier))])
    }

    /// Returns `repeated` or `conflict` if the submission's idempotency key or task ID is already known. Returns nil if
    /// the task is new.
    mutating func duplicateSubmissionDecision(for spec: TaskSpec, id: TaskID, at now: Instant) -> KeyedDecision? {
        // The function is mutating, because the compiler would otherwise copy the whole ledger to call it.
        if let name = spec.keyName, let bound = primary.state.keys[name], bound.expiresAt > now {
            return bound.body == spec.idempotency?.body ? .repeated(bound.task) : .conflict(bound.task)
        }
        return primary.state.contains(id) || primary.state.evictions.contains(id) ? .repeated(id) : nil
    }

    // MARK: Unique keys

    /// Updates the bindings of a finished task's deduplication key, so that later submissions and retries are handled
    /// correctly even after the task is evicted. After a failover, the new owner calls this again for every finished
    /// task.
    mutating func updateUniqueKeyBindings(afterOutcomeOf record: TaskRecord, limits: Retention) {
        guard let unique = record.spec.unique, let lane = record.spec.orderingKey else { return }
        if case .period = unique.until, record.willNeverRun { releasePeriod(ofKey: lane, heldBy: record.id) }
        let others = primary.state.unsuccessfulReplacements[lane, default: 0] - (record.status == .completed ? 0 : 1)
        // With the `replace` policy, remember this task as the newest one for its deduplication key, but only if the
        // task has started. A task that never ran has not replaced an older task's work.
        guard unique.onRepeat == .replace, others > 0, record.attempts > 0 else { return }
        recordNewestReplacement(record, limits: limits)
    }

    /// Remembers that a `replace` task, or the task of a reservation, has run, so that no older task is retried over it.
    mutating func recordNewestReplacement(_ record: TaskRecord, limits: Retention) {
        guard let lane = record.spec.orderingKey, primary.state.unsuccessfulReplacements[lane] != nil,
            case let name = Uniqueness.newestTaskKey(forOrderingKey: lane),
            primary.state.keys[name].map({ $0.task < record.visibleID }) ?? true
        else { return }
        let lifetime = Duration.milliseconds(limits.deadLetterMilliseconds)
        rebindKey(name, to: record.visibleID, until: record.enqueuedAt + lifetime)
    }

    /// Frees a deduplication key before its fixed period has ended, because its task will never run.
    mutating func releasePeriod(ofKey lane: String, heldBy task: TaskID) {
        guard let held = primary.state.keys[Uniqueness.uniqueKeyHolderBindingName(forOrderingKey: lane)],
            held.task == task, held.body != .releasedPeriod
        else { return }
        rebindKey(held.name, to: task, body: .releasedPeriod, until: held.expiresAt)
    }

    /// Returns whether retrying this finished task would override newer data: the payload of a later task with the same
    /// `replace` key, or the value of a later signal with the same name.
    func wouldRetryOverrideNewerTask(_ record: TaskRecord, at now: Instant) -> Bool {
        guard let lane = record.spec.orderingKey else { return false }
        if record.spec.kind == .signal { return hasTaskForSignal(record.spec, at: now) }
        guard record.spec.unique?.onRepeat == .replace else { return false }
        let ended = primary.state.keys[Uniqueness.newestTaskKey(forOrderingKey: lane)].map { [$0.task] } ?? []
        let unfinished = primary.state.taskIDs(withOrderingKey: lane).compactMap { primary.state[$0]?.visibleID }
        return (unfinished + ended).contains { $0 > record.id }
    }

    // MARK: Signals

    /// Returns whether a task already exists for this signal. If so, the node accepts the signal's value even when the
    /// node is full, because the tasks that fill the node may all be waiting for that value.
    func hasTaskForSignal(_ spec: TaskSpec, at now: Instant) -> Bool {
        guard spec.kind == .signal, let lane = spec.orderingKey else { return false }
        if primary.state.lastTask(withOrderingKey: lane) != nil { return true }
        guard let held = primary.state.keys[Uniqueness.uniqueKeyHolderBindingName(forOrderingKey: lane)] else {
            return false
        }
        return held.expiresAt > now && mayHaveSignalValue(of: held.task)
    }

    /// Returns whether a signal's value may still be available, in a ledger or in the Redis registry. The value can be
    /// missing because Apus 1.2 evicted signals from their ledger. Without a registry, such a value is lost, and the
    /// signal's name can be reused.
    func mayHaveSignalValue(of signal: TaskID) -> Bool {
        hasRegistry || signal.ledgerTag != TaskID.tag(of: primary.id) || primary.state.contains(signal)
    }

    /// Binds a signal's name to its task for as long as the signal's value is kept. Call this before recording the
    /// value: a name without a value is harmless, but a value without a name cannot be found.
    mutating func bindSignalKey(of record: TaskRecord, at now: Instant) {
        guard record.spec.kind == .signal, let lane = record.spec.orderingKey else { return }
        let lifetime = Duration.milliseconds(Int64(clamping: record.spec.resultTTL))
        rebindKey(Uniqueness.uniqueKeyHolderBindingName(forOrderingKey: lane), to: record.id, until: now + lifetime)
    }

    // MARK: Schedule firings

    /// Returns the time of the last firing of this schedule version that was fired or skipped, or nil if none is known.
    func lastFiring(ofSchedule schedule: String, version: UInt64) -> Timestamp? {
        primary.state.keys[
            TaskSpec.lastFiringTimeKey(
                scheduleVersion: version, orderingKey: TaskSpec.scheduleOrderingKey(forSchedule: schedule))]?
            .lastFiringTime
    }

    /// Returns the binding of a key, or nil if the key is unbound or has expired. For a schedule firing's key, a
    /// binding means that the firing was already handled.
    func activeBinding(named name: KeyName, at now: Instant) -> KeyBinding? {
        primary.state.keys[name].flatMap { $0.expiresAt > now ? $0 : nil }
    }
}

extension Uniqueness {
    /// Returns the name of a reserved key for a deduplication key with the `replace` policy. The reserved key is bound
    /// to the newest task that has run under that deduplication key.
    fileprivate static func newestTaskKey(forOrderingKey lane: String) -> KeyName {
        KeyName(key: TaskSpec.reservedKeyPrefix + "newest/", orderingKey: lane)
    }
}
