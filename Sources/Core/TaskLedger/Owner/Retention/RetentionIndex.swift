import ApusPrimitives
import DequeModule

/// The finished tasks of one ledger, listed by the condition under which they may be evicted.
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
/// The index exists only in memory, and a new owner rebuilds it during the recovery scan.
struct RetentionIndex: Sendable {
    /// Finished tasks that may be evicted, oldest first, excluding dead letters. May contain tasks that are already
    /// evicted, because the list is slow to search.
    private var evictable: Deque<TaskID> = []
    /// The evictable tasks whose results are stored as files.
    private var evictableFiles = SortedChunks<TaskID>()  // Bound: one entry per task of the ledger.
    /// Finished tasks that a workflow still needs, by workflow.
    private(set) var retainedSteps: [TaskID: SortedChunks<TaskID>] = [:]  // Bound: one entry per task of the ledger.
    /// Steps that their workflows no longer need, and that become evictable in batches.
    private var releasedSteps: [SortedChunks<TaskID>] = []  // Bound: one entry per task of the ledger.
    /// Failed workflows whose steps are retained for a retry. See `TaskOwner+WorkflowRetry.swift`.
    private var retryableWorkflows = RetryableWorkflows()
    /// All dead letters, oldest first. See `TaskOwner+DeadLetters.swift`.
    private(set) var deadLetters = SortedChunks<DeadLetterKey>()  // Bound: one entry per task of the ledger.
    private var evictableDeadLetters = SortedChunks<DeadLetterKey>()  // Bound: one entry per task of the ledger.
    /// The dead letters whose outcome is not in the registry yet.
    private var unwrittenDeadLetters: Set<TaskID> = []  // Bound: one entry per task of the ledger.
    /// Finished tasks whose outcome is not in the registry yet, excluding dead letters.
    private var unwritten = SortedChunks<TaskID>()  // Bound: one entry per task of the ledger.
    /// The last task in `unwritten` that an eviction pass had to keep. The next pass continues after this task.
    private var unwrittenCursor: TaskID?
    /// The finished tasks by the expiry of their `resultTTL`, whichever other list they are in.
    var expirations = Expirations()

    var evictableCount: Int { evictable.count }
    /// The number of outcomes that are not in the registry yet, including dead letters.
    var unwrittenCount: Int { unwritten.count + unwrittenDeadLetters.count }
    var unwrittenCountWithoutDeadLetters: Int { unwritten.count }
    /// The number of dead letters that stay because a workflow needs them.
    var retainedDeadLetterCount: Int { deadLetters.count - evictableDeadLetters.count - unwrittenDeadLetters.count }
    /// The number of records, both steps and workflows, that are retained for a retry.
    var retryableTaskCount: Int { retryableWorkflows.tasks }
    var hasReleasedSteps: Bool { !releasedSteps.isEmpty }
    var oldestRetryableWorkflow: TaskID? { retryableWorkflows.oldest }
    var oldestEvictableFile: TaskID? { evictableFiles.first }
    var oldestEvictableDeadLetter: DeadLetterKey? { evictableDeadLetters.first }

    // MARK: Adding and removing outcomes

    /// Adds a newly finished task, as an outcome that the registry does not have yet.
    mutating func addOutcome(of record: TaskRecord) {
        if record.isDeadLetter { deadLetters.insert(DeadLetterKey(record)) }
        markUnwritten(record)
        if let time = record.retainedUntil { expirations.add(record.id, at: time) }
    }

    private mutating func markUnwritten(_ record: TaskRecord) {
        if record.isDeadLetter { unwrittenDeadLetters.insert(record.id) } else { unwritten.insert(record.id) }
    }

    /// Removes an outcome from the unwritten lists, and returns whether it was listed. If so, the caller must retain
    /// the task or mark it evictable.
    mutating func markWritten(_ record: TaskRecord) -> Bool {
        record.isDeadLetter ? unwrittenDeadLetters.remove(record.id) != nil : unwritten.remove(record.id)
    }

    /// Adds a record that is no longer needed to the eviction lists. Signals and files are not added.
    mutating func markEvictable(_ record: TaskRecord) {
        guard !record.isStoredValue else { return }
        guard !record.isDeadLetter else { return evictableDeadLetters.insert(DeadLetterKey(record)) }
        evictable.append(record.id)
        if record.result?.detached != nil { evictableFiles.insert(record.id) }
    }

    /// Removes a finished task from all lists except `evictable`, which is slow to search.
    ///
    /// - Returns: False if the task may be in `evictable`.
    @discardableResult
    mutating func remove(_ record: TaskRecord) -> Bool {
        let wasRetainedForWorkflow =
            record.spec.workflow.map { removeRetainedStep(record.id, of: $0.workflow) } ?? false
        guard record.isDeadLetter else { return wasRetainedForWorkflow || unwritten.remove(record.id) }
        deadLetters.remove(DeadLetterKey(record))
        evictableDeadLetters.remove(DeadLetterKey(record))
        unwrittenDeadLetters.remove(record.id)
        return true
    }

    /// Removes a finished task that is about to run again, so that its next outcome is not listed twice.
    mutating func removeForNewRun(_ record: TaskRecord) {
        if !remove(record), let position = evictable.firstIndex(of: record.id) { evictable.remove(at: position) }
    }

    /// Records that a task no longer has a result file to evict.
    mutating func removeFile(_ id: TaskID) { evictableFiles.remove(id) }

    /// Marks all stored outcomes as unwritten, and returns their tasks.
    mutating func markAllUnwritten(in state: LedgerState) -> [TaskID] {
        let retained =
            retainedSteps.sorted { $0.key < $1.key }.flatMap(\.value) + releasedSteps.joined()
            + retryableWorkflows.takeAll()
        let stored = evictable + evictableDeadLetters.map(\.id) + retained
        evictable = []
        evictableFiles = SortedChunks()
        evictableDeadLetters = SortedChunks()
        retainedSteps = [:]
        releasedSteps = []
        var marked: [TaskID] = []
        for id in stored {
            guard let record = state[id], record.status.isFinal else { continue }
            markUnwritten(record)
            marked.append(id)
        }
        return marked
    }

    // MARK: Workflows

    mutating func retainStep(_ id: TaskID, of root: TaskID) {
        retainedSteps[root, default: SortedChunks()].insertIfAbsent(id)
    }

    /// Keeps a failed workflow for a retry once the registry has its outcome. Returns false if the outcome was not
    /// listed as unwritten.
    mutating func retainForRetry(_ root: TaskRecord) -> Bool {
        guard unwritten.remove(root.id) else { return false }
        retryableWorkflows.add(root)
        return true
    }

    /// Returns whether the workflow has failed and its steps are exempt from eviction.
    func isRetainedForRetry(_ root: TaskID, in tasks: TaskTable) -> Bool {
        retryableWorkflows.contains(root)
            || unwritten.position(of: root) != nil && tasks.withRecord(root, { $0.stepCount > 0 }) == true
    }

    /// Makes a failed workflow and its steps evictable.
    mutating func stopRetainingForRetry(_ root: TaskID, in state: LedgerState) {
        retryableWorkflows.remove(root)
        releaseSteps(of: root, in: state)
        if let record = state[root], record.status.isFinal { markEvictable(record) }
    }

    /// Releases the steps of a workflow whose root is being evicted.
    mutating func removeWorkflow(_ root: TaskID, in state: LedgerState) {
        retryableWorkflows.remove(root)
        releaseSteps(of: root, in: state)
        expirations.releaseSteps(of: root)
    }

    /// Makes the retained steps of a workflow evictable, once the workflow no longer needs them.
    mutating func releaseSteps(of root: TaskID, in state: LedgerState) {
        guard let steps = retainedSteps.removeValue(forKey: root) else { return }
        releasedSteps.append(steps)
        processReleasedSteps(in: state)
    }

    /// Makes a batch of released steps evictable. One batch covers all tasks of a workflow without groups.
    mutating func processReleasedSteps(in state: LedgerState) {
        var remaining = 2 * Limits.workflowTasks + WorkflowPlan.Occasion.allCases.count
        while remaining > 0, let last = releasedSteps.indices.last {
            remaining -= 1
            let id = releasedSteps[last].popFirst()
            if releasedSteps[last].isEmpty { releasedSteps.removeLast() }
            if let record = id.flatMap({ state[$0] }), record.status.isFinal { markEvictable(record) }
        }
    }

    /// Removes a task from the lists of tasks retained for a workflow, and returns whether it was listed.
    private mutating func removeRetainedStep(_ id: TaskID, of root: TaskID) -> Bool {
        guard id != root else { return retryableWorkflows.remove(id) }
        if retainedSteps[root]?.remove(id) == true { return true }
        for position in releasedSteps.indices where releasedSteps[position].remove(id) { return true }
        return false
    }

    // MARK: Eviction passes

    mutating func popOldestEvictable() -> TaskID? { evictable.popFirst() }

    /// Returns popped tasks that could not be evicted yet to the front of the list.
    mutating func putBackEvictable(_ ids: [TaskID]) { evictable.prepend(contentsOf: ids) }

    /// The oldest unwritten outcome that an eviction pass has not skipped. Nil if there is none.
    var nextUnwritten: TaskID? { unwritten.position(after: unwrittenCursor).map { unwritten[$0] } }

    /// Moves `nextUnwritten` past an outcome that has to stay.
    mutating func skipUnwrittenOutcome(_ id: TaskID) { unwrittenCursor = id }

    /// Removes an outcome that is evicted before the registry has it.
    mutating func dropUnwrittenOutcome(_ id: TaskID) { unwritten.remove(id) }

    /// Resets the cursor at the end of `unwritten`, so that the next pass reconsiders the outcomes that had to stay.
    mutating func resetUnwrittenCursor() { if nextUnwritten == nil { unwrittenCursor = nil } }

    // MARK: Consistency check

    /// Checks that every finished task is in a list, and that steps are retained only for a workflow that needs them.
    /// Returns a description of the first violation, or nil if there is none.
    func firstInvariantViolation(in ledger: OwnedLedger) -> String? {
        let state = ledger.primary.state
        let listed = unwrittenDeadLetters.union(evictableDeadLetters.map(\.id))
        let known = Set(deadLetters.map(\.id))
        guard listed.isSubset(of: known) else { return "\(listed.subtracting(known)) are not dead letters" }
        var kept = Set(unwritten).union(evictable).union(listed)
        kept.formUnion(releasedSteps.joined())
        kept.formUnion(state.sortedIDs.filter(retryableWorkflows.contains))
        for (root, steps) in retainedSteps {
            // Even without a registry, a workflow releases its steps only once its outcome is committed.
            guard
                isRetainedForRetry(root, in: state.tasks) || unwritten.position(of: root) != nil
                    || steps.allSatisfy({ state[$0].map { ledger.isRetainedByWorkflow($0) } == true })
            else { return "steps of \(root) are retained, but the workflow does not need them" }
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
