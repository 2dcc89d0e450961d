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

    public var letters: DeadLetterSummary {
        let oldest = ledgers.compactMap(\.letters.first?.failedAt).min()
        return DeadLetterSummary(
            count: ledgers.reduce(0) { $0 + $1.primary.state.letterCount },
            cost: ledgers.reduce(0) { $0 + $1.primary.state.letterCost }, oldest: oldest,
            dropped: counters.lettersDropped)
    }

    /// Gives up what is beyond the bounds, some at a time. To be called now and then.
    public mutating func boundLetters(wallClock: Timestamp) {
        for index in ledgers.indices {
            var rest = settings.tasksPerStep
            while rest > 0, let letter = ledgers[index].archivedLetters.first {
                let age = wallClock.milliseconds - letter.failedAt.milliseconds
                // A moment later if it still owes its callback.
                guard isBeyondBounds(index) || age > settings.retention.deadLetterMilliseconds,
                    let record = ledgers[index].primary.state[letter.id], isTellable(record), !record.owesCallback
                else { break }
                rest -= 1
                discard(record, in: index)
                meters.counters.lettersDropped += 1
            }
        }
    }

    /// Those that stay for their workflows do not count: one group may have more than the bound, and would push out all others.
    private func isBeyondBounds(_ index: Int) -> Bool {
        let count = ledgers[index].primary.state.letterCount
        let apart =
            ledgers[index].letters.count - ledgers[index].archivedLetters.count - ledgers[index].unwrittenLetters.count
        guard count > apart else { return false }
        let cost = ledgers[index].primary.state.letterCost
        return count - apart > settings.retention.deadLetters
            || cost - cost / count * apart > settings.retention.deadLetterBytes
    }

    /// How far a sweep of all dead letters has come.
    public struct Sweep: Sendable {
        /// Matching dead letters that were retried or purged.
        public private(set) var done = 0
        /// Those for which a later request may succeed.
        public private(set) var left = 0
        /// Those that the rules for a retry or purge reject.
        public private(set) var rejected = 0
        public fileprivate(set) var isOver = false
        /// Those that the last step has begun again.
        public fileprivate(set) var begun: [TaskID] = []
        fileprivate var ledger: LedgerID?
        /// Workflows that this sweep has retried through one of their steps.
        fileprivate var workflows: Set<TaskID> = []  // Bound: dead letters.
        fileprivate var last: DeadLetter?
        /// The newest one that was there when the sweep came to the ledger: those that fail again are not run again.
        fileprivate var end: DeadLetter?

        /// Its filter reads the texts of errors, which may be long.
        fileprivate let readsErrors: Bool

        public init(readsErrors: Bool = false) { self.readsErrors = readsErrors }

        fileprivate mutating func count(_ decision: TaskChangeDecision) {
            switch decision {
            case .done: done += 1
            case .full, .unsettled: left += 1
            default: rejected += 1
            }
        }
    }

    /// Runs dead letters again, or forgets them: the oldest first, as many as there is room for. To be called until it is over.
    ///
    /// - Parameter request: makes one for each ledger that a step concerns: `accepted(request)` follows once its part is
    ///   committed.
    public mutating func changeDeadLetters(
        _ sweep: inout Sweep, isPurge: Bool, at now: Instant, timestamp: Timestamp, request: () -> UInt64,
        where fits: (TaskRecord) -> Bool
    ) {
        var rest = sweep.readsErrors ? min(settings.tasksPerStep, Limits.lettersPerStep) : settings.tasksPerStep
        sweep.begun = []
        for index in ledgers.indices where sweep.ledger.map({ $0 <= ledgers[index].primary.id }) ?? true {
            if sweep.ledger != ledgers[index].primary.id {
                sweep.ledger = ledgers[index].primary.id
                sweep.last = nil
                sweep.end = ledgers[index].letters.last
            }
            let before = sweep.done
            while rest > 0, let end = sweep.end, let place = ledgers[index].letters.place(after: sweep.last) {
                let letter = ledgers[index].letters[place]
                guard letter <= end else { break }
                rest -= 1
                sweep.last = letter
                guard let record = ledgers[index].primary.state[letter.id], fits(record) else { continue }
                guard !isPurge else {
                    sweep.count(ledgers[index].primary.isCongested ? .full : purge(record, in: index))
                    continue
                }
                let root = record.spec.workflow?.workflow
                let isCovered = root.map(sweep.workflows.contains) == true && isBeingMended(record)
                let decision = isCovered ? .done : retry(record, with: [], in: index, at: now, timestamp)
                sweep.count(decision)
                guard decision == .done, record.spec.workflow?.isStep != false || !isCovered else { continue }
                sweep.begun.append(record.id)
                if let root, !isCovered, isBeingMended(record) {
                    sweep.workflows.insert(root)
                    // Checking the workflow has read its steps.
                    rest -= min(rest, ledgers[index].workflows[root]?.members.count ?? 0)
                }
            }
            if sweep.done > before { whenTellable(.accepted(request: request()), in: index) }
            guard rest > 0 else { return }
        }
        sweep.isOver = true
    }

    mutating func purge(_ record: TaskRecord, in index: Int) -> TaskChangeDecision {
        guard isTellable(record), !record.owesCallback else { return .unsettled }
        if record.spec.isWorkflow || isHeldByWorkflow(record, in: index) { return .inWorkflow }
        guard record.status.isFinal else { return .notEnded }
        guard record.isLetter else { return .noLetter }
        discard(record, in: index)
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
