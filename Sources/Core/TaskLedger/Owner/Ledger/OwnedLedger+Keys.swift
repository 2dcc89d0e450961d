import ApusPrimitives

/// Reads and writes the ledger's key bindings: idempotency keys, unique keys, signals and schedule firings.
extension OwnedLedger {
    /// Appends an entry that binds keys. The entry changes no task, so no derived state needs an update.
    mutating func bindKeys(_ bindings: [KeyBinding]) { primary.append(.keysBound(bindings)) }

    /// Binds a key, replacing any earlier binding. Extends the expiry if necessary, because the binding that expires
    /// later wins.
    mutating func rebindKey(
        _ name: KeyName, to task: TaskID, body: BodyDigest = BodyDigest(high: 0, low: 0), until: Instant
    ) {
        let earlier = primary.state.keys[name].map { $0.expiresAt + .milliseconds(1) } ?? until
        bindKeys([KeyBinding(name: name, body: body, task: task, expiresAt: max(until, earlier))])
    }

    /// Returns the decision that follows from a bound key or a known task ID, or nil if the task is new.
    @inline(__always)
    func duplicateSubmissionDecision(_ spec: TaskSpec, _ id: TaskID, at now: Instant) -> KeyedDecision? {
        // Read in place, because copying the state would retain each of its parts.
        if let name = spec.keyName, let bound = primary.state.keys[name], bound.expiresAt > now {
            return bound.body == spec.idempotency?.body ? .repeated(bound.task) : .conflict(bound.task)
        }
        return primary.state.contains(id) || primary.state.evictions.contains(id) ? .repeated(id) : nil
    }

    // MARK: Unique keys

    /// Records the state that later submissions and retries need about a finished task with a unique key, even after
    /// the task is evicted. A new owner repeats this for every finished task.
    mutating func updateUniqueKey(afterOutcomeOf record: TaskRecord, limits: Retention) {
        guard let unique = record.spec.unique, let lane = record.spec.orderingKey else { return }
        if case .period = unique.until, record.willNeverRun,
            let held = primary.state.keys[Uniqueness.uniqueHolderKey(ofLane: lane)], held.task == record.id,
            held.body != .releasedPeriod
        {
            rebindKey(held.name, to: record.id, body: .releasedPeriod, until: held.expiresAt)
        }
        let others = primary.state.unsuccessfulReplacements[lane, default: 0] - (record.status == .completed ? 0 : 1)
        // A task that never started has replaced nothing.
        guard unique.onRepeat == .replace, others > 0, record.attempts > 0,
            primary.state.keys[Uniqueness.newestTaskKey(in: lane)].map({ $0.task < record.id }) ?? true
        else { return }
        let lifetime = Duration.milliseconds(limits.deadLetterMilliseconds)
        rebindKey(Uniqueness.newestTaskKey(in: lane), to: record.id, until: record.enqueuedAt + lifetime)
    }

    /// Returns whether a new run of this finished task would override a newer payload of a `replace` key, or hide a
    /// signal's value.
    func isSuperseded(_ record: TaskRecord, at now: Instant) -> Bool {
        guard let lane = record.spec.orderingKey else { return false }
        if record.spec.isSignal { return hasSignal(record.spec, at: now) }
        guard record.spec.unique?.onRepeat == .replace else { return false }
        let ended = primary.state.keys[Uniqueness.newestTaskKey(in: lane)].map { [$0.task] } ?? []
        return (primary.state.taskIDs(withOrderingKey: lane) + ended).contains { $0 > record.id }
    }

    // MARK: Signals

    /// Returns whether a task already represents this signal. A full node must still accept the signal's value, because
    /// all its tasks may be waiting for it.
    func hasSignal(_ spec: TaskSpec, at now: Instant) -> Bool {
        guard spec.isSignal, let lane = spec.orderingKey else { return false }
        if primary.state.lastTask(withOrderingKey: lane) != nil { return true }
        guard let held = primary.state.keys[Uniqueness.uniqueHolderKey(ofLane: lane)] else { return false }
        return held.expiresAt > now && mayHaveSignalValue(of: held.task)
    }

    /// Returns whether a signal's value may still be available. Apus 1.2 evicted signals from their ledger; without a
    /// registry, such a value is lost and its name is free.
    func mayHaveSignalValue(of signal: TaskID) -> Bool {
        hasRegistry || signal.ledgerTag != TaskID.tag(of: primary.id) || primary.state.contains(signal)
    }

    /// Binds a signal's key for the lifetime of its value. Call this before recording the value: a key without a value
    /// is harmless, but a value without its key is lost.
    mutating func bindSignalKey(_ record: TaskRecord, at now: Instant) {
        guard record.spec.isSignal, let lane = record.spec.orderingKey else { return }
        let lifetime = Duration.milliseconds(Int64(clamping: record.spec.resultTTL))
        rebindKey(Uniqueness.uniqueHolderKey(ofLane: lane), to: record.id, until: now + lifetime)
    }

    // MARK: Schedule firings

    /// Returns the time up to which the firings of a schedule version are decided, or nil if none is known.
    func lastFiring(of schedule: String, version: UInt64) -> Timestamp? {
        primary.state.keys[
            TaskSpec.firingMarkerName(of: version, in: TaskSpec.scheduleOrderingKey(for: schedule))]?.lastFiringTime
    }

    /// Returns the unexpired binding of a firing key, which records an earlier decision.
    func activeBinding(named name: KeyName, at now: Instant) -> KeyBinding? {
        primary.state.keys[name].flatMap { $0.expiresAt > now ? $0 : nil }
    }
}

extension Uniqueness {
    /// Returns the key under which a `replace` lane names the newest task that has run.
    fileprivate static func newestTaskKey(in lane: String) -> KeyName {
        KeyName(key: TaskSpec.reservedKeyPrefix + "newest/", orderingKey: lane)
    }
}
