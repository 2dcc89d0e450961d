public import ApusPrimitives
public import ApusTaskLedger

/// What came of a wish.
public enum TaskChangeOutcome: Sendable, Hashable {
    /// The task afterwards; nil: it was purged.
    case applied(TaskSnapshot?)
    /// Nothing was done, since the task is not in a state for it: 409.
    case rejected(TaskChangeDecision, TaskSnapshot?)
}

/// Which dead letters to run again, or to forget.
public struct DeadLetterChange: Sendable, Hashable {
    public var isPurge: Bool
    public var queue: String?
    public var taskType: String?
    /// Failed at least so long ago.
    public var age: Duration?
    /// The type of the last failure, or a part of its message.
    public var error: String?
    public var group: ErrorGroupID?
    /// Only tasks that finished at or after this time.
    public var endedSince: Timestamp?
    /// Only tasks that finished before this time.
    public var endedBefore: Timestamp?

    public init(
        isPurge: Bool, queue: String? = nil, taskType: String? = nil, age: Duration? = nil, error: String? = nil
    ) {
        self.isPurge = isPurge
        self.queue = queue
        self.taskType = taskType
        self.age = age
        self.error = error
    }
}

public struct DeadLetterChangeOutcome: Sendable, Hashable {
    public var changed: Int
    /// Others that fit, for which there is no room now.
    public var remaining: Int
    /// Others that fit, and that the rules for a retry or purge reject.
    public var rejected = 0
    /// Nodes that did not answer, or whose tasks changed owners meanwhile: some may have been left out.
    public var missing: [NodeName]
    /// What to ask for its outcome with; nil: of a purge.
    public var retry: RetryID?

    public init(changed: Int, remaining: Int, missing: [NodeName]) {
        self.changed = changed
        self.remaining = remaining
        self.missing = missing
    }
}

/// What came of cancelling all open tasks that fit.
public struct CancelAllOutcome: Sendable, Hashable {
    /// They will not run.
    public var cancelled: Int
    /// They run, and were asked to stop.
    public var requested: Int
    /// Older ones may fit as well: to be asked for again from here. Nil: all were looked at.
    public var next: TaskID?
    /// Nodes that did not answer, or whose tasks changed owners meanwhile: some may have been left out.
    public var missing: [NodeName]

    public init(cancelled: Int, requested: Int, next: TaskID?, missing: [NodeName]) {
        self.cancelled = cancelled
        self.requested = requested
        self.next = next
        self.missing = missing
    }
}

/// What has happened to a task, and why it does not run.
public struct TaskDiagnosis: Sendable, Hashable {
    public var task: TaskSnapshot
    /// In the order in which they happened.
    public var transitions: [TaskTransition]
    /// Earlier ones that the ledger does not keep: attempts, changes and runs.
    public var truncatedCount: Int
    public var explanation: Explanation

    public init(task: TaskSnapshot, transitions: [TaskTransition], truncatedCount: Int, explanation: Explanation) {
        self.task = task
        self.transitions = transitions
        self.truncatedCount = truncatedCount
        self.explanation = explanation
    }
}

/// What a task was like at an earlier time.
public enum HistoricalLookup: Sendable, Hashable {
    /// Without an owner, since nobody knows any more who that was.
    case found(TaskSnapshot)
    /// It was accepted later.
    case notAccepted(at: Timestamp)
    /// What happened to it then is not kept any more; its history begins at this time.
    case notRetained(since: Timestamp)
}

/// Why a task does not run, for programs and for people.
public struct Explanation: Sendable, Hashable {
    public enum Reason: String, Sendable, CaseIterable {
        /// It has its outcome.
        case ended
        /// It runs.
        case running
        /// A node was given it, and has not begun.
        case granted
        /// A client wants it to start later.
        case notDue = "not_due"
        /// It rests before its next attempt.
        case retryBackoff = "retry_rest"
        /// It waits for other tasks.
        case dependencies
        /// Tasks with the same ordering key come before it.
        case order
        /// Its ledger has just changed owners: until the earlier one cannot start it any more.
        case fenced
        /// Its queue is paused.
        case queuePaused = "queue_paused"
        /// As many of its queue have started as may in this time, in the whole cluster.
        case rateLimit = "rate_limit"
        /// As many of its queue run as may, in the whole cluster.
        case concurrency
        /// The node that counts what its queue starts cannot be asked, or does not know enough yet.
        case homeUnreachable = "home_unreachable"
        /// So many attempts of its type have failed in a row that none begins for a while.
        case breakerOpen = "breaker_open"
        /// As many tasks of its type run as its owner lets.
        case typeLimit = "type_limit"
        /// Its owner drains, or may not start tasks.
        case ownerPaused = "owner_paused"
        /// It was interrupted so often that it has to run alone on a node.
        case isolated = "solitude"
        /// Other ready tasks come first.
        case behind
        /// It is the next one.
        case next
        /// No node that answers has a handler for its type.
        case noHandler = "no_handler"
        /// Its owner cannot be asked.
        case ownerUnreachable = "owner_unreachable"
    }

    public var reason: Reason
    /// A sentence.
    public var detail: String
    /// Tasks that come before it.
    public var ahead: Int?
    /// When that is over, if that is known.
    public var until: Timestamp?
    /// The tasks that it waits for.
    public var waitsFor: [TaskID]
    /// Under which sums count it; nil: it does not wait.
    public var waiting: WaitReason?
    /// What keeps the task from running: at most `Limits.blockers`.
    public var blockers: [Blocker] = []
    /// Set if `detail` names other tasks.
    var sentence: BlockerSentence?

    public init(
        reason: Reason, detail: String, ahead: Int? = nil, until: Timestamp? = nil, waitsFor: [TaskID] = []
    ) {
        self.reason = reason
        self.detail = detail
        self.ahead = ahead
        self.until = until
        self.waitsFor = waitsFor
    }
}
