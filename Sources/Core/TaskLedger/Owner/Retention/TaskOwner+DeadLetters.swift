public import ApusPrimitives

/// Dead letters: tasks that have failed permanently.
///
/// A dead letter stays in its ledger with its payload and history, so that it can be inspected and retried, whether or
/// not the registry has its outcome.
///
/// Dead letters count against the node's capacity, and are evicted for their age. Only `Retention.DeadLetterPolicy.evict`
/// also evicts the oldest for space. In either case, a dead letter stays while a workflow needs it or the registry lacks
/// its outcome (see `TaskOwner+Retention.swift`).
///
/// A ledger that has failed over does not drain while it has dead letters.
extension TaskOwner {
    /// Evicts the oldest dead letters as the policy requires, at most `tasksPerSlice` per ledger. Call this periodically.
    public mutating func evictExcessDeadLetters(wallClock: Timestamp) {
        let evictsForSpace = settings.retention.deadLetterPolicy == .evict
        let bytes =
            settings.maxQueuedBytes / 4
            / max(1, ledgers.indices.count { ledgers[$0].primary.state.usage.deadLetterCount > 0 })
        for index in ledgers.indices {
            var remaining = settings.tasksPerSlice
            while remaining > 0, let deadLetter = ledgers[index].retention.oldestEvictableDeadLetter {
                let age = wallClock.milliseconds - deadLetter.failedAt.milliseconds
                // Stop at a dead letter whose webhook delivery task has not been created yet. A later call evicts that
                // dead letter.
                let isExpired = age > settings.retention.deadLetterMilliseconds
                guard
                    isExpired
                        || evictsForSpace
                            && ledgers[index].deadLettersExceed(
                                bytes: bytes, orMemory: storage.allowance.deadLetterBytes),
                    let record = ledgers[index].primary.state[deadLetter.id], isVisible(record),
                    !record.hasPendingCallback
                else { break }
                let workflow = record.spec.workflow?.workflow
                guard evictWorkflow(workflow, beforeTask: record.id, inLedgerAt: index) else { break }
                remaining -= 1
                evict(record, inLedgerAt: index)
                if !isExpired { meters.counters.deadLettersEvicted += 1 }
            }
        }
    }

    /// The progress of a bulk retry or purge of dead letters.
    public struct BulkChangeProgress: Sendable {
        /// The number of matching dead letters that were retried or purged.
        public private(set) var done = 0
        /// The number of matching dead letters that could not be retried or purged now, but may be by a later request.
        public private(set) var deferred = 0
        /// The number of matching dead letters that are not eligible for the retry or purge.
        public private(set) var rejected = 0
        public fileprivate(set) var isComplete = false
        /// The tasks that the most recent call of `retryOrPurgeDeadLetters` retried.
        public fileprivate(set) var restarted: [TaskID] = []
        fileprivate var ledger: LedgerID?
        /// The workflows that this bulk change has retried through one of their steps.
        fileprivate var workflows: Set<TaskID> = []  // Bound: one entry per dead letter.
        fileprivate var last: DeadLetterKey?
        /// The last dead letter to process in the current ledger, chosen when the scan reached that ledger. A retried
        /// task that fails again sorts after this position, so it is not retried twice.
        fileprivate var end: DeadLetterKey?

        /// Whether the filter reads error messages, which may be long.
        fileprivate let readsErrors: Bool

        public init(readsErrors: Bool = false) { self.readsErrors = readsErrors }

        fileprivate mutating func incrementCount(for decision: TaskChangeDecision) {
            switch decision {
            case .done: done += 1
            case .full, .unsettled: deferred += 1
            default: rejected += 1
            }
        }
    }

    /// Retries or purges the next batch of matching dead letters, oldest first, as capacity allows. Call this
    /// repeatedly until `progress.isComplete` is true.
    ///
    /// - Parameter makeRequestID: Called once for each ledger that this call changes. An `accepted` effect with the
    ///   returned ID is emitted once that ledger's changes are committed.
    public mutating func retryOrPurgeDeadLetters(
        progress: inout BulkChangeProgress, isPurge: Bool, at now: Instant, timestamp: Timestamp,
        makeRequestID: () -> UInt64,
        where matches: (TaskRecord, _ workflow: TaskRecord?) -> Bool
    ) {
        var remaining =
            progress.readsErrors ? min(settings.tasksPerSlice, Limits.deadLettersPerSlice) : settings.tasksPerSlice
        progress.restarted = []
        for index in ledgers.indices where progress.ledger.map({ $0 <= ledgers[index].primary.id }) ?? true {
            if progress.ledger != ledgers[index].primary.id {
                progress.ledger = ledgers[index].primary.id
                progress.last = nil
                progress.end = ledgers[index].retention.deadLetters.last
            }
            let before = progress.done
            while remaining > 0, let end = progress.end,
                let position = ledgers[index].retention.deadLetters.position(after: progress.last)
            {
                let deadLetter = ledgers[index].retention.deadLetters[position]
                guard deadLetter <= end else { break }
                remaining -= 1
                progress.last = deadLetter
                guard let record = ledgers[index].primary.state[deadLetter.id],
                    matches(record, record.spec.workflow.flatMap { ledgers[index].primary.state[$0.workflow] })
                else { continue }
                guard !isPurge else {
                    progress.incrementCount(
                        for: ledgers[index].primary.isCongested ? .full : purgeDeadLetter(record, inLedgerAt: index))
                    continue
                }
                let root = record.spec.workflow?.workflow
                let isCovered = root.map(progress.workflows.contains) == true && isInRetryingWorkflow(record)
                let decision =
                    isCovered ? .done : retry(record, with: [], inLedgerAt: index, at: now, timestamp: timestamp)
                progress.incrementCount(for: decision)
                guard decision == .done, record.spec.workflow?.isStep != false || !isCovered else { continue }
                progress.restarted.append(record.id)
                if let root, !isCovered, isInRetryingWorkflow(record) {
                    progress.workflows.insert(root)
                    // Retrying the workflow had to read all of its steps, so subtract the steps from the work that
                    // remains for this call.
                    remaining -= min(remaining, ledgers[index].workflows[root]?.members.count ?? 0)
                }
            }
            if progress.done > before { ledgers[index].deferUntilVisibleToClients(.accepted(request: makeRequestID())) }
            guard remaining > 0 else { return }
        }
        progress.isComplete = true
    }

    mutating func purgeDeadLetter(_ record: TaskRecord, inLedgerAt index: Int) -> TaskChangeDecision {
        guard isVisible(record), !record.hasPendingCallback else { return .unsettled }
        if record.spec.kind == .workflow { return .inWorkflow }
        if let rejection = ledgers[index].rejectionWhileRetainedByWorkflow(record) { return rejection }
        guard record.isDeadLetter else { return .notDeadLetter }
        evict(record, inLedgerAt: index)
        if let part = record.spec.workflow, part.isStep { ledgers[index].releaseFailedWorkflow(part.workflow) }
        return .done
    }
}

extension Limits {
    /// How long dead letters are kept, in milliseconds: 30 days.
    public static let deadLetterMilliseconds: Int64 = 30 * 86_400_000
}
