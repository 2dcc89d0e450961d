public import ApusPrimitives

/// The retention policy for finished tasks. The simulator uses smaller limits, so that short runs reach them.
///
/// Results share one memory budget per node (`StorageAllowance.outcomeBytes`), and the oldest are evicted first. Work that
/// has not succeeded, which means dead letters and failed workflows, is not evicted for space unless the operator chooses
/// so. It counts against the node's capacity instead.
public struct Retention: Sendable, Hashable {
    /// What a node does with dead letters and failed workflows that take too much space.
    public enum DeadLetterPolicy: String, Sendable, CaseIterable {
        /// Keeps them, and rejects submissions once it is full.
        case keep
        /// Evicts the oldest once they take a quarter of its capacity.
        case evict
    }

    public var deadLetterPolicy = DeadLetterPolicy.keep
    public var deadLetterMilliseconds = Limits.deadLetterMilliseconds
    /// The memory for the results of all ledgers on a node that has no memory limit.
    public var outcomeMemoryBytes = Limits.outcomeBytes
    /// The approximate bytes of one ledger's results, including their payloads on disk.
    public var outcomeBytes = Limits.outcomeBytes
    /// The number of results that a ledger caches after they are written to the Redis registry.
    public var cachedOutcomes = Limits.cachedOutcomes
    /// The bytes of large payloads in that cache.
    public var largePayloadBytes = 16 << 20
    /// Approximate bytes that the records of signals and files may occupy.
    public var storedValueBytes = Limits.storedValueBytes

    public init() {}
}

/// Evicts finished tasks, so that a ledger does not grow without bound.
///
/// `RetentionIndex` describes the order of eviction.
///
/// `TaskOwner+DeadLetters.swift` has the limits for dead letters. Every other outcome is evicted at the latest when its
/// `resultTTL` expires (see `Expirations`).
extension TaskOwner {
    /// A number of result files and their total bytes, used both as a limit and as a measure of usage.
    public struct FileQuota: Sendable, Hashable {
        public var count: Int
        public var bytes: Int

        public init(count: Int = .max, bytes: Int = .max) {
            self.count = count
            self.bytes = bytes
        }
    }

    /// Records that the Redis registry has stored a task's outcome, which makes the task evictable unless a workflow
    /// needs it.
    ///
    /// - Parameter token: The fencing token of the stored outcome. The call is ignored if the task now has a different
    ///   outcome.
    public mutating func markOutcomeStoredInRegistry(of id: TaskID, token: FencingToken) {
        guard let (index, record) = ledgers.findTask(id, extracting: { $0 }), record.status.isFinal,
            record.resultToken == token
        else {
            return
        }
        if ledgers[index].markOutcomeStored(record) { evictExcessOutcomes(inLedgerAt: index) }
    }

    /// Evicts a finished task immediately. The task's ID may stay in the list of evictable tasks, where a later
    /// eviction pass skips it.
    mutating func evict(_ record: TaskRecord, inLedgerAt index: Int) {
        ledgers[index].retention.remove(record)
        self.appendEvent(.evicted(record.id), inLedgerAt: index)
    }

    /// Evicts up to `tasksPerSlice` outcomes that exceed the budget, the cache or the quota for files.
    mutating func evictExcessOutcomes(inLedgerAt index: Int) {
        let retention = settings.retention
        let cacheLimit = settings.hasRegistry ? retention.cachedOutcomes : .max
        var held: [TaskID] = []
        var remaining = settings.tasksPerSlice
        releaseFailedWorkflowsIfEvicting(inLedgerAt: index, workflowBudget: &remaining)
        let evictsKeptResults = mustEvictNeededOutcomes(inLedgerAt: index)
        if evictsKeptResults { ledgers[index].makeKeptResultsEvictable() }
        while remaining > 0,
            ledgers[index].retention.evictableCount + held.count > cacheLimit
                || exceedsOutcomeBudget(evictableCount: ledgers[index].retention.evictableCount, inLedgerAt: index),
            let oldest = ledgers[index].retention.popOldestEvictable()
        {
            remaining -= 1
            if ledgers[index].keepsResult(of: oldest), !evictsKeptResults || !mustEvictNeededOutcomes(inLedgerAt: index)
            {
                ledgers[index].retention.keptResults.setAside.insert(oldest)
            } else if !evictIfPossible(oldest, inLedgerAt: index) {
                held.append(oldest)
            }
        }
        ledgers[index].retention.putBackEvictable(held)
        while remaining > 0,
            let oldest = ledgers[index].retention.largePayloads.oldest(over: retention.largePayloadBytes),
            ledgers[index].retention.keptResults.contains(oldest) || evictIfPossible(oldest, inLedgerAt: index)
        {
            ledgers[index].retention.largePayloads.remove(oldest)
            remaining -= 1
        }
        // Evict the oldest tasks with result files while the file quota is exceeded. Stop at a task whose webhook
        // delivery task has not been created yet; a later pass evicts that task.
        while remaining > 0, let oldest = ledgers[index].retention.oldestEvictableFile, exceedsFileQuota,
            evictIfPossible(oldest, inLedgerAt: index)
        {
            remaining -= 1
        }
        if isRegistryFailing { evictUnwrittenOutcomes(inLedgerAt: index, upTo: remaining) }
    }

    /// Gives up the oldest results that the Redis registry cannot store, so that an outage does not stop submissions.
    private mutating func evictUnwrittenOutcomes(inLedgerAt index: Int, upTo limit: Int) {
        for _ in 0..<limit {
            guard !ledgers[index].retention.hasReleasedSteps,
                exceedsOutcomeBudget(
                    evictableCount: ledgers[index].retention.unwrittenCountWithoutDeadLetters, inLedgerAt: index),
                let oldest = ledgers[index].retention.nextUnwritten
            else { return }
            let keepsFailures = settings.retention.deadLetterPolicy == .keep
            let isRetained = ledgers[index].primary.state.tasks.withRecord(oldest) {
                $0.isStoredValue || ledgers[index].mustRetain($0) || keepsFailures && $0.stepCount > 0
            }
            let workflow = ledgers[index].primary.state.tasks.withRecord(oldest) { $0.spec.workflow?.workflow } ?? nil
            // A retry needs the workflow's steps, and the compensations that show which of them were undone.
            let isNeededForRetry = workflow.map { $0 != oldest && ledgers[index].isRetainedForRetry(workflow: $0) }
            if isRetained == true || isNeededForRetry == true || uncommittedOutcomes.contains(oldest)
                || !evictWorkflow(workflow, beforeTask: oldest, inLedgerAt: index)
            {
                ledgers[index].retention.skipUnwrittenOutcome(oldest)
            } else {
                ledgers[index].retention.dropUnwrittenOutcome(oldest)
                countEarlyEviction(of: oldest, inLedgerAt: index)
                appendEvent(.evicted(oldest), inLedgerAt: index)
            }
        }
    }

    /// Returns whether a ledger must evict one of `evictableCount` outcomes. The steps of unfinished and failed workflows can
    /// use up the budget, so as many of the newest outcomes stay as would fit it at their maximum size.
    private func exceedsOutcomeBudget(evictableCount: Int, inLedgerAt index: Int) -> Bool {
        let (memory, bytes) = (storage.allowance.outcomeBytes, settings.retention.outcomeBytes)
        return ledgers[index].primary.state.usage.memory.outcomes > memory
            && evictableCount > memory / Limits.inlineResultBytes
            || ledgers[index].primary.state.usage.outcomeCost > bytes
                && (ledgers[index].retention.retryableTaskCount == 0 || evictableCount > bytes / Limits.payloadBytes)
    }

    /// Returns whether a ledger must evict even the results that dependent tasks have yet to fetch.
    private func mustEvictNeededOutcomes(inLedgerAt index: Int) -> Bool {
        ledgers[index].primary.state.usage.outcomeCost > settings.retention.outcomeBytes
            || storage.allowance.isCritical
                && ledgers[index].primary.state.usage.memory.outcomes > storage.allowance.outcomeBytes
    }

    /// Makes a batch of steps evictable that their workflows no longer need. With the policy `evict`, also gives up the
    /// oldest failed workflows while they outnumber the other outcomes of a ledger that exceeds its budget.
    private mutating func releaseFailedWorkflowsIfEvicting(inLedgerAt index: Int, workflowBudget: inout Int) {
        ledgers[index].markReleasedStepsEvictable()
        guard settings.retention.deadLetterPolicy == .evict else { return }
        while workflowBudget > 0, let oldest = ledgers[index].retention.oldestRetryableWorkflow,
            exceedsOutcomeBudget(evictableCount: .max, inLedgerAt: index), !ledgers[index].retention.hasReleasedSteps,
            ledgers[index].retention.retryableTaskCount > ledgers[index].retention.evictableCount
        {
            workflowBudget -= 1
            ledgers[index].releaseFailedWorkflow(oldest)
        }
    }

    /// Records that a result is about to be deleted before its `resultTTL`, and without a copy in the Redis registry.
    private mutating func countEarlyEviction(of id: TaskID, inLedgerAt index: Int) {
        meters.counters.outcomesEvictedEarly += 1
        guard
            case let (finishedAt?, expiresAt?)? = ledgers[index].primary.state.tasks.withRecord(
                id, { ($0.finishedAt, $0.retainedUntil) }),
            finishedAt >= meters.counters.newestEarlyEviction?.finishedAt ?? finishedAt
        else { return }
        meters.counters.newestEarlyEviction = OwnerMeters.EarlyEviction(finishedAt: finishedAt, expiresAt: expiresAt)
    }

    /// Evicts a finished task. Returns false if a workflow or a webhook still needs the task. Returns true if the task
    /// was evicted, or no longer needs to be.
    private mutating func evictIfPossible(_ id: TaskID, inLedgerAt index: Int) -> Bool {
        let found = ledgers[index].primary.state.tasks.withRecord(id) {
            (
                isOutcome: $0.status.isFinal && !$0.isDeadLetter, isHeld: ledgers[index].mustRetain($0),
                workflow: $0.spec.workflow?.workflow
            )
        }
        // The ID may be stale: the task may already have been evicted for another reason, or may have been retried.
        guard let found, found.isOutcome else {
            ledgers[index].retention.removeFromEvictableFiles(id)
            return true
        }
        if found.isHeld { return false }
        guard evictWorkflow(found.workflow, beforeTask: id, inLedgerAt: index) else { return false }
        if !settings.hasRegistry { countEarlyEviction(of: id, inLedgerAt: index) }
        self.appendEvent(.evicted(id), inLedgerAt: index)
        return true
    }

    /// Evicts the workflow of a task that is about to be evicted. A workflow lists its steps from the ledger, so it
    /// must not outlast them. Lookups then use its complete registry document.
    ///
    /// - Returns: False if the task has to stay, because a webhook still needs the workflow.
    mutating func evictWorkflow(_ workflow: TaskID?, beforeTask id: TaskID, inLedgerAt index: Int) -> Bool {
        guard let workflow, workflow != id, ledgers[index].isEvictable(workflow: workflow) else { return true }
        return evictIfPossible(workflow, inLedgerAt: index)
    }

    /// Queues all retained outcomes to be written to the Redis registry again, after the registry has lost its data.
    public mutating func queueOutcomesForRegistryRewrite() {
        for index in ledgers.indices { ledgers[index].queueOutcomesForRegistryRewrite() }
    }

    // MARK: Expiry

    /// Evicts up to `tasksPerSlice` outcomes per ledger whose `resultTTL` has expired. Call this periodically.
    public mutating func evictExpiredOutcomes(wallClock: Timestamp) {
        for index in ledgers.indices where !ledgers[index].recovery.isScanning {
            var remaining = settings.tasksPerSlice
            var postponed: [TaskID] = []
            defer { for id in postponed { ledgers[index].retention.expirations.add(id, expiringAt: wallClock) } }
            ledgers[index].releaseKeptResults(by: wallClock, upTo: settings.tasksPerSlice)
            while remaining > 0, let id = ledgers[index].retention.expirations.popExpiredTask(by: wallClock) {
                remaining -= 1
                // Check the expiry again, because a task whose eviction was postponed may have been retried or evicted
                // since.
                guard let record = ledgers[index].primary.state[id], ledgers[index].hasExpired(record, by: wallClock)
                else { continue }
                if let root = record.spec.workflow?.workflow, root != id, ledgers[index].primary.state.contains(root) {
                    ledgers[index].retention.expirations.deferExpiry(ofStep: id, forWorkflow: root)
                } else if let time = ledgers[index].timeToReconsiderExpiry(ofKeptResult: record, at: wallClock) {
                    ledgers[index].retention.expirations.add(id, expiringAt: time)
                } else if !isVisible(record) || record.hasPendingCallback || parents.isAwaited(id) {
                    postponed.append(id)
                } else {
                    evict(record, inLedgerAt: index)
                }
            }
        }
    }

    /// Returns whether `evictExpiredOutcomes` has work to do at `time`.
    public func hasExpiredOutcomes(by time: Timestamp) -> Bool {
        ledgers.indices.contains { ledgers[$0].retention.expirations.hasExpiredTasks(by: time) }
    }

    /// Returns whether a completed step is still stored only because its workflow is still stored. That is the case
    /// once the step's own `resultTTL`, counted from the end of the workflow, has expired.
    public func isKeptOnlyForWorkflow(_ step: TaskRecord, at wallClock: Timestamp) -> Bool {
        guard step.status == .completed, let part = step.spec.workflow, part.isStep,
            case let (index, end?)? = ledgers.findTask(part.workflow, extracting: { $0.finishedAt }),
            !ledgers[index].retention.keptResults.contains(part.workflow)
        else { return false }
        return end + .milliseconds(Int64(clamping: step.spec.resultTTL)) <= wallClock
    }

    // MARK: Result files

    /// This node's share of the storage for result files.
    public var fileQuota: FileQuota {
        get { resultFiles.quota }
        set { resultFiles.quota = newValue }
    }

    /// A counter that increases whenever the result files of this node's tasks, or the nodes that store them, may have
    /// changed.
    public var detachedChanges: Int { resultFiles.changeCount }

    private var exceedsFileQuota: Bool {
        let fileUsage = fileUsage
        return fileUsage.bytes > fileQuota.bytes || fileUsage.count > fileQuota.count
    }

    /// The number and total bytes of the result files of this node's tasks.
    public var fileUsage: FileQuota {
        FileQuota(
            count: ledgers.reduce(0) { $0 + $1.primary.state.detached.count },
            bytes: ledgers.reduce(0) { $0 + $1.primary.state.usage.fileBytes })
    }

    /// Records the nodes that now store a result file, after some of the previous nodes have left or lost their disks.
    public mutating func updateResultHolders(_ id: ResultID, to holders: [StoreHolder]) {
        guard !holders.isEmpty, let index = ledgerIndex(of: id.task),
            let (known, detached) = ledgers[index].primary.state[id.task]?.detachedResult, known == id,
            detached.holders != holders
        else { return }
        appendEvent(.resultMoved(id.task, id.token, to: Array(holders.prefix(Limits.copies))), inLedgerAt: index)
    }

    /// Returns whether the node `holder` must keep its copy of a result file. Returns `unknown` if this node does not
    /// know the task.
    public func resultRetentionDecision(for id: ResultID, heldBy holder: StoreHolder) -> ResultNeed {
        guard resultFiles.hasNoUncommittedChanges(for: id.task),
            ledgers.allSatisfy(\.recovery.areInheritedEntriesCommitted)
        else {
            return .needed
        }
        if let record = task(id.task) {
            return record.resultRetentionNeed(
                forAttempt: id.token, storedBy: holder, isOutcomeCommitted: isVisible(record))
        }
        return hasEvicted(id.task) ? .obsolete : .unknown
    }
}

extension Limits {
    /// The number of outcomes that a ledger keeps for fast lookups after they are written to the Redis registry.
    public static let cachedOutcomes = 10_000
    /// The approximate bytes that the records of signals and files may occupy in one ledger. At this limit, the keys of
    /// those records use about two thirds of `maxKeyBytes`.
    public static let storedValueBytes = 512 << 20
    /// The default of `Retention.outcomeBytes` and `Retention.outcomeMemoryBytes`.
    public static let outcomeBytes = 256 << 20
}
