public import ApusPrimitives

/// The result of submitting a task that has an idempotency or ordering key to the node that is responsible for the key.
public enum KeyedDecision: Hashable, Sendable {
    case accepted(TaskID)
    /// The submission repeats an earlier one with the same key and body. The ID is that of the task accepted earlier.
    case repeated(TaskID)
    /// The key was already used for a submission with a different body. The ID is that of the task accepted earlier.
    case conflict(TaskID)
    /// The ledger cannot determine whether the submission is a duplicate. The task was resent without an idempotency
    /// key, and the ledger may already have accepted it and evicted its record.
    case unknown(TaskID)
    /// The task was rejected, because its queue is full on the node that is responsible for the task's key.
    case queueFull(TaskID)
    /// The task was rejected, because its start deadline has already passed.
    case late(TaskID)
    /// The submission was merged into an existing task with the same deduplication key. The ID is that of the existing
    /// task.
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
    /// This node is not responsible for at least one idempotency or ordering key in the batch. The caller should look
    /// up the responsible node again.
    case notHome
    /// The batch's idempotency or ordering keys are being moved to another ledger. The caller should retry shortly.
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
    /// Submits a batch of tasks that have idempotency or ordering keys, and returns a decision for each task. Throws,
    /// and accepts no task, if there is no capacity for the batch's new tasks.
    ///
    /// If the first spec is a workflow, the others are its steps, and the result is a single decision.
    ///
    /// - Parameters:
    ///   - ids: The ID for each task. If the ledger already knows an ID, the task is treated as a repeated submission.
    ///   - isResend: For each task, whether it may have been sent before.
    ///   - requestID: Identifies the `accepted` effect that is emitted once the decisions are committed.
    ///   - statuses: The statuses of the tasks behind `reservations(mergeableWith:in:)`.
    public mutating func submit(
        _ specs: [TaskSpec], ids: [TaskID], isResend: [Bool], homeLedger ledger: LedgerID, requestID: UInt64,
        statuses: ClaimantStatuses = ClaimantStatuses(),
        at now: Instant
    ) throws(KeyedRejection) -> [KeyedDecision] {
        guard let index = ledgerIndex(of: ledger) else { throw .notHome }
        let isWorkflow = specs.first?.kind == .workflow
        for spec in isWorkflow ? specs.prefix(1) : specs[...] {
            guard let shard = spec.homeShard, ledgers[index].shards.contains(shard) else { throw .notHome }
            if ledgers[index].shards.isFrozen(shard) { throw .moving }
        }
        if isWorkflow {
            let decision = try decideWorkflowSubmission(specs, ids: ids, inLedgerAt: index, at: now)
            acknowledgeSteps(specs, ofWorkflow: decision.task, requestID: requestID, inLedgerAt: index, at: now)
            return [decision]
        }
        // Exclude duplicate submissions from the capacity check, because they create no task. Finding the duplicates
        // takes time, so do that only if the whole batch does not fit.
        if capacityRejection(for: specs, inLedgerAt: index, at: now) != nil {
            let new = zip(specs, ids).filter {
                ledgers[index].duplicateSubmissionDecision(for: $0, id: $1, at: now) == nil
            }.map(
                \.0
            )
            .filter { !ledgers[index].hasTaskForSignal($0, at: now) }
            if !new.isEmpty, let shortage = capacityRejection(for: new, inLedgerAt: index, at: now) { throw shortage }
        }
        var decisions: [KeyedDecision] = []
        decisions.reserveCapacity(specs.count)
        for (position, spec) in specs.enumerated() {
            decisions.append(
                decideSubmission(
                    spec, id: ids[position], isResend: isResend[position], statuses: statuses, inLedgerAt: index,
                    at: now))
        }
        ledgers[index].primary.whenCommitted(.accepted(request: requestID))
        return decisions
    }

    private mutating func decideSubmission(
        _ spec: TaskSpec, id: TaskID, isResend: Bool, statuses: ClaimantStatuses, inLedgerAt index: Int, at now: Instant
    ) -> KeyedDecision {
        if let decision = ledgers[index].duplicateSubmissionDecision(for: spec, id: id, at: now) { return decision }
        if spec.expiry != 0,
            let task = coalesceByUniqueKey(spec, submissionID: id, statuses: statuses, inLedgerAt: index, at: now)
        {
            return .coalesced(task)
        }
        // Only a resent task can have been accepted and evicted before, so skip this check for other tasks. The check
        // compares time-ordered IDs, and would mistake a new ID from a node with a slow clock for an evicted one.
        if isResend, spec.idempotency == nil, ledgers[index].primary.state.evictions.mayContain(id) {
            return .unknown(id)
        }
        guard spec.expiry != 0 else { return .late(id) }
        guard prefixLengthWithinQueueLimits(of: [spec]) == 1 else { return .queueFull(id) }
        // A FIFO message's sequence number is the time in its ID, so the IDs must ascend in the order of acceptance,
        // whichever nodes generated them. A resent message is still recognized, by its idempotency key.
        let id = spec.isFIFOMessage ? ledgers[index].primary.state.tasks.newest.map(id.advanced) ?? id : id
        acceptKeyedTask(Acceptance(id: id, spec: spec, at: now), inLedgerAt: index)
        return .accepted(id)
    }

    mutating func acceptKeyedTask(_ acceptance: Acceptance, inLedgerAt index: Int) {
        appendEvent(.accepted(acceptance), inLedgerAt: index)
        // Make sure that the deduplication key points to the new task. The ledger keeps whichever record of a key
        // expires later, so the key may still point to an earlier, cancelled task.
        if let period = acceptance.periodBinding, ledgers[index].primary.state.keys[period.name]?.task != period.task {
            ledgers[index].rebindKey(period.name, to: period.task, until: period.expiresAt)
        }
    }

    /// Accepts or rejects a workflow together with all its steps. Only the workflow's own key is checked for
    /// duplicates.
    private mutating func decideWorkflowSubmission(
        _ specs: [TaskSpec], ids: [TaskID], inLedgerAt index: Int, at now: Instant
    ) throws(KeyedRejection) -> KeyedDecision {
        if let decision = ledgers[index].duplicateSubmissionDecision(for: specs[0], id: ids[0], at: now) {
            return decision
        }
        if let shortage = capacityRejection(for: specs, inLedgerAt: index, at: now) { throw shortage }
        guard firstQueueWithoutCapacity(for: specs) == nil else { return .queueFull(ids[0]) }
        acceptAtomically(zip(ids, specs).map { Acceptance(id: $0, spec: $1, at: now) }, inLedgerAt: index)
        return .accepted(ids[0])
    }

    /// Returns the reason to reject the batch if the tasks or their idempotency keys exceed the capacity. Returns nil
    /// if they fit.
    ///
    /// - Parameter keys: The idempotency keys to store. Nil means the keys of `specs`.
    mutating func capacityRejection(
        for specs: [TaskSpec], keys: [KeyName]? = nil, inLedgerAt index: Int, at now: Instant
    ) -> KeyedRejection? {
        guard prefixLengthWithinCapacity(of: specs) == specs.count, !ledgers[index].primary.isCongested else {
            return .full
        }
        // Count one extra key for each task that has a deduplication key. Such a task may store either the
        // deduplication key itself, or a key that records that the submission was merged.
        let unique = specs.compactMap {
            $0.unique == nil ? nil : $0.orderingKey.map(Uniqueness.uniqueKeyHolderBindingName)
        }
        let bytes = ((keys ?? specs.compactMap(\.keyName)) + unique).reduce(0) {
            $0 + KeyBindings.estimatedBytes(of: PackedKeyName($1))
        }
        guard bytes == 0 || bytes <= remainingMemoryBytes(forContinuation: specs.first?.isContinuation == true) else {
            return .full
        }
        func keysFitCapacity() -> Bool { ledgers[index].primary.state.keys.cost + bytes <= settings.maxKeyBytes }
        guard bytes > 0, !keysFitCapacity() else { return nil }
        ledgers[index].primary.copy.removeExpiredKeys(at: now, upTo: max(specs.count, settings.tasksPerSlice))
        return keysFitCapacity() ? nil : .keysFull
    }

    /// Returns the estimated number of seconds until the ledger has capacity for another idempotency key, from 1 to
    /// `Limits.retryAfterSeconds`.
    public func secondsUntilKeyCapacity(in ledger: LedgerID, at now: Instant) -> Int {
        let next = ledgerIndex(of: ledger).flatMap { ledgers[$0].primary.state.keys.nextPruneTime } ?? now
        return Int(min(max((next - now).secondsValue.rounded(.up), 1), Double(Limits.retryAfterSeconds)))
    }
}

extension Acceptance {
    /// Creates the ledger data that records a new task as accepted, with start and expiry times counted from `now`.
    init(id: TaskID, spec: TaskSpec, at now: Instant) {
        // Set no expiry time yet for a task that a client completes and that has dependencies. The expiry of such a
        // task counts from when its dependencies have finished.
        let expiry = spec.expiry.flatMap { spec.kind.isCompletedExternally && !spec.dependencies.isEmpty ? nil : $0 }
        self.init(
            id: id, spec: spec, enqueuedAt: now,
            due: spec.delay == 0 ? nil : now + .milliseconds(Int64(spec.delay)),
            expires: expiry.map { now + .milliseconds(Int64($0)) })
    }
}
