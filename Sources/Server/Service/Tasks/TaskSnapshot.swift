public import ApusPrimitives
public import ApusTaskLedger

/// The complete state of a task at one point in time.
///
/// Size: a flat copy of a task's state for readers, from which the members of the task's JSON document are built.
public struct TaskSnapshot: Sendable, Hashable {
    public var id: TaskID
    public var spec: TaskSpec
    public var status: TaskStatus
    public var owner: NodeName?
    /// The number of attempts that have started in the current run.
    public var attempt: UInt32
    /// The run number, starting at 1. A manual retry starts a new run.
    public var run: UInt32
    public var interruptions: UInt32
    /// The node that is running, or ran, the last attempt.
    public var worker: NodeName?
    /// The node that stole the last attempt. Nil if the attempt ran on the task's owner.
    public var stolenBy: NodeName?
    public var createdAt: Timestamp
    /// When the last attempt started.
    public var startedAt: Timestamp?
    /// When the task finished.
    public var finishedAt: Timestamp?
    /// When a scheduled task is due.
    public var dueAt: Timestamp?
    /// The result of a completed task. Also nil if the result is detached and either was not fetched or is unavailable.
    public var result: [UInt8]?
    /// The fencing token of the attempt that completed the task or failed it permanently.
    public var finalToken: FencingToken?
    /// The location of a result that is too large to be stored in the ledger.
    public var detached: DetachedResult?
    /// The error of the last failed attempt.
    public var failure: TaskFailure?
    public var isCancelRequested: Bool
    /// The number of outcomes that were discarded because they arrived after the first outcome.
    public var duplicatesDiscarded: UInt32
    /// The outcomes of the task's dependencies, in the same order. An element is nil until its outcome is known.
    public var parents: [ParentOutcome?]
    /// The progress of the running attempt, as last reported by its handler.
    public var progress: TaskProgress?
    /// The most recent checkpoint that an attempt saved for the next attempt, as JSON. Empty if there is none.
    public var checkpoint: [UInt8]
    /// The reason why the task is waiting, set only in task lists. Nil if the task is not waiting, or its owner runs an
    /// older version.
    public var waiting: WaitReason?
    /// The tasks and signals that the attempts of this run have waited for.
    public var awaited: [Awaited] = []
    /// The step counts of a workflow's groups. Empty for other tasks.
    public var groups: [GroupCounts] = []

    public init(
        id: TaskID, spec: TaskSpec, status: TaskStatus, owner: NodeName?, attempt: UInt32 = 0,
        run: UInt32 = 1, interruptions: UInt32 = 0,
        worker: NodeName? = nil, stolenBy: NodeName? = nil, createdAt: Timestamp, startedAt: Timestamp? = nil,
        finishedAt: Timestamp? = nil, dueAt: Timestamp? = nil, result: [UInt8]? = nil, finalToken: FencingToken? = nil,
        detached: DetachedResult? = nil,
        failure: TaskFailure? = nil,
        isCancelRequested: Bool = false, duplicatesDiscarded: UInt32 = 0, parents: [ParentOutcome?] = [],
        progress: TaskProgress? = nil, checkpoint: [UInt8] = []
    ) {
        self.id = id
        self.spec = spec
        self.status = status
        self.owner = owner
        self.attempt = attempt
        self.run = run
        self.interruptions = interruptions
        self.worker = worker
        self.stolenBy = stolenBy
        self.createdAt = createdAt
        self.startedAt = startedAt
        self.finishedAt = finishedAt
        self.dueAt = dueAt
        self.result = result
        self.finalToken = finalToken
        self.detached = detached
        self.failure = failure
        self.isCancelRequested = isCancelRequested
        self.duplicatesDiscarded = duplicatesDiscarded
        self.parents = parents
        self.progress = progress
        self.checkpoint = checkpoint
    }

    /// The ID of the task that delivers the webhook for this run. Nil if the task has not finished or has no callback
    /// URL.
    public var webhookTaskID: TaskID? {
        guard status.isFinal, spec.callbackURL != nil, let finishedAt else { return nil }
        return TaskID(after: id, run: run, endedAt: finishedAt)
    }
}
