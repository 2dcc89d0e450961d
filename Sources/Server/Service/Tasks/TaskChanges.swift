public import ApusPrimitives
public import ApusTaskLedger

/// The outcome of a request to change, retry or purge a task.
public enum TaskChangeOutcome: Sendable, Hashable {
    /// The change was applied. The value is the task after the change, or nil if the task was purged.
    case applied(TaskSnapshot?)
    /// The task's state does not allow the change, so nothing was changed (HTTP 409).
    case rejected(TaskChangeDecision, TaskSnapshot?)
}

/// A request to retry or purge all dead letters that match a filter.
public struct DeadLetterChange: Sendable, Hashable {
    public var isPurge: Bool
    /// Whether to only count the matching dead letters.
    public var isDryRun = false
    public var filter: TaskQuery

    public init(
        isPurge: Bool, queue: String? = nil, taskType: String? = nil, age: Duration? = nil, error: String? = nil
    ) {
        self.isPurge = isPurge
        filter = TaskQuery(statuses: [.failed], queue: queue, taskType: taskType, age: age, error: error)
    }
}

/// A task's history, and an explanation of why the task is not running.
public struct TaskDiagnosis: Sendable, Hashable {
    public var task: TaskSnapshot
    /// The task's state transitions, oldest first.
    public var transitions: [TaskTransition]
    /// The number of earlier attempts, changes and runs that the ledger no longer retains.
    public var truncatedCount: Int
    public var explanation: Explanation

    public init(task: TaskSnapshot, transitions: [TaskTransition], truncatedCount: Int, explanation: Explanation) {
        self.task = task
        self.transitions = transitions
        self.truncatedCount = truncatedCount
        self.explanation = explanation
    }
}

/// The result of looking up the state of a task at an earlier time.
public enum HistoricalLookup: Sendable, Hashable {
    /// The task as it was at that time. The snapshot has no owner, because past owners are not recorded.
    case found(TaskSnapshot)
    /// The task did not exist yet at the requested time. `at` is the time when it was accepted.
    case notAccepted(at: Timestamp)
    /// The task's history no longer covers the requested time. The retained history starts at `since`.
    case notRetained(since: Timestamp)
}

/// The reason why a task is not running, both as a machine-readable code and as a sentence.
public struct Explanation: Sendable, Hashable {
    public enum Reason: String, Sendable, CaseIterable {
        /// The task has finished.
        case ended
        /// The task is running.
        case running
        /// The task is leased to a node that has not started it yet.
        case granted
        /// The client scheduled the task for a later time.
        case notDue = "not_due"
        /// The task is backing off before its next attempt.
        case retryBackoff = "retry_rest"
        /// The task is waiting for other tasks.
        case dependencies
        /// Earlier tasks with the same ordering key have not finished.
        case order
        /// The task's ledger has just changed owners. The new owner is waiting until the previous owner can no longer
        /// start the task.
        case fenced
        /// The task's queue is paused.
        case queuePaused = "queue_paused"
        /// The task's queue has reached its cluster-wide rate limit.
        case rateLimit = "rate_limit"
        /// The task's queue has reached its cluster-wide concurrency limit.
        case concurrency
        /// The node that enforces the queue's limits is unreachable, or is still counting the running tasks.
        case homeUnreachable = "home_unreachable"
        /// The circuit breaker of the task's type is open after too many consecutive failures.
        case breakerOpen = "breaker_open"
        /// The task's type has reached its concurrency limit on the owner.
        case typeLimit = "type_limit"
        /// The task's owner is draining, or currently lacks the cluster's permission to start tasks.
        case ownerPaused = "owner_paused"
        /// The task was interrupted so often that it may be crashing its nodes, so it is waiting to run alone on a
        /// node.
        case isolated = "solitude"
        /// Other ready tasks are ahead of this task.
        case behind
        /// The task is next in line.
        case next
        /// No reachable node has a handler for the task's type.
        case noHandler = "no_handler"
        /// The task's owner is unreachable.
        case ownerUnreachable = "owner_unreachable"
    }

    public var reason: Reason
    /// A human-readable sentence that explains the reason.
    public var detail: String
    /// The number of tasks ahead of this task. Nil if unknown or not applicable.
    public var ahead: Int?
    /// When the wait ends. Nil if unknown.
    public var until: Timestamp?
    /// The unfinished tasks that this task depends on.
    public var waitsFor: [TaskID] = []
    /// The wait reason under which statistics count this task. Nil if the task is not waiting.
    public var waiting: WaitReason?
    /// The tasks, signals and limits that keep the task from running, at most `Limits.blockers`.
    public var blockers: [Blocker] = []
    /// The parts from which `detail` was built. Nil unless `detail` names other tasks.
    var sentence: BlockerSentence?

    public init(reason: Reason, detail: String, ahead: Int? = nil, until: Timestamp? = nil) {
        self.reason = reason
        self.detail = detail
        self.ahead = ahead
        self.until = until
    }
}
