public import ApusPrimitives
public import ApusTaskLedger
public import ApusViews

/// A schedule as submitted by a client.
public struct ScheduleDraft: Hashable, Sendable {
    public var name: String
    public var timing: ScheduleSettings.Timing
    /// The maximum jitter, in milliseconds.
    public var jitter: UInt32
    public var overlap: OverlapPolicy
    public var catchUp: CatchUpPolicy
    public var isPaused: Bool
    /// The task that the schedule submits. The task has no idempotency or ordering key, start time or dependencies.
    public var task: TaskSpec
    /// The task options that are not set explicitly, and are taken from the queue's defaults each time the schedule
    /// fires.
    public var inherited: ScheduleSettings.Inherited

    public init(
        name: String, timing: ScheduleSettings.Timing, jitter: UInt32 = 0, overlap: OverlapPolicy = .skip,
        catchUp: CatchUpPolicy = .none, isPaused: Bool = false, task: TaskSpec,
        inherited: ScheduleSettings.Inherited = []
    ) {
        self.name = name
        self.timing = timing
        self.jitter = jitter
        self.overlap = overlap
        self.catchUp = catchUp
        self.isPaused = isPaused
        self.task = task
        self.inherited = inherited
    }
}

/// The outcome of creating or updating a schedule.
public enum ScheduleOutcome: Hashable, Sendable {
    /// The schedule was created. The report describes its current state.
    case created(ScheduleReport)
    case changed(ScheduleReport)
    /// The node cannot load the schedule's time zone, for the given reason (HTTP 422).
    case unknownTimeZone(String)
    /// The task has a callback URL, but this node has no secret with which to sign webhooks (HTTP 422).
    case callbackUnsigned
    /// No node has a handler for the task's type (HTTP 422).
    case unknownTaskType(nearest: String?)
    /// The schedule's task starts a nested workflow that uses this task type, which no node serves. `nearest` is the
    /// most similar known type, if any.
    case unknownNestedType(String, nearest: String?)
    case rejected(SettingsRejection)
    /// Nothing was changed, for the given reason (HTTP 503).
    case unavailable(String)
    /// The change is not confirmed, for the given reason, but may still take effect (HTTP 503).
    case unconfirmed(String)
}

/// The definition and the current status of a schedule.
public struct ScheduleReport: Hashable, Sendable {
    public var draft: ScheduleDraft
    public var version: UInt64
    public var createdAt: Timestamp
    /// When the schedule was last changed.
    public var changedAt: Timestamp
    /// The next firing times in ascending order, without jitter. Empty if the schedule is paused.
    public var next: [Timestamp]
    /// The node that fires the schedule. Nil if no such node is currently available.
    public var home: NodeName?
    /// The schedule's recent firings, oldest first. The list is cleared when another node takes over firing the
    /// schedule.
    public var recent: [FiringRecord]
    /// The reason why the next firing is late or will not happen. Nil if there is no problem.
    public var problem: String?

    public init(
        draft: ScheduleDraft, version: UInt64, createdAt: Timestamp, changedAt: Timestamp, next: [Timestamp],
        home: NodeName?, recent: [FiringRecord] = [], problem: String? = nil
    ) {
        self.draft = draft
        self.version = version
        self.createdAt = createdAt
        self.changedAt = changedAt
        self.next = next
        self.home = home
        self.recent = recent
        self.problem = problem
    }
}

extension QueueSettings {
    /// Applies the queue's defaults to the options of `spec` that are listed in `inherited`.
    package func applyDefaults(_ inherited: ScheduleSettings.Inherited, to spec: inout TaskSpec) {
        if inherited.contains(.retry), let retry {
            let retries = spec.retry.maxRetries
            spec.retry = retry
            spec.retry.maxRetries = retries
        }
        if inherited.contains(.maxRetries), let maxRetries { spec.retry.maxRetries = maxRetries }
        if inherited.contains(.timeout), let timeout { spec.timeout = timeout }
    }
}
