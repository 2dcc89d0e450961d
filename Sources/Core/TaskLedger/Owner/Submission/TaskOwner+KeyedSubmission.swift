public import ApusPrimitives

/// What became of a task with a key that was submitted to the key's home.
public enum KeyedDecision: Hashable, Sendable {
    case accepted(TaskID)
    /// The key stands for this task, which was accepted for the same request before.
    case repeated(TaskID)
    /// The key stands for this task, which was accepted for another request.
    case conflict(TaskID)
    /// It was sent to this ledger before, without an idempotency key; whether it was accepted then, and forgotten since, is not
    /// known any more.
    case unknown(TaskID)
    /// Not accepted: its queue has no more room at the home.
    case queueFull(TaskID)
    /// Not accepted: the time in which it was to start is over.
    case late(TaskID)
    /// This task, which has the same unique key, has taken it in.
    case coalesced(TaskID)

    public var task: TaskID {
        switch self {
        case .accepted(let id), .repeated(let id), .conflict(let id), .unknown(let id), .queueFull(let id),
            .late(let id), .coalesced(let id):
            id
        }
    }
}

/// Why nothing was decided about tasks with keys.
public enum KeyedRejection: Error, Hashable, Sendable {
    /// This node is not the home of all the keys, or not any more: ask the view again.
    case notHome
    /// The keys are moving to another home: in a moment.
    case moving
    /// There is no room for more tasks.
    case full
    /// The idempotency keys that it remembers take all the room that they may.
    case keysFull
}

/// Accepting tasks with an idempotency key, an ordering key, or both.
///
/// All that concerns a key is decided at its home, the primary of the ledger that its shard belongs to, and the task is
/// accepted into that very ledger: to look whether the key is free, to bind it and to accept the task is one entry. So two
/// nodes that are sent the same key at the same time ask the same one; what a takeover inherits has both or neither; and
/// the order of tasks with the same ordering key is that of the ledger's entries.
///
/// | the key | the same body | another body |
/// | --- | --- | --- |
/// | is free, or its time is up | accepted, and bound | accepted, and bound |
/// | is bound | repeated: the task of the first time | conflict |
///
/// A queue whose length is bounded takes as many of them as the home's share of that length has room for: unlike others they
/// cannot be forwarded to a node that has more.
///
/// What is known already needs no room: a client that asks again is told, however full the node is.
///
/// What is answered is answered once everything before it is committed, the binding that it speaks of too.
extension TaskOwner {
    /// Decides about all of them or, where one is new and there is no room, none.
    ///
    /// If the first is a workflow, these are its tasks, and there is one decision about all of it.
    ///
    /// - Parameters:
    ///   - ids: for those that are accepted. One that is known here was accepted before: the asker did not get the answer.
    ///   - isAgain: whether that may be, for each.
    ///   - request: `accepted(request)` follows once the decisions are committed.
    public mutating func submit(
        _ specs: [TaskSpec], ids: [TaskID], isResend: [Bool], home ledger: LedgerID, request: UInt64, at now: Instant
    ) throws(KeyedRejection) -> [KeyedDecision] {
        guard let index = index(of: ledger) else { throw .notHome }
        let isWorkflow = specs.first?.isWorkflow == true
        for spec in isWorkflow ? specs.prefix(1) : specs[...] {
            guard let shard = spec.homeShard, ledgers[index].shards.contains(shard) else { throw .notHome }
            if ledgers[index].handover?.isFrozen(shard) == true { throw .moving }
        }
        if isWorkflow {
            let decision = try decideWorkflowSubmission(specs, ids, in: index, at: now)
            ledgers[index].primary.whenCommitted(.accepted(request: request))
            return [decision]
        }
        // Those that are known take no room: it is only worth looking for them if all together do not fit.
        if capacityRejection(for: specs, in: index, at: now) != nil {
            let new = zip(specs, ids).filter { existingDecision($0, $1, in: index, at: now) == nil }.map(\.0)
                .filter { !hasSignal($0, in: index, at: now) }
            if !new.isEmpty, let shortage = capacityRejection(for: new, in: index, at: now) { throw shortage }
        }
        var decisions: [KeyedDecision] = []
        decisions.reserveCapacity(specs.count)
        for (position, spec) in specs.enumerated() {
            decisions.append(decideSubmission(spec, ids[position], isResend: isResend[position], in: index, at: now))
        }
        ledgers[index].primary.whenCommitted(.accepted(request: request))
        return decisions
    }

    private mutating func decideSubmission(
        _ spec: TaskSpec, _ id: TaskID, isResend: Bool, in index: Int, at now: Instant
    ) -> KeyedDecision {
        if let decision = existingDecision(spec, id, in: index, at: now) { return decision }
        if spec.expiry != 0, let task = coalesce(spec, id, in: index, at: now) { return .coalesced(task) }
        // Of a new id that says nothing: the node that made it may have a slow clock.
        if isResend, spec.idempotency == nil, ledgers[index].primary.state.mayHaveEvicted(id) { return .unknown(id) }
        guard spec.expiry != 0 else { return .late(id) }
        guard countWithinQueueLimits([spec]) == 1 else { return .queueFull(id) }
        let acceptance = Acceptance(id: id, spec: spec, at: now)
        record(.accepted(acceptance), in: index)
        // The binding of a cancelled task may last longer than the new one, and would then stay.
        if let period = acceptance.periodBinding, ledgers[index].primary.state.keys[period.name]?.task != id {
            rebind(period.name, to: id, until: period.expiresAt, in: index)
        }
        meters.recordArrival(in: spec.queue, at: now)
        return .accepted(id)
    }

    /// A workflow and its tasks: the key stands for all of it.
    private mutating func decideWorkflowSubmission(
        _ specs: [TaskSpec], _ ids: [TaskID], in index: Int, at now: Instant
    ) throws(KeyedRejection) -> KeyedDecision {
        if let decision = existingDecision(specs[0], ids[0], in: index, at: now) { return decision }
        if let shortage = capacityRejection(for: specs, in: index, at: now) { throw shortage }
        guard firstFullQueue(specs) == nil else { return .queueFull(ids[0]) }
        acceptAtomically(zip(ids, specs).map { Acceptance(id: $0, spec: $1, at: now) }, in: index)
        meters.recordArrivals(specs, at: now)
        return .accepted(ids[0])
    }

    /// What follows from what is known; nil: the task is new.
    private func existingDecision(_ spec: TaskSpec, _ id: TaskID, in index: Int, at now: Instant) -> KeyedDecision? {
        // In place: a copy of the state counts as a reference to each of its parts.
        if let name = spec.keyName, let bound = ledgers[index].primary.state.keys[name], bound.expiresAt > now {
            return bound.body == spec.idempotency?.body ? .repeated(bound.task) : .conflict(bound.task)
        }
        return ledgers[index].primary.state.contains(id) || ledgers[index].primary.state.hasEvicted(id)
            ? .repeated(id) : nil
    }

    /// What there is too little room for; nil: for nothing.
    ///
    /// - Parameter keys: idempotency keys that are to be bound; nil: those of the tasks.
    mutating func capacityRejection(
        for specs: [TaskSpec], keys: [KeyName]? = nil, in index: Int, at now: Instant
    ) -> KeyedRejection? {
        guard countWithinCapacity(specs) == specs.count, !ledgers[index].primary.isCongested else { return .full }
        // A unique key may be bound as well, or a mark in its lane.
        let unique = specs.compactMap { $0.unique == nil ? nil : $0.orderingKey.map(Uniqueness.holderKey) }
        let bytes = ((keys ?? specs.compactMap(\.keyName)) + unique).reduce(0) {
            $0 + KeyBindings.cost(of: PackedKeyName($1))
        }
        func fits() -> Bool { ledgers[index].primary.state.keys.cost + bytes <= settings.maxKeyBytes }
        guard bytes > 0, !fits() else { return nil }
        ledgers[index].primary.pruneKeys(at: now, upTo: max(specs.count, settings.tasksPerStep))
        return fits() ? nil : .keysFull
    }

    /// The idempotency keys that this node's ledgers remember.
    public struct KeySummary: Sendable, Hashable {
        public var count: Int
        /// About how many bytes they take in the ledger in which they take most, and may take in each.
        public var bytes: Int
        public var limit: Int
    }

    public var keySummary: KeySummary {
        KeySummary(
            count: ledgers.reduce(0) { $0 + $1.primary.state.keys.count },
            bytes: ledgers.map(\.primary.state.keys.cost).max() ?? 0, limit: settings.maxKeyBytes)
    }

    /// Seconds after which there may be room for another key of a ledger: 1...`Limits.retryAfterSeconds`.
    public func retryAfterKeys(of ledger: LedgerID, at now: Instant) -> Int {
        let next = index(of: ledger).flatMap { ledgers[$0].primary.state.keys.nextPruneTime } ?? now
        return Int(min(max((next - now).secondsValue.rounded(.up), 1), Double(Limits.retryAfterSeconds)))
    }

    /// Whether a task that only an earlier primary has accepted may be: its key stands for no other task, and no other
    /// ledger may have bound it since. Nor has it been free for anybody in the meantime, unless the task was committed.
    func isKeyFreeForAdoption(_ acceptance: Acceptance, _ isFromOrphan: Bool, in index: Int, at now: Instant) -> Bool {
        guard let shard = acceptance.spec.homeShard else { return true }
        guard isFromOrphan || acceptance.spec.unique == nil else { return false }
        guard ledgers[index].shards.contains(shard), ledgers[index].handover?.isFrozen(shard) != true else {
            return false
        }
        let bound = acceptance.spec.keyName.flatMap { ledgers[index].primary.state.keys[$0] }
        // Of a lost ledger an earlier task may have had the key: see `successor`.
        if let bound, !isFromOrphan || bound.task == acceptance.id { return bound.task == acceptance.id }
        if !isFromOrphan, let ownBinding = acceptance.binding, ownBinding.expiresAt <= now { return false }
        guard let firing = acceptance.spec.firing else { return true }
        let last = lastFiring(of: firing.schedule, version: firing.version, in: ledgers[index].primary.id)
        return last.map { $0 < firing.time } ?? true
    }
}

extension Acceptance {
    /// Of a task that is submitted now.
    init(id: TaskID, spec: TaskSpec, at now: Instant) {
        // The time in which a client may answer begins when the tasks before it have ended.
        let expiry = spec.expiry.flatMap { spec.isExternalWait && !spec.dependencies.isEmpty ? nil : $0 }
        self.init(
            id: id, spec: spec, enqueuedAt: now,
            due: spec.delay == 0 ? nil : now + .milliseconds(Int64(spec.delay)),
            expires: expiry.map { now + .milliseconds(Int64($0)) })
    }
}
