public import ApusPrimitives

/// How much a ledger keeps of what has ended. The simulator has smaller bounds, so that a day is as long as years.
public struct Retention: Sendable, Hashable {
    /// Outcomes that stay although the registry has them.
    public var cachedOutcomes = Limits.cachedOutcomes
    /// Outcomes that stay if there is no registry.
    public var outcomesWithoutRegistry = Limits.outcomesWithoutRegistry
    /// Outcomes that wait for the registry.
    public var unwrittenOutcomes = Limits.unwrittenOutcomes
    /// About how many bytes all of them may take.
    public var outcomeBytes = Limits.outcomeBytes
    /// Tasks of workflows that have failed, which stay so that these can be mended.
    public var retryableWorkflowTasks = Limits.retryableWorkflowTasks
    /// Approximate bytes that the records of signals and files may occupy.
    public var storedValueBytes = Limits.storedValueBytes
    public var deadLetters = Limits.deadLetters
    public var deadLetterBytes = Limits.deadLetterBytes
    public var deadLetterMilliseconds = Limits.deadLetterMilliseconds

    public init() {}
}

/// Forgetting what has ended, so that a ledger does not grow for ever.
///
/// | an outcome | is | and goes |
/// | --- | --- | --- |
/// | that the registry lacks | `unwritten` | for the bounds, after all others: a registry that is away for long costs results, and no room for tasks |
/// | that a workflow still needs | `apart` | not before the workflow is stored, nor while it can be mended |
/// | that is a signal or a file | in no list | only when its `resultTTL` is over |
/// | that nobody needs | in the line: `archived`, of dead letters `archivedLetters` | when it is the oldest, and there are too many |
///
/// So what has to stay never stands in front of what may go. Those that have their results in files are in a second line as well
/// (`archivedFiles`): the nodes that keep such files have a bound of their own (`FileRoom`). Without a registry all of this holds as if
/// it had everything at once. See `DeadLetters` for these. Every other outcome goes at the latest when its `resultTTL` is over: see `Expirations`.
extension TaskOwner {
    /// What the results of this node's tasks may take that are kept as files.
    public struct FileQuota: Sendable, Hashable {
        public var count: Int
        public var bytes: Int

        public init(count: Int = .max, bytes: Int = .max) {
            self.count = count
            self.bytes = bytes
        }
    }

    /// How much of what has ended is kept here, but for dead letters, and how much had to go before its time.
    public struct OutcomeSummary: Sendable, Hashable {
        public var count: Int
        public var cost: Int
        /// Given up for the bounds though nobody else keeps them, since this process began.
        public var evictedEarly: UInt64
    }

    public var outcomeSummary: OutcomeSummary {
        OutcomeSummary(
            count: ledgers.reduce(0) { $0 + $1.primary.state.outcomeCount },
            cost: ledgers.reduce(0) { $0 + $1.primary.state.outcomeCost }, evictedEarly: counters.outcomesEvictedEarly)
    }

    /// A task has ended, and nobody else knows it yet.
    mutating func retainOutcome(of record: TaskRecord, in index: Int) {
        if record.isDeadLetter {
            ledgers[index].deadLetters.insert(DeadLetter(record))
            ledgers[index].unwrittenDeadLetters.insert(record.id)
        } else {
            ledgers[index].unwritten.insert(record.id)
        }
        if let time = record.retainedUntil { ledgers[index].expirations.add(record.id, at: time) }
    }

    /// The registry holds the outcome. The newest of these stay in the ledger for quick answers; older ones are forgotten
    /// here. Of the ledgers whose founders are gone, all but the newest `Limits.rememberedLedgers` keep only dead letters, signals,
    /// files and failed workflows.
    ///
    /// - Parameter token: of the outcome that it holds: there may be a later one by now.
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

    /// Nobody needs the record any more.
    mutating func markEvictable(_ record: TaskRecord, in index: Int) {
        guard !record.isStoredValue else { return }
        guard !record.isDeadLetter else { return ledgers[index].evictableDeadLetters.insert(DeadLetter(record)) }
        ledgers[index].evictable.append(record.id)
        if record.result?.detached != nil { ledgers[index].evictableFiles.insert(record.id) }
    }

    /// The workflow needs the records of its tasks no more: those that waited for that may be forgotten in their turn.
    mutating func releaseRetainedSteps(of root: TaskID, in index: Int) {
        guard let steps = ledgers[index].retainedSteps.removeValue(forKey: root) else { return }
        ledgers[index].releasedSteps.append(steps)
        processReleasedSteps(in: index)
    }

    /// All tasks of a workflow without groups, or as many others.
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

    /// Forgets an ended task now, wherever it is listed. An id that stays in `archived` is skipped in its turn.
    mutating func evict(_ record: TaskRecord, in index: Int) {
        stopRetaining(record, in: index)
        self.record(.evicted(record.id), in: index)
    }

    /// Removes an ended task from all lists except `archived`, where a search is slow.
    ///
    /// - Returns: false if it may be in `archived`.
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

    /// - Returns: whether it was kept out of the line.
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
        // Where bytes are short, failed workflows keep no more tasks than there are other outcomes.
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
        // A moment later if the first one still owes its callback.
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

    /// What had to stay though it was not written is looked at again once the others were.
    mutating func resetUnwrittenCursor(in index: Int) {
        if ledgers[index].unwritten.position(after: ledgers[index].unwrittenCursor) == nil {
            ledgers[index].unwrittenCursor = nil
        }
    }

    /// False: it has to stay for now.
    private mutating func evictIfPossible(_ id: TaskID, in index: Int) -> Bool {
        let found = ledgers[index].primary.state.tasks.withRecord(id) {
            (isOutcome: $0.status.isFinal && !$0.isDeadLetter, isHeld: mustRetain($0, in: index))
        }
        // It may be gone for another reason, or be run again.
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

    /// Results of this node's tasks that are kept as files.
    public var fileUsage: FileQuota {
        FileQuota(
            count: ledgers.reduce(0) { $0 + $1.primary.state.detached.count },
            bytes: ledgers.reduce(0) { $0 + $1.primary.state.fileBytes })
    }

    /// The registry was emptied: what it had and this node still holds is to be written again.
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
    /// Outcomes that a ledger keeps although the registry has them.
    public static let cachedOutcomes = 10_000
    /// Approximate bytes that the records of signals and files may occupy in one ledger. Their keys then leave about a third
    /// of `boundKeyBytes` to other keys.
    public static let storedValueBytes = 512 << 20
    /// Ledgers whose founders are gone, and that keep outcomes as others do: the newest of the cluster. Each restart leaves one.
    public static let rememberedLedgers = 8
    /// Outcomes that wait for the registry; the oldest go first.
    public static let unwrittenOutcomes = 1_000_000
    /// Outcomes that a ledger keeps if there is no registry; the oldest go first.
    public static let outcomesWithoutRegistry = 100_000
    /// About how many bytes they may take, in either case.
    public static let outcomeBytes = 256 << 20
}
