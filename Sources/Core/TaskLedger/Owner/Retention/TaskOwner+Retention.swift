public import ApusPrimitives

/// The limits on the finished tasks that a ledger keeps. The simulator uses smaller limits, so that short runs reach
/// them.
public struct Retention: Sendable, Hashable {
    /// The number of outcomes kept although the registry has them.
    public var cachedOutcomes = Limits.cachedOutcomes
    /// The number of outcomes kept if there is no registry.
    public var outcomesWithoutRegistry = Limits.outcomesWithoutRegistry
    /// The number of outcomes that may wait to be written to the registry.
    public var unwrittenOutcomes = Limits.unwrittenOutcomes
    /// The approximate bytes that all outcomes together may use.
    public var outcomeBytes = Limits.outcomeBytes
    /// The number of tasks of failed workflows that are kept so that the workflows can be retried.
    public var retryableWorkflowTasks = Limits.retryableWorkflowTasks
    /// Approximate bytes that the records of signals and files may occupy.
    public var storedValueBytes = Limits.storedValueBytes
    public var deadLetters = Limits.deadLetters
    public var deadLetterBytes = Limits.deadLetterBytes
    public var deadLetterMilliseconds = Limits.deadLetterMilliseconds

    public init() {}
}

/// Evicts finished tasks, so that a ledger does not grow without bound.
///
/// | Outcome | List | Evicted |
/// | --- | --- | --- |
/// | not in the registry yet | `unwritten` | last, when over the limits: a long registry outage loses results instead of using the capacity for tasks |
/// | needed by a workflow | `retainedSteps` | not before the workflow's outcome is stored, nor while the workflow can be retried |
/// | a signal or a file | none | only when its `resultTTL` expires |
/// | no longer needed | `evictable`, or `evictableDeadLetters` | oldest first, when over the limits |
///
/// Outcomes that must stay therefore never block the eviction of others. Evictable outcomes with result files are also
/// listed in `evictableFiles`, because file storage has its own limit (`FileQuota`). Without a registry, every outcome
/// counts as stored immediately.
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

    /// The finished tasks that this node keeps, excluding dead letters, and the number that it had to evict early.
    public struct OutcomeSummary: Sendable, Hashable {
        public var count: Int
        public var cost: Int
        /// Outcomes evicted before their `result_ttl` and not stored in the registry. Counted since the process
        /// started.
        public var evictedEarly: UInt64
    }

    public var outcomeSummary: OutcomeSummary {
        OutcomeSummary(
            count: ledgers.reduce(0) { $0 + $1.primary.state.outcomeCount },
            cost: ledgers.reduce(0) { $0 + $1.primary.state.outcomeCost }, evictedEarly: counters.outcomesEvictedEarly)
    }

    /// Adds a newly finished task to the retention lists, as an outcome that the registry does not have yet.
    mutating func retainOutcome(of record: TaskRecord, in index: Int) {
        if record.isDeadLetter {
            ledgers[index].deadLetters.insert(DeadLetter(record))
            ledgers[index].unwrittenDeadLetters.insert(record.id)
        } else {
            ledgers[index].unwritten.insert(record.id)
        }
        if let time = record.retainedUntil { ledgers[index].expirations.add(record.id, at: time) }
    }

    /// Records that the registry has stored a task's outcome, which makes the task evictable unless a workflow needs
    /// it.
    ///
    /// The newest stored outcomes stay in the ledger for fast lookups. Among the ledgers whose founders are gone, all
    /// but the newest `Limits.rememberedLedgers` keep only dead letters, signals, files and failed workflows.
    ///
    /// - Parameter token: The token of the stored outcome. The task may have a later outcome by now.
    public mutating func handleOutcomeStored(_ id: TaskID, under token: FencingToken) {
        guard let (index, record) = find(id, { $0 }), record.status.isFinal, record.resultToken == token
        else { return }
        if record.spec.isWorkflow {
            ledgers[index].storedWorkflows.insert(id)
            if record.stepCount == 0 {
                releaseRetainedSteps(of: id, in: index)
            } else if ledgers[index].unwritten.remove(id) {
                ledgers[index].retryableWorkflows.add(record)
                return evictExcessOutcomes(in: index)
            }
        }
        let wasUnwritten =
            record.isDeadLetter
            ? ledgers[index].unwrittenDeadLetters.remove(id) != nil : ledgers[index].unwritten.remove(id)
        guard wasUnwritten else { return }
        if let workflow = record.spec.workflow?.workflow,
            isRetainedByWorkflow(record, in: index) || isRetainedForRetry(workflow, in: index)
        {
            ledgers[index].retainedSteps[workflow, default: SortedChunks()].insertIfAbsent(id)
        } else {
            markEvictable(record, in: index)
        }
        evictExcessOutcomes(in: index)
    }

    /// Adds a record that is no longer needed to the eviction lists. Signals and files are not added.
    mutating func markEvictable(_ record: TaskRecord, in index: Int) {
        guard !record.isStoredValue else { return }
        guard !record.isDeadLetter else { return ledgers[index].evictableDeadLetters.insert(DeadLetter(record)) }
        ledgers[index].evictable.append(record.id)
        if record.result?.detached != nil { ledgers[index].evictableFiles.insert(record.id) }
    }

    /// Makes the retained steps of a workflow evictable, once the workflow no longer needs them.
    mutating func releaseRetainedSteps(of root: TaskID, in index: Int) {
        guard let steps = ledgers[index].retainedSteps.removeValue(forKey: root) else { return }
        ledgers[index].releasedSteps.append(steps)
        processReleasedSteps(in: index)
    }

    /// Makes a batch of released steps evictable. One batch covers all tasks of a workflow without groups.
    private mutating func processReleasedSteps(in index: Int) {
        var remaining = 2 * Limits.workflowTasks + WorkflowPlan.Occasion.allCases.count
        while remaining > 0, let last = ledgers[index].releasedSteps.indices.last {
            remaining -= 1
            let id = ledgers[index].releasedSteps[last].popFirst()
            if ledgers[index].releasedSteps[last].isEmpty { ledgers[index].releasedSteps.removeLast() }
            if let record = id.flatMap({ ledgers[index].primary.state[$0] }), record.status.isFinal {
                markEvictable(record, in: index)
            }
        }
    }

    /// Evicts a finished task immediately. If its ID remains in `evictable`, a later eviction pass skips it.
    mutating func evict(_ record: TaskRecord, in index: Int) {
        stopRetaining(record, in: index)
        self.record(.evicted(record.id), in: index)
    }

    /// Removes a finished task from all retention lists except `evictable`, which is slow to search.
    ///
    /// - Returns: False if the task may be in `evictable`.
    @discardableResult
    mutating func stopRetaining(_ record: TaskRecord, in index: Int) -> Bool {
        let wasRetainedForWorkflow =
            record.spec.workflow.map { removeRetainedStep(record.id, of: $0.workflow, in: index) } ?? false
        guard record.isDeadLetter else { return wasRetainedForWorkflow || ledgers[index].unwritten.remove(record.id) }
        ledgers[index].deadLetters.remove(DeadLetter(record))
        ledgers[index].evictableDeadLetters.remove(DeadLetter(record))
        ledgers[index].unwrittenDeadLetters.remove(record.id)
        return true
    }

    /// Removes a task from the lists of tasks retained for a workflow, and returns whether it was listed.
    private mutating func removeRetainedStep(_ id: TaskID, of root: TaskID, in index: Int) -> Bool {
        guard id != root else { return ledgers[index].retryableWorkflows.remove(id) }
        if ledgers[index].retainedSteps[root]?.remove(id) == true { return true }
        for position in ledgers[index].releasedSteps.indices where ledgers[index].releasedSteps[position].remove(id) {
            return true
        }
        return false
    }

    mutating func evictExcessOutcomes(in index: Int) {
        if !ledgers[index].releasedSteps.isEmpty { processReleasedSteps(in: index) }
        let isHome = ledgers[index].isHome
        let retention = settings.retention
        let limit =
            !settings.hasRegistry
            ? retention.outcomesWithoutRegistry
            : isHome || ledgers[index].retainsOutcomes ? retention.cachedOutcomes : 0
        let bytes =
            settings.hasRegistry && !isHome ? retention.outcomeBytes / Limits.rememberedLedgers : retention.outcomeBytes
        var held: [TaskID] = []
        var remaining = settings.tasksPerStep
        let retryableTaskCount = ledgers[index].retryableWorkflows.tasks
        // When over the byte limit, failed workflows keep no more tasks than there are other evictable outcomes.
        while remaining > 0, let oldest = ledgers[index].retryableWorkflows.oldest,
            ledgers[index].retryableWorkflows.tasks > retention.retryableWorkflowTasks
                || ledgers[index].primary.state.outcomeCost > retention.outcomeBytes
                    && ledgers[index].retryableWorkflows.tasks > ledgers[index].evictable.count
                    && ledgers[index].releasedSteps.isEmpty
        {
            remaining -= 1
            stopRetainingForRetry(oldest, in: index)
        }
        while remaining > 0,
            ledgers[index].evictable.count + held.count > limit || ledgers[index].primary.state.outcomeCost > bytes,
            let oldest = ledgers[index].evictable.popFirst()
        {
            remaining -= 1
            if !evictIfPossible(oldest, in: index) { held.append(oldest) }
        }
        ledgers[index].evictable.prepend(contentsOf: held)
        let hasMoreToRelease = retryableTaskCount > 0 || !ledgers[index].releasedSteps.isEmpty
        // Stop at a task whose webhook delivery does not exist yet. A later pass evicts it.
        while remaining > 0, let oldest = ledgers[index].evictableFiles.first, exceedsFileQuota,
            evictIfPossible(oldest, in: index)
        {
            remaining -= 1
        }
        while remaining > 0,
            ledgers[index].unwritten.count > retention.unwrittenOutcomes
                || ledgers[index].primary.state.outcomeCost > retention.outcomeBytes && !hasMoreToRelease,
            let position = ledgers[index].unwritten.position(after: ledgers[index].unwrittenCursor)
        {
            remaining -= 1
            let oldest = ledgers[index].unwritten[position]
            let isRetained = ledgers[index].primary.state.tasks.withRecord(oldest) {
                $0.isStoredValue || mustRetain($0, in: index)
            }
            if isRetained == true || uncommittedOutcomes.contains(oldest) {
                ledgers[index].unwrittenCursor = oldest
            } else {
                ledgers[index].unwritten.remove(at: position)
                meters.counters.outcomesEvictedEarly += 1
                record(.evicted(oldest), in: index)
            }
        }
    }

    /// Resets the cursor at the end of `unwritten`, so that the next pass reconsiders the outcomes that had to stay.
    mutating func resetUnwrittenCursor(in index: Int) {
        if ledgers[index].unwritten.position(after: ledgers[index].unwrittenCursor) == nil {
            ledgers[index].unwrittenCursor = nil
        }
    }

    /// Evicts a task, and returns false if the task must stay for now.
    private mutating func evictIfPossible(_ id: TaskID, in index: Int) -> Bool {
        let found = ledgers[index].primary.state.tasks.withRecord(id) {
            (isOutcome: $0.status.isFinal && !$0.isDeadLetter, isHeld: mustRetain($0, in: index))
        }
        // The task may have been evicted for another reason, or retried.
        guard let found, found.isOutcome else {
            ledgers[index].evictableFiles.remove(id)
            return true
        }
        if found.isHeld { return false }
        if !settings.hasRegistry { meters.counters.outcomesEvictedEarly += 1 }
        self.record(.evicted(id), in: index)
        return true
    }

    private var exceedsFileQuota: Bool {
        let fileUsage = fileUsage
        return fileUsage.bytes > fileQuota.bytes || fileUsage.count > fileQuota.count
    }

    /// The number and total bytes of the result files of this node's tasks.
    public var fileUsage: FileQuota {
        FileQuota(
            count: ledgers.reduce(0) { $0 + $1.primary.state.detached.count },
            bytes: ledgers.reduce(0) { $0 + $1.primary.state.fileBytes })
    }

    /// Schedules all retained outcomes to be written again, after the registry has lost its data.
    public mutating func rewriteOutcomes() {
        for index in ledgers.indices {
            let retained =
                ledgers[index].retainedSteps.sorted { $0.key < $1.key }.flatMap(\.value)
                + ledgers[index].releasedSteps.joined() + ledgers[index].retryableWorkflows.takeAll()
            let all = ledgers[index].evictable + ledgers[index].evictableDeadLetters.map(\.id) + retained
            ledgers[index].evictable = []
            ledgers[index].evictableFiles = SortedChunks()
            ledgers[index].evictableDeadLetters = SortedChunks()
            ledgers[index].retainedSteps = [:]
            ledgers[index].releasedSteps = []
            for id in all {
                guard let record = ledgers[index].primary.state[id], record.status.isFinal else { continue }
                if record.isDeadLetter {
                    ledgers[index].unwrittenDeadLetters.insert(id)
                } else {
                    ledgers[index].unwritten.insert(id)
                }
                ledgers[index].primary.whenCommitted(.ended(id))
            }
        }
    }

}

extension Limits {
    /// The number of outcomes that a ledger keeps although the registry has them.
    public static let cachedOutcomes = 10_000
    /// Approximate bytes that the records of signals and files may occupy in one ledger. Their keys then leave about a third
    /// of `boundKeyBytes` to other keys.
    public static let storedValueBytes = 512 << 20
    /// The number of ledgers without a founder, newest in the cluster first, that keep outcomes like other ledgers.
    /// Each node restart leaves one such ledger.
    public static let rememberedLedgers = 8
    /// The number of outcomes that may wait for the registry. The oldest are evicted first.
    public static let unwrittenOutcomes = 1_000_000
    /// The number of outcomes that a ledger keeps if there is no registry. The oldest are evicted first.
    public static let outcomesWithoutRegistry = 100_000
    /// The approximate bytes that a ledger's outcomes may use, with or without a registry.
    public static let outcomeBytes = 256 << 20
}
