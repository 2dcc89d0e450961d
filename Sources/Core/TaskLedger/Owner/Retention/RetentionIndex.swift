import ApusPrimitives
import DequeModule

/// The finished tasks of one ledger, listed by the condition under which they may be evicted.
///
/// | Outcome | List | Evicted |
/// | --- | --- | --- |
/// | not in the registry yet | `unwritten` | last, when over the budget while the registry fails: a long outage loses results instead of using the capacity for tasks |
/// | needed by a workflow | `retainedSteps` | not before the workflow's outcome is stored, nor while the workflow can be retried |
/// | a signal or a file | none | only when its `resultTTL` expires, or with the task that the file belongs to |
/// | a result that a dependent task must fetch | `keptResults` | only when over the byte or file limits |
/// | no longer needed | `evictable`, or `evictableDeadLetters` | oldest first, when over the limits |
///
/// Outcomes that must stay therefore never block the eviction of others. Evictable outcomes with result files are also
/// listed in `evictableFiles`, because file storage has its own limit (`FileQuota`). Without a registry, every outcome
/// counts as stored immediately.
///
/// The index exists only in memory, and a new owner rebuilds it during the recovery scan.
struct RetentionIndex: Sendable {
    /// Finished tasks that may be evicted, oldest first, excluding dead letters. The list may contain tasks that were
    /// already evicted for another reason, because searching the list to remove them would be slow.
    private var evictable: Deque<TaskID> = []
    /// The evictable tasks whose results are stored as files.
    private var evictableFiles = SortedChunks<TaskID>()  // Bound: one entry per task of the ledger.
    /// The evictable tasks with large payloads. Empty without a registry.
    var largePayloads = LargePayloads()
    /// Finished tasks that a workflow still needs, by workflow.
    private(set) var retainedSteps: [TaskID: SortedChunks<TaskID>] = [:]  // Bound: one entry per task of the ledger.
    /// Steps that their workflows no longer need, and that become evictable in batches.
    private var releasedSteps: [SortedChunks<TaskID>] = []  // Bound: one entry per task of the ledger.
    /// Failed workflows whose steps are retained for a retry. See `TaskOwner+WorkflowRetry.swift`.
    private var retryableWorkflows = RetryableWorkflows()
    /// All dead letters, oldest first. See `TaskOwner+DeadLetters.swift`.
    private(set) var deadLetters = SortedChunks<DeadLetterKey>()  // Bound: one entry per task of the ledger.
    private var evictableDeadLetters = SortedChunks<DeadLetterKey>()  // Bound: one entry per task of the ledger.
    /// The dead letters whose outcome is not in the Redis registry yet.
    private var unwrittenDeadLetters: Set<TaskID> = []  // Bound: one entry per task of the ledger.
    /// Finished tasks whose outcome is not in the Redis registry yet, excluding dead letters.
    private var unwritten = SortedChunks<TaskID>()  // Bound: one entry per task of the ledger.
    /// The last task in `unwritten` that an eviction pass had to skip. The next pass continues after this task, or from
    /// the start if nil.
    private var unwrittenCursor: TaskID?
    /// An index of the finished tasks by the time at which their `resultTTL` expires. Independent of the other lists.
    var expirations = Expirations()
    var keptResults = KeptResults()

    var evictableCount: Int { evictable.count }
    /// The number of outcomes that are not in the Redis registry yet, including dead letters.
    var unwrittenCount: Int { unwritten.count + unwrittenDeadLetters.count }
    var unwrittenCountWithoutDeadLetters: Int { unwritten.count }
    /// The number of dead letters that stay because a workflow needs them.
    var retainedDeadLetterCount: Int { deadLetters.count - evictableDeadLetters.count - unwrittenDeadLetters.count }
    /// The number of records that are kept so that failed workflows can be retried, counting both the workflows and
    /// their steps.
    var retryableTaskCount: Int { retryableWorkflows.tasks }
    var hasReleasedSteps: Bool { !releasedSteps.isEmpty }
    var oldestRetryableWorkflow: TaskID? { retryableWorkflows.oldest }
    var oldestEvictableFile: TaskID? { evictableFiles.first }
    var oldestEvictableDeadLetter: DeadLetterKey? { evictableDeadLetters.first }

    /// Returns whether a finished task, other than a dead letter, is not in the Redis registry yet.
    func isUnwritten(_ id: TaskID) -> Bool { unwritten.position(of: id) != nil }

    // MARK: Adding and removing outcomes

    /// Adds a newly finished task, and lists its outcome as not yet written to the Redis registry.
    mutating func addOutcome(of record: TaskRecord) {
        if record.isDeadLetter { deadLetters.insert(DeadLetterKey(record)) }
        markNotInRegistry(record)
        if let time = record.retainedUntil { expirations.add(record.id, expiringAt: time) }
    }

    private mutating func markNotInRegistry(_ record: TaskRecord) {
        if record.isDeadLetter { unwrittenDeadLetters.insert(record.id) } else { unwritten.insert(record.id) }
    }

    /// Removes a task from the lists of outcomes that are not written to the Redis registry yet. Returns whether the
    /// task was in such a list. If so, the caller must then retain the task or mark it evictable.
    mutating func removeFromUnwrittenIfListed(_ record: TaskRecord) -> Bool {
        record.isDeadLetter ? unwrittenDeadLetters.remove(record.id) != nil : unwritten.remove(record.id)
    }

    /// Adds a record that is no longer needed to the eviction lists. Signals and files are not added.
    mutating func markEvictable(_ record: TaskRecord) {
        guard !record.isStoredValue else { return }
        guard !record.isDeadLetter else { return evictableDeadLetters.insert(DeadLetterKey(record)) }
        evictable.append(record.id)
        if record.result?.detached != nil { evictableFiles.insertIfAbsent(record.id) }
    }

    /// Removes a finished task from all lists except `evictable`, which is slow to search.
    ///
    /// - Returns: False if the task may be in `evictable`.
    @discardableResult
    mutating func remove(_ record: TaskRecord) -> Bool {
        if keptResults.setAside.remove(record.id) != nil { return true }
        let wasRetainedForWorkflow =
            record.spec.workflow.map { removeStepIfRetained(record.id, ofWorkflow: $0.workflow) } ?? false
        guard record.isDeadLetter else { return wasRetainedForWorkflow || unwritten.remove(record.id) }
        deadLetters.remove(DeadLetterKey(record))
        evictableDeadLetters.remove(DeadLetterKey(record))
        unwrittenDeadLetters.remove(record.id)
        return true
    }

    /// Removes a finished task that is about to run again, so that its next outcome is not listed twice.
    mutating func removeForNewRun(_ record: TaskRecord) {
        largePayloads.remove(record.id)
        if !remove(record), let position = evictable.firstIndex(of: record.id) { evictable.remove(at: position) }
    }

    /// Removes a task from the list of evictable result files, because the task no longer has such a file.
    mutating func removeFromEvictableFiles(_ id: TaskID) { evictableFiles.remove(id) }

    /// Marks all outcomes that were written to the Redis registry as not written, and returns the IDs of their tasks.
    mutating func markAllNotInRegistry(in state: LedgerState) -> [TaskID] {
        let retained =
            retainedSteps.indexSorted { $0.key < $1.key }.flatMap(\.value) + releasedSteps.joined()
            + retryableWorkflows.takeAll() + keptResults.setAside.indexSorted()
        keptResults.setAside = []
        let stored = evictable + evictableDeadLetters.map(\.id) + retained
        evictable = []
        largePayloads = LargePayloads()
        evictableFiles = SortedChunks()
        evictableDeadLetters = SortedChunks()
        retainedSteps = [:]
        releasedSteps = []
        var marked: [TaskID] = []
        for id in stored {
            guard let record = state[id], record.status.isFinal else { continue }
            markNotInRegistry(record)
            marked.append(id)
        }
        return marked
    }

    // MARK: Workflows

    mutating func retainStep(_ id: TaskID, ofWorkflow workflow: TaskID) {
        retainedSteps[workflow, default: SortedChunks()].insertIfAbsent(id)
    }

    /// Keeps a failed workflow so that it can be retried. Call this once the Redis registry has stored the workflow's
    /// outcome. Returns false, and does nothing, if the workflow was not listed as waiting for that registry write.
    mutating func tryRetainForRetry(workflow: TaskRecord) -> Bool {
        guard unwritten.remove(workflow.id) else { return false }
        retryableWorkflows.add(workflow)
        return true
    }

    /// Returns whether the workflow has failed and its steps are kept so that it can be retried.
    func isRetainedForRetry(workflow: TaskID, in tasks: TaskTable) -> Bool {
        retryableWorkflows.contains(workflow)
            || isUnwritten(workflow) && tasks.withRecord(workflow, { $0.stepCount > 0 }) == true
    }

    /// Makes a failed workflow and its steps evictable.
    mutating func stopRetainingForRetry(workflow: TaskID, in state: LedgerState) {
        retryableWorkflows.remove(workflow)
        releaseSteps(ofWorkflow: workflow, in: state)
        if let record = state[workflow], record.status.isFinal { markEvictable(record) }
    }

    /// Stops retaining the steps of a workflow whose own record is being evicted.
    mutating func removeWorkflow(_ workflow: TaskID, in state: LedgerState) {
        retryableWorkflows.remove(workflow)
        releaseSteps(ofWorkflow: workflow, in: state)
        expirations.releaseDeferredSteps(of: workflow)
    }

    /// Makes the retained steps of a workflow evictable, once the workflow no longer needs them.
    mutating func releaseSteps(ofWorkflow workflow: TaskID, in state: LedgerState) {
        guard let steps = retainedSteps.removeValue(forKey: workflow) else { return }
        releasedSteps.append(steps)
        markReleasedStepsEvictable(in: state)
    }

    /// Makes a batch of workflow steps evictable, taken from the steps that their workflows no longer need. A workflow
    /// without step groups always fits in one batch.
    mutating func markReleasedStepsEvictable(in state: LedgerState) {
        var remaining = 2 * Limits.workflowTasks + WorkflowPlan.Occasion.allCases.count
        while remaining > 0, let last = releasedSteps.indices.last {
            remaining -= 1
            let id = releasedSteps[last].popFirst()
            if releasedSteps[last].isEmpty { releasedSteps.removeLast() }
            if let record = id.flatMap({ state[$0] }), record.status.isFinal { markEvictable(record) }
        }
    }

    /// Removes a step, or the workflow itself, from the lists of tasks that are kept for a workflow. Returns whether
    /// the task was listed.
    private mutating func removeStepIfRetained(_ id: TaskID, ofWorkflow workflow: TaskID) -> Bool {
        guard id != workflow else { return retryableWorkflows.remove(id) }
        if retainedSteps[workflow]?.remove(id) == true { return true }
        for position in releasedSteps.indices where releasedSteps[position].remove(id) { return true }
        return false
    }

    // MARK: Eviction passes

    mutating func popOldestEvictable() -> TaskID? { evictable.popFirst() }

    /// Puts tasks from `popOldestEvictable` back at the front of the eviction list, because they could not be evicted
    /// yet.
    mutating func putBackEvictable(_ ids: [TaskID]) { evictable.prepend(contentsOf: ids) }

    /// The oldest finished task that is not in the Redis registry yet and that the current eviction pass has not
    /// skipped. Nil if there is none.
    var nextUnwritten: TaskID? { unwritten.position(after: unwrittenCursor).map { unwritten[$0] } }

    /// Makes the current eviction pass skip a task that cannot be evicted yet, so that `nextUnwritten` returns the
    /// following task.
    mutating func skipUnwrittenOutcome(_ id: TaskID) { unwrittenCursor = id }

    /// Removes a task from `unwritten`, because it is being evicted before its outcome was written to the Redis
    /// registry.
    mutating func dropUnwrittenOutcome(_ id: TaskID) { unwritten.remove(id) }

    /// Restarts the eviction pass over `unwritten` if it has reached the end, so that skipped tasks are considered
    /// again.
    mutating func resetUnwrittenCursor() { if nextUnwritten == nil { unwrittenCursor = nil } }

    // MARK: Consistency check

    /// Checks that every finished task is in a list, and that steps are retained only for a workflow that needs them.
    /// Returns a description of the first violation, or nil if there is none.
    func firstInvariantViolation(in ledger: OwnedLedger) -> String? {
        let state = ledger.primary.state
        let listed = unwrittenDeadLetters.union(evictableDeadLetters.map(\.id))
        let known = Set(deadLetters.map(\.id))
        guard listed.isSubset(of: known) else { return "\(listed.subtracting(known)) are not dead letters" }
        var kept = Set(unwritten).union(evictable).union(listed).union(keptResults.setAside)
        kept.formUnion(releasedSteps.joined())
        kept.formUnion(state.sortedIDs.filter(retryableWorkflows.contains))
        for (workflow, steps) in retainedSteps {
            // A finished workflow may retain its steps until its outcome is committed, even if the cluster has no Redis
            // registry.
            guard
                isRetainedForRetry(workflow: workflow, in: state.tasks) || isUnwritten(workflow)
                    || steps.allSatisfy({ state[$0].map { ledger.isRetainedByWorkflow($0) } == true })
            else { return "steps of \(workflow) are retained, but the workflow does not need them" }
            kept.formUnion(steps)
        }
        let unlisted = state.tasks.first { record in
            record.status.isFinal && !ledger.recovery.awaitsScan(record) && !kept.contains(record.id)
                && !record.isStoredValue
        }
        return unlisted.map { "\($0.id) is \($0.status), but is in no retention list" }
    }
}

/// An index entry that orders dead letters by the time of their failure.
struct DeadLetterKey: Ordered, Comparable {
    var failedAt: Timestamp
    var id: TaskID

    init(_ record: TaskRecord) {
        failedAt = record.finishedAt ?? record.id.createdAt
        id = record.id
    }

    var key: DeadLetterKey { self }
    static func < (a: DeadLetterKey, b: DeadLetterKey) -> Bool { (a.failedAt, a.id) < (b.failedAt, b.id) }
}
