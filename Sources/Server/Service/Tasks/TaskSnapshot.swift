public import ApusPrimitives
public import ApusTaskLedger

/// The complete state of a task at one point in time.
///
/// A flat copy of a task's state for readers, from which the members of the task's JSON document are built.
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
    /// The node or worker that is running, or ran, the last attempt. Nil if there has been no attempt.
    public var worker: NodeName?
    /// The same as `worker`, but nil if the last attempt ran on the task's owner.
    public var stolenBy: NodeName?
    public var createdAt: Timestamp
    /// When the last attempt started. Nil if no attempt has started.
    public var startedAt: Timestamp?
    /// When the task finished. Nil if the task is unfinished.
    public var finishedAt: Timestamp?
    /// When the task's next attempt is due. Nil if no attempt is scheduled.
    public var dueAt: Timestamp?
    /// The result as JSON. Nil if the task has not completed, or if the result is stored outside the ledger and has not
    /// been fetched.
    public var result: [UInt8]?
    /// The fencing token of the attempt that completed the task or failed it permanently. Nil if no attempt has done
    /// so.
    public var finalToken: FencingToken?
    /// The location of a result that is too large to be stored in the ledger. Nil if the task has no such result.
    public var detached: DetachedResult?
    /// The error of the last failed attempt. Nil if there is none.
    public var failure: TaskFailure?
    public var isCancelRequested: Bool
    /// The number of outcomes that were discarded because they arrived after the first outcome.
    public var duplicatesDiscarded: UInt32
    /// The outcomes of the task's dependencies, in the order of `spec.dependencies.parents`. An element is nil until
    /// its outcome is known.
    public var parents: [ParentOutcome?]
    /// The progress of the running attempt, as last reported by its handler. Nil if none was reported.
    public var progress: TaskProgress?
    /// The most recent checkpoint that an attempt saved for the next attempt, as JSON. Empty if there is none.
    public var checkpoint: [UInt8]
    /// The reason why the task is waiting, set only in task lists. Nil if the task is not waiting, or its owner runs an
    /// older version.
    public var waiting: WaitReason?
    /// The tasks and signals that the attempts of this run have waited for.
    public var awaited: [Awaited] = []
    /// The step counts of each group, if this task is the root of a workflow. Otherwise, empty.
    public var groups: [GroupCounts] = []
    /// Whether this is a workflow whose steps have not all arrived from a backup.
    public var isBeingRestored = false
    /// The number of automatic retries that the current run has used.
    public var retriesUsed: UInt32 = 0
    /// Whether `stolenBy` is a node, as opposed to a worker.
    public var isStolen = false
    /// When the visibility timeout ends. Nil unless an SQS consumer holds the task.
    public var visibleAt: Timestamp?
    /// The task whose outcome this duplicate takes, or nil if it was not merged.
    public var mergedInto: TaskID?
    /// The claimed key that blocks the task, or nil if none does.
    public var awaitedClaim: KeyClaim?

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
