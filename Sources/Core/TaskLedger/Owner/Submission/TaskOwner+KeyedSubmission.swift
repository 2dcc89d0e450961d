public import ApusPrimitives

/// The result of submitting a task with a key to the key's home.
public enum KeyedDecision: Hashable, Sendable {
    case accepted(TaskID)
    /// The key is bound to this task, which was accepted earlier for the same request.
    case repeated(TaskID)
    /// The key is bound to this task, which was accepted for a different request.
    case conflict(TaskID)
    /// The task has no idempotency key and was sent to this ledger before. The ledger cannot determine whether it
    /// accepted and then evicted the task.
    case unknown(TaskID)
    /// The task was rejected, because its queue is full on the home node.
    case queueFull(TaskID)
    /// The task was rejected, because its start deadline has already passed.
    case late(TaskID)
    /// The submission was merged into this task, which has the same unique key.
    case coalesced(TaskID)

    public var task: TaskID {
        switch self {
        case .accepted(let id), .repeated(let id), .conflict(let id), .unknown(let id), .queueFull(let id),
            .late(let id), .coalesced(let id):
            id
        }
    }
}

/// The reason why a whole batch of tasks with keys was rejected.
public enum KeyedRejection: Error, Hashable, Sendable {
    /// This node is not, or no longer, the home of all the keys. The caller should look up the home again.
    case notHome
    /// The keys are moving to another home. The caller should retry shortly.
    case moving
    /// The node has no capacity for more tasks.
    case full
    /// The ledger has no capacity for more idempotency keys.
    case keysFull
}

/// Accepts tasks that have an idempotency key, an ordering key, or both.
///
/// All decisions about a key are made by its home, the primary of the ledger that holds the key's shard. The task is
/// accepted into that same ledger, and one entry both binds the key and accepts the task. As a result:
/// - Concurrent submissions of one key to different nodes reach the same home.
/// - After a failover, the ledger has both the key and the task, or neither.
/// - Tasks with the same ordering key are ordered by the ledger's entries.
///
/// | Key | Same body | Different body |
/// | --- | --- | --- |
/// | free or expired | accepted and bound | accepted and bound |
/// | bound | `repeated`, with the original task | `conflict` |
///
/// A queue with a length limit accepts keyed tasks only up to the home's share of that limit, because they cannot be
/// forwarded to a node with more capacity. A repeated request needs no capacity, so it succeeds even on a full node.
///
/// A response is sent only when all earlier entries are committed, including the binding that it reports.
extension TaskOwner {
    /// Decides about all tasks of a batch, or rejects the whole batch if there is no capacity for its new tasks.
    ///
    /// If the first spec is a workflow, the others are its steps, and the result is a single decision.
    ///
    /// - Parameters:
    ///   - ids: The IDs for the accepted tasks. An ID that the ledger knows was accepted before, but the caller did not
    ///     get the response.
    ///   - isResend: For each task, whether it may have been sent before.
    ///   - request: The effect `accepted(request)` follows once the decisions are committed.
    public mutating func submit(
        _ specs: [TaskSpec], ids: [TaskID], isResend: [Bool], home ledger: LedgerID, request: UInt64, at now: Instant
    ) throws(KeyedRejection) -> [KeyedDecision] {
        guard let index = ledgerIndex(of: ledger) else { throw .notHome }
        let isWorkflow = specs.first?.isWorkflow == true
        for spec in isWorkflow ? specs.prefix(1) : specs[...] {
            guard let shard = spec.homeShard, ledgers[index].shards.contains(shard) else { throw .notHome }
            if ledgers[index].shards.isFrozen(shard) { throw .moving }
        }
        if isWorkflow {
            let decision = try decideWorkflowSubmission(specs, ids, in: index, at: now)
            ledgers[index].primary.whenCommitted(.accepted(request: request))
            return [decision]
        }
        // Known tasks need no capacity, but looking them up is worthwhile only if the whole batch does not fit.
        if capacityRejection(for: specs, in: index, at: now) != nil {
            let new = zip(specs, ids).filter { ledgers[index].duplicateSubmissionDecision($0, $1, at: now) == nil }.map(
                \.0
            )
            .filter { !ledgers[index].hasSignal($0, at: now) }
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
        if let decision = ledgers[index].duplicateSubmissionDecision(spec, id, at: now) { return decision }
        if spec.expiry != 0, let task = coalesceByUniqueKey(spec, id, in: index, at: now) { return .coalesced(task) }
        // Check only resent tasks: a new ID may look old because the node that generated it has a slow clock.
        if isResend, spec.idempotency == nil, ledgers[index].primary.state.evictions.mayContain(id) {
            return .unknown(id)
        }
        guard spec.expiry != 0 else { return .late(id) }
        guard prefixLengthWithinQueueLimits(of: [spec]) == 1 else { return .queueFull(id) }
        let acceptance = Acceptance(id: id, spec: spec, at: now)
        appendEvent(.accepted(acceptance), in: index)
        // The binding of a cancelled task may expire later than the new binding, and would then take precedence.
        if let period = acceptance.periodBinding, ledgers[index].primary.state.keys[period.name]?.task != id {
            ledgers[index].rebindKey(period.name, to: id, until: period.expiresAt)
        }
        meters.recordArrival(in: spec.queue, at: now)
        return .accepted(id)
    }

    /// Decides about a workflow and its steps as a unit. The workflow's key covers all of them.
    private mutating func decideWorkflowSubmission(
        _ specs: [TaskSpec], _ ids: [TaskID], in index: Int, at now: Instant
    ) throws(KeyedRejection) -> KeyedDecision {
        if let decision = ledgers[index].duplicateSubmissionDecision(specs[0], ids[0], at: now) { return decision }
        if let shortage = capacityRejection(for: specs, in: index, at: now) { throw shortage }
        guard firstQueueWithoutCapacity(for: specs) == nil else { return .queueFull(ids[0]) }
        acceptAtomically(zip(ids, specs).map { Acceptance(id: $0, spec: $1, at: now) }, in: index)
        meters.recordArrivals(specs, at: now)
        return .accepted(ids[0])
    }

    /// Returns the rejection if there is no capacity for these tasks or keys, or nil if they fit.
    ///
    /// - Parameter keys: The idempotency keys to bind. Nil means the keys of `specs`.
    mutating func capacityRejection(
        for specs: [TaskSpec], keys: [KeyName]? = nil, in index: Int, at now: Instant
    ) -> KeyedRejection? {
        guard countWithinCapacity(specs) == specs.count, !ledgers[index].primary.isCongested else { return .full }
        // A task with a unique key may also bind that key, or a marker in its lane.
        let unique = specs.compactMap { $0.unique == nil ? nil : $0.orderingKey.map(Uniqueness.uniqueHolderKey) }
        let bytes = ((keys ?? specs.compactMap(\.keyName)) + unique).reduce(0) {
            $0 + KeyBindings.estimatedBytes(of: PackedKeyName($1))
        }
        func keysFitCapacity() -> Bool { ledgers[index].primary.state.keys.cost + bytes <= settings.maxKeyBytes }
        guard bytes > 0, !keysFitCapacity() else { return nil }
        ledgers[index].primary.pruneKeys(at: now, upTo: max(specs.count, settings.tasksPerStep))
        return keysFitCapacity() ? nil : .keysFull
    }

    /// Returns the seconds after which a ledger may have capacity for another key: 1...`Limits.retryAfterSeconds`.
    public func secondsUntilKeyCapacity(in ledger: LedgerID, at now: Instant) -> Int {
        let next = ledgerIndex(of: ledger).flatMap { ledgers[$0].primary.state.keys.nextPruneTime } ?? now
        return Int(min(max((next - now).secondsValue.rounded(.up), 1), Double(Limits.retryAfterSeconds)))
    }
}

extension Acceptance {
    /// Creates the acceptance of a task that is submitted at `now`.
    init(id: TaskID, spec: TaskSpec, at now: Instant) {
        // The expiry timer of an externally completed task starts only when its dependencies have finished.
        let expiry = spec.expiry.flatMap { spec.isExternalWait && !spec.dependencies.isEmpty ? nil : $0 }
        self.init(
            id: id, spec: spec, enqueuedAt: now,
            due: spec.delay == 0 ? nil : now + .milliseconds(Int64(spec.delay)),
            expires: expiry.map { now + .milliseconds(Int64($0)) })
    }
}
