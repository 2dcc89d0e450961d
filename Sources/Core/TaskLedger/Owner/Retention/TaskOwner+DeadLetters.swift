public import ApusPrimitives

/// The dead letters: tasks that have failed for good. They stay in their ledger, with payload and history, so that they
/// can be looked at and run again, whether or not the registry has their outcome.
///
/// They are bounded in number, bytes and age; the oldest go first, and are counted. One that a workflow needs stays, and so does one
/// whose outcome the registry lacks (see `Forgetting`): what is above the bounds for that takes room from tasks.
///
/// A ledger that was taken over is not drained as long as it has some.
extension TaskOwner {
    /// In the order in which they failed.
    struct DeadLetter: Ordered, Comparable {
        var failedAt: Timestamp
        var id: TaskID

        init(_ record: TaskRecord) {
            failedAt = record.finishedAt ?? record.id.createdAt
            id = record.id
        }

        var key: DeadLetter { self }
        static func < (a: DeadLetter, b: DeadLetter) -> Bool { (a.failedAt, a.id) < (b.failedAt, b.id) }
    }

    public struct DeadLetterSummary: Sendable, Hashable {
        public var count: Int
        public var cost: Int
        /// When the oldest one failed.
        public var oldest: Timestamp?
        /// Given up for the bounds, since this process began.
        public var dropped: UInt64
    }

    public var deadLetterSummary: DeadLetterSummary {
        let oldest = ledgers.compactMap(\.deadLetters.first?.failedAt).min()
        return DeadLetterSummary(
            count: ledgers.reduce(0) { $0 + $1.primary.state.deadLetterCount },
            cost: ledgers.reduce(0) { $0 + $1.primary.state.deadLetterCost }, oldest: oldest,
            dropped: counters.deadLettersEvicted)
    }

    /// Gives up what is beyond the bounds, some at a time. To be called now and then.
    public mutating func evictExcessDeadLetters(wallClock: Timestamp) {
        for index in ledgers.indices {
            var remaining = settings.tasksPerStep
            while remaining > 0, let deadLetter = ledgers[index].evictableDeadLetters.first {
                let age = wallClock.milliseconds - deadLetter.failedAt.milliseconds
                // A moment later if it still owes its callback.
                guard exceedsDeadLetterLimits(index) || age > settings.retention.deadLetterMilliseconds,
                    let record = ledgers[index].primary.state[deadLetter.id], isVisible(record),
                    !record.hasPendingCallback
                else { break }
                remaining -= 1
                evict(record, in: index)
                meters.counters.deadLettersEvicted += 1
            }
        }
    }

    /// Those that stay for their workflows do not count: one group may have more than the bound, and would push out all others.
    private func exceedsDeadLetterLimits(_ index: Int) -> Bool {
        let count = ledgers[index].primary.state.deadLetterCount
        let retainedCount =
            ledgers[index].deadLetters.count - ledgers[index].evictableDeadLetters.count
            - ledgers[index].unwrittenDeadLetters.count
        guard count > retainedCount else { return false }
        let cost = ledgers[index].primary.state.deadLetterCost
        return count - retainedCount > settings.retention.deadLetters
            || cost - cost / count * retainedCount > settings.retention.deadLetterBytes
    }

    /// How far a sweep of all dead letters has come.
    public struct BulkChangeProgress: Sendable {
        /// Matching dead letters that were retried or purged.
        public private(set) var done = 0
        /// Those for which a later request may succeed.
        public private(set) var deferred = 0
        /// Those that the rules for a retry or purge reject.
        public private(set) var rejected = 0
        public fileprivate(set) var isComplete = false
        /// Those that the last step has begun again.
        public fileprivate(set) var restarted: [TaskID] = []
        fileprivate var ledger: LedgerID?
        /// Workflows that this sweep has retried through one of their steps.
        fileprivate var workflows: Set<TaskID> = []  // Bound: dead letters.
        fileprivate var last: DeadLetter?
        /// The newest one that was there when the sweep came to the ledger: those that fail again are not run again.
        fileprivate var end: DeadLetter?

        /// Its filter reads the texts of errors, which may be long.
        fileprivate let readsErrors: Bool

        public init(readsErrors: Bool = false) { self.readsErrors = readsErrors }

        fileprivate mutating func countDecision(_ decision: TaskChangeDecision) {
            switch decision {
            case .done: done += 1
            case .full, .unsettled: deferred += 1
            default: rejected += 1
            }
        }
    }

    /// Runs dead letters again, or forgets them: the oldest first, as many as there is room for. To be called until it is over.
    ///
    /// - Parameter request: makes one for each ledger that a step concerns: `accepted(request)` follows once its part is
    ///   committed.
    public mutating func changeDeadLetters(
        _ progress: inout BulkChangeProgress, isPurge: Bool, at now: Instant, timestamp: Timestamp,
        request: () -> UInt64,
        where matches: (TaskRecord) -> Bool
    ) {
        var remaining =
            progress.readsErrors ? min(settings.tasksPerStep, Limits.deadLettersPerStep) : settings.tasksPerStep
        progress.restarted = []
        for index in ledgers.indices where progress.ledger.map({ $0 <= ledgers[index].primary.id }) ?? true {
            if progress.ledger != ledgers[index].primary.id {
                progress.ledger = ledgers[index].primary.id
                progress.last = nil
                progress.end = ledgers[index].deadLetters.last
            }
            let before = progress.done
            while remaining > 0, let end = progress.end,
                let position = ledgers[index].deadLetters.position(after: progress.last)
            {
                let deadLetter = ledgers[index].deadLetters[position]
                guard deadLetter <= end else { break }
                remaining -= 1
                progress.last = deadLetter
                guard let record = ledgers[index].primary.state[deadLetter.id], matches(record) else { continue }
                guard !isPurge else {
                    progress.countDecision(ledgers[index].primary.isCongested ? .full : purge(record, in: index))
                    continue
                }
                let root = record.spec.workflow?.workflow
                let isCovered = root.map(progress.workflows.contains) == true && isInRetryingWorkflow(record)
                let decision = isCovered ? .done : retry(record, with: [], in: index, at: now, timestamp)
                progress.countDecision(decision)
                guard decision == .done, record.spec.workflow?.isStep != false || !isCovered else { continue }
                progress.restarted.append(record.id)
                if let root, !isCovered, isInRetryingWorkflow(record) {
                    progress.workflows.insert(root)
                    // Checking the workflow has read its steps.
                    remaining -= min(remaining, ledgers[index].workflows[root]?.members.count ?? 0)
                }
            }
            if progress.done > before { deferUntilVisible(.accepted(request: request()), in: index) }
            guard remaining > 0 else { return }
        }
        progress.isComplete = true
    }

    mutating func purge(_ record: TaskRecord, in index: Int) -> TaskChangeDecision {
        guard isVisible(record), !record.hasPendingCallback else { return .unsettled }
        if record.spec.isWorkflow || isRetainedByWorkflow(record, in: index) { return .inWorkflow }
        guard record.status.isFinal else { return .notEnded }
        guard record.isDeadLetter else { return .notDeadLetter }
        evict(record, in: index)
        return .done
    }
}

extension Limits {
    /// Dead letters of one ledger; the oldest go first.
    public static let deadLetters = 10_000
    /// About how many bytes they may take.
    public static let deadLetterBytes = 64 << 20
    /// How long they are kept (30 days).
    public static let deadLetterMilliseconds: Int64 = 30 * 86_400_000
}
