public import ApusHistory
public import ApusPrimitives
public import ApusTaskLedger
public import ApusViews
public import Logging

/// The operations that a node offers to clients, independent of the client protocol. `NodeService` implements this
/// protocol, and `HTTPAPI` calls it.
///
/// All requirements can be called from any thread. Every call has a deadline, and reports an error if the cluster
/// cannot respond in time.
public protocol ClusterService: Sendable {
    /// The name of the node that serves the requests.
    var nodeName: NodeName { get }

    /// Submits tasks, each of which is accepted or rejected independently. Returns once every task is either rejected,
    /// or durable on its owner and on all backup replicas in the view.
    ///
    /// - Returns: one outcome per spec, in the same order.
    func submit(_ specs: [TaskSpec]) async -> [SubmissionOutcome]

    /// Looks up a task anywhere in the cluster. With `wait`, returns as soon as the task has finished or that time has
    /// elapsed.
    ///
    /// - Parameter hasCapacity: called with the size in bytes before a large result is fetched to this node. If it
    ///   returns false, the task is reported as unavailable.
    func task(_ id: TaskID, wait: Duration?, hasCapacity: @Sendable (Int) async -> Bool) async -> TaskLookup

    /// Returns the state of a task at an earlier time.
    func task(_ id: TaskID, at time: Timestamp) async throws(TaskLookupError) -> HistoricalLookup

    /// Returns one page of the matching tasks in the whole cluster, newest first.
    func tasks(matching query: TaskQuery) async -> TaskPage

    /// Cancels a waiting task, or instructs the executor of a running task to stop it.
    func cancel(_ id: TaskID) async throws(TaskLookupError) -> CancelOutcome

    /// Cancels all unfinished tasks that match `query`, except workflows. A dry run only counts them. The query's
    /// `limit` is ignored.
    func cancelAll(_ query: TaskQuery, isDryRun: Bool) async -> CancelAllOutcome

    /// Changes a waiting task, retries a finished task, or purges a dead letter.
    func applyChange(_ change: TaskChange, to id: TaskID) async throws(TaskLookupError) -> TaskChangeOutcome
    /// Finishes a task that waits for external completion by a client. Only the first completion is recorded.
    func completeExternally(_ id: TaskID, with completion: ExternalCompletionRequest) async throws(TaskLookupError)
        -> ExternalCompletionOutcome
    /// Raises the cluster's feature level, so that the view records that all members can read data that Apus 1.1
    /// cannot. Returns immediately if the level is already raised.
    ///
    /// - Returns: the reason why the level cannot be raised now, or nil on success.
    func raiseFeatureLevel() async -> SubmissionRejection?
    /// Retries or purges the matching dead letters in the whole cluster.
    func changeDeadLetters(_ change: DeadLetterChange) async -> DeadLetterChangeOutcome
    /// Returns the matching dead letters, grouped by similarity.
    func deadLetterGroups(matching query: TaskQuery) async -> DeadLetterOverview
    /// Returns errors grouped by cause, limited to the query's queue and task type if these are set.
    func errorGroups(matching query: TaskQuery) async -> ErrorOverview
    /// Groups tasks that were just retried individually, so that `outcome(of:)` can count them. Returns nil if `ids` is
    /// empty.
    func trackRetry(of ids: [TaskID]) async -> RetryID?
    func outcome(of retry: RetryID) async -> RetryOutcome
    func alerts() async -> AlertReport
    /// Returns a task's history, and an explanation of why the task is not running.
    func diagnosis(of id: TaskID) async throws(TaskLookupError) -> TaskDiagnosis

    /// The task types that have handlers and that clients can therefore submit, in ascending order.
    var taskTypes: [String] { get }
    /// Whether this node can sign webhooks, and therefore accepts tasks with a `callback_url`.
    var signsCallbacks: Bool { get }

    /// The cluster-wide settings as last seen by this node. Nil if the node is not a member of a cluster.
    var settings: ClusterSettings? { get }
    /// Returns settings that include every change that any node has already confirmed to a client. Returns nil if no
    /// quorum has recently confirmed that this node's settings are the latest.
    func currentSettings() async -> ClusterSettings?
    /// Changes the cluster-wide settings. Returns once every node either uses the new settings, or cannot accept or
    /// start tasks until it does.
    func changeSettings(_ operation: SettingsOperation) async -> SettingsOutcome

    /// The API token rules of this node's latest view, which may date from before a restart. Nil if the node has no
    /// view. This property is read for every request.
    var tokenRules: TokenRules? { get }
    /// Whether this node holds a permit, which guarantees that it knows every confirmed change of the settings.
    var hasLatestSettings: Bool { get }
    /// Returns a member that prevents the use of API tokens, or nil if all members can read a view that contains
    /// tokens.
    func upgradeBlockerForTokens() async -> UpgradeBlocker?
    /// Records for one hour that `host` sent a request without an API token.
    func recordUnauthenticatedRequest(from host: String)
    func unauthenticatedClients() async -> UnauthenticatedClientReport

    /// Creates or updates a schedule.
    func setSchedule(_ draft: ScheduleDraft) async -> ScheduleOutcome
    /// Returns the schedule called `name`, or all schedules sorted by name if `name` is nil. Each report includes the
    /// status from the schedule's home node.
    func schedules(named name: String?) async -> [ScheduleReport]

    /// Applies the settings that an app declares in its code, and removes those that it no longer declares.
    ///
    /// - Parameter isDryRun: if true, only reports what would change.
    func declareApp(_ app: AppDraft, isDryRun: Bool) async -> AppOutcome
    /// Removes all settings that an app has declared. Deleting an unknown app is not an error.
    func deleteApp(_ name: String, isDryRun: Bool) async -> AppOutcome

    /// Submits a workflow atomically: either all of its tasks are accepted, or none.
    func submit(_ workflow: WorkflowDraft) async -> WorkflowSubmissionOutcome
    /// Adds tasks to an unfinished workflow atomically: either all of them are added, or none.
    func extendWorkflow(_ id: TaskID, with more: WorkflowDraft) async throws(TaskLookupError)
        -> WorkflowExtensionOutcome
    /// Returns a workflow with the state of all its tasks.
    func workflow(_ id: TaskID) async throws(TaskLookupError) -> WorkflowSnapshot
    /// Returns the task IDs of those `refs` that name a step in one of the workflow's groups.
    func groupedSteps(_ refs: [String], of workflow: TaskID) async throws(TaskLookupError) -> [String: TaskID]
    /// Returns one page of the parents of a task with `TaskSpec.hasPagedParents`. The pages are available until the
    /// task's workflow finishes.
    func parents(of task: TaskID, after cursor: TaskID?) async throws(TaskLookupError) -> ParentPage
    /// Returns the progress of these workflows, omitting workflows whose owners do not respond.
    func workflowProgress(of workflows: [TaskSnapshot]) async -> [TaskID: WorkflowProgress]

    /// Returns one page of a backup.
    ///
    /// - Parameter cursor: the `next` value of the previous page, which any node may have served. Nil for the first
    ///   page.
    func exportBackup(after cursor: String?, onlySettings: Bool) async throws(BackupFailure) -> BackupPage
    /// Restores complete lines of a backup. Returns once the restored data is committed.
    func restoreBackup(_ lines: [UInt8], _ options: RestoreOptions) async throws(BackupFailure) -> RestoreReport

    /// Leases tasks to a worker, which is a process outside the cluster that runs them.
    func leaseTasks(_ request: LeaseRequest) async -> LeaseResponse
    /// Records the outcomes of a worker's attempts, and returns once they are committed.
    ///
    /// - Returns: one verdict per outcome, in the same order.
    func reportOutcomes(_ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)]) async -> [LeaseVerdict]

    /// Records outcomes like `reportOutcomes(_:)`, and leases new tasks if their leases can share a commit with the
    /// outcomes. If no tasks are returned, the worker can get them from `leaseTasks(_:)`.
    func reportOutcomes(
        _ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], andLease request: LeaseRequest
    ) async -> (verdicts: [LeaseVerdict], tasks: [LeasedTask])
    /// Renews leases so that they expire after `leaseDuration` without contact from the worker.
    ///
    /// - Returns: the leases that the worker no longer holds, or nil if an owner is unreachable.
    func extendLeases(_ leases: [WorkerLease], by leaseDuration: Duration) async -> [StoppedLease]?
    /// Records the progress and the checkpoint of a worker's attempt. Returns once the update is committed.
    ///
    /// - Returns: nil if the task's owner is unreachable.
    func reportProgress(_ update: AttemptUpdate, for lease: WorkerLease) async -> AttemptUpdate.Response?

    /// Returns a report for each known task type, sorted by name.
    func taskTypeReports() async -> [TaskTypeReport]
    /// Declares task types, so that the cluster accepts tasks of these types before any worker has served them.
    ///
    /// - Returns: false if the limit on task types does not allow all of them.
    func declareTaskTypes(_ types: [String]) async -> Bool
    /// Stops accepting tasks of a type that workers have served, until a worker serves the type again.
    ///
    /// - Returns: false if no worker has served the type.
    func deleteTaskType(_ name: String) async -> Bool

    func workerList() async -> WorkerList
    func queueSummaries() async -> [QueueSummary]
    /// Estimates how many slots the workload of the last minute needs.
    func scalingReport(at now: Timestamp) async -> ScalingReport
    func clusterReport() async -> ClusterReport
    func health() async -> NodeHealth
    /// Returns live statistics of the cluster. The response is small enough to be requested several times a second.
    func liveStats() async -> ClusterLiveStats
    /// Returns each node's per-second samples of the last `seconds`, which must not exceed `Limits.statsSamples`.
    func recentSamples(seconds: Int) async -> ClusterSamples
    /// Returns the metrics history for `query`, which may span at most `Limits.historyQuerySteps` steps.
    func metricsHistory(matching query: HistoryQuery) async -> HistoryReport
    /// Returns one page of the archive of finished tasks.
    func archivedTasks(matching query: ArchiveQuery) async -> ArchiveReport
    /// Returns the HTTP addresses of all members, including departed ones. A web page served by any of them may send
    /// requests to this node.
    func clientAddresses() async -> [Address]
    /// Returns the metrics of this node only.
    func metrics() async -> [Metric]

    /// Reports which members have which cluster keys. Returns nil if this node has not joined a cluster yet.
    func clusterKeyReport() async -> ClusterKeyReport?

    /// Returns whether the node is making progress, that is, its event loop completed a turn within the last second.
    func isLive() async -> Bool
    /// Returns the reason why the node does not accept submissions, or nil if it does.
    func notReadyReason() async -> String?
    /// Describes why new tasks would have fewer replicas than required, or fewer than they will have shortly. Returns
    /// nil if there is no shortage.
    func replicaShortage() async -> String?
    /// Returns the reason why no other node should be stopped yet after this node's start, although this node already
    /// accepts submissions. Returns nil if there is nothing to wait for.
    func rollingRestartBlocker() async -> String?

    /// Reports which voters and replicas are missing, and what a forced recovery would lose. Returns nil if this node
    /// has not joined a cluster yet.
    func recoveryReport() async -> RecoveryReport?
    /// Continues without the missing voters and replicas, because an operator has confirmed that they will not return.
    ///
    /// - Parameter abandoningLedgers: if true, also proceeds when the cluster has a quorum and only replicas are
    ///   missing.
    func forceRecovery(abandoningLedgers: Bool) async -> RecoveryOutcome

    /// Stops accepting new work on this node, and finishes or hands over its existing work. With `leave`, the process
    /// then exits.
    func drain(leave: Bool) async
    /// Drains any member of the cluster. See `drain(leave:)`.
    func drainNode(_ node: NodeName, leave: Bool) async -> NodeAdminOutcome
    /// Sets the log level of any member. If `time` is given, the previous level is restored after that time.
    func setLogLevel(_ level: Logger.Level, for time: Duration?, on node: NodeName) async -> NodeAdminOutcome
}

/// An accepted task, as described in the HTTP 202 response.
public struct AcceptedTask: Sendable, Hashable {
    public enum Durability: String, Sendable {
        /// The task is stored on as many nodes as the cluster's replica setting requires.
        case replicated
        /// The task is stored on fewer nodes than required, because too few nodes are alive.
        case degraded
        /// The task is stored on one node, because the cluster is configured with one replica.
        case local
    }

    public var id: TaskID
    public var status: TaskStatus
    public var owner: NodeName
    public var durability: Durability
    /// The nodes that store the task, starting with the owner.
    public var holders: [NodeName]
    public var createdAt: Timestamp
    /// Whether an identical request with the same idempotency key was accepted earlier. If so, `status` is the status
    /// at that time.
    public var isRepeated: Bool
    /// Whether the submission was merged into an existing task that has the same unique key.
    public var isCoalesced = false

    public init(
        id: TaskID, status: TaskStatus, owner: NodeName, durability: Durability, holders: [NodeName],
        createdAt: Timestamp, isRepeated: Bool = false
    ) {
        self.id = id
        self.status = status
        self.owner = owner
        self.durability = durability
        self.holders = holders
        self.createdAt = createdAt
        self.isRepeated = isRepeated
    }
}

public enum SubmissionOutcome: Sendable, Hashable {
    case accepted(AcceptedTask)
    /// The task was not accepted.
    case rejected(SubmissionRejection)
}

/// The cluster-wide size limits of a queue. Nil means unlimited.
public struct QueueBounds: Sendable, Hashable {
    /// The maximum number of unfinished tasks.
    public var length: UInt32?
    public var bytes: UInt64?

    public init(length: UInt32? = nil, bytes: UInt64? = nil) {
        self.length = length
        self.bytes = bytes
    }
}

public enum SubmissionRejection: Sendable, Hashable {
    /// The cluster has reached its task capacity (HTTP 503, with `Retry-After` in seconds).
    case full(retryAfter: Int)
    /// The home node of the task's idempotency key has no capacity for more keys (HTTP 503, with `Retry-After` in
    /// seconds).
    case keysFull(NodeName, retryAfter: Int)
    /// The task's queue has reached its limit on unfinished tasks or bytes (HTTP 503, with `Retry-After` in seconds).
    case queueFull(String, limit: QueueBounds, retryAfter: Int)
    /// Every node that could accept the task has a full disk (HTTP 507). The disks are sorted by node name.
    case diskFull([FullDisk])
    /// No node can accept tasks now, for the given reason (HTTP 503).
    case unavailable(String)
    /// No node has a handler for the task's type (HTTP 422). `nearest` is the most similar known type, if any.
    case unknownTaskType(nearest: String?)
    /// The workflow in the payload of an `apus.workflow` task names a type that no node serves.
    case unknownNestedType(String, nearest: String?)
    /// The dependencies at these positions do not exist, or their results have expired (HTTP 422).
    case unknownParents([Int])
    /// The node that was sent the task did not respond in time (HTTP 504). The task may have been accepted, so the
    /// client should look up this ID.
    case unconfirmed(TaskID)
    /// The idempotency key is already bound to this task, which was accepted for a different request (HTTP 422).
    case keyConflict(TaskID)
    /// The task's start deadline has passed, and the task was not accepted earlier (HTTP 422).
    case late
    /// The task has a callback URL, but this node has no secret with which to sign webhooks (HTTP 422).
    case callbackUnsigned
    /// Whether a request with this idempotency key was accepted is not known yet (HTTP 409). The request is safe to
    /// repeat.
    case keyPending
    /// The task uses a feature that this member's version cannot read (HTTP 409).
    case olderMember(NodeName)
}

extension SubmissionRejection {
    /// Returns the rejection to report when two nodes have rejected a submission, preferring the condition that clears
    /// first. A full queue drains by itself. A full disk needs an operator, so all full disks are listed. One node's
    /// unavailability reveals nothing about the other nodes.
    package func combined(with other: SubmissionRejection) -> SubmissionRejection {
        switch (self, other) {
        case (.diskFull(let disks), .diskFull(let more)):
            .diskFull((disks + more).sorted { $0.node < $1.node })
        // The client can retry as soon as either node has capacity.
        case (.full(let mine), .full(let other)): .full(retryAfter: min(mine, other))
        case (.full, .diskFull), (.unknownTaskType, _), (.unknownNestedType, _), (.unknownParents, _),
            (.unconfirmed, _), (.keyConflict, _),
            (.keyPending, _), (.queueFull, _), (.keysFull, _), (.callbackUnsigned, _), (.late, _),
            (.olderMember, _):
            self
        case (.diskFull, _), (.full, _), (.unavailable, _): other
        }
    }
}

/// A node that has no disk space for its journal.
public struct FullDisk: Sendable, Hashable {
    public var node: NodeName
    /// The node's data directory, in which an operator must free space.
    public var directory: String

    public init(node: NodeName, directory: String) {
        self.node = node
        self.directory = directory
    }
}

/// The complete state of a task at one point in time.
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

/// A task, or the reason why it was not found. Failures are cases instead of a thrown `TaskLookupError`, because
/// callers that wait for a task examine each case to decide whether to retry.
public enum TaskLookup: Sendable, Hashable {
    case found(TaskSnapshot)
    /// The task has finished and now exists only in the registry. The payload is the task's stored JSON document, which
    /// is returned to the client unchanged (HTTP 200).
    case archived([UInt8])
    /// Every node that could have the task was queried, and none has it (HTTP 404).
    case unknown
    /// The task has finished, and its result has expired (HTTP 410).
    case expired
    /// A node that may have the task cannot be queried now, for the given reason (HTTP 503).
    case unavailable(String)
}

public struct TaskQuery: Sendable, Hashable {
    public var statuses: Set<TaskStatus>
    public var queue: String?
    public var taskType: String?
    /// Only tasks that finished at least this long ago.
    public var age: Duration?
    /// Only tasks whose last error has this type or contains this text in its message.
    public var error: String?
    /// The page size, from 1 to `Limits.pageTasks`.
    public var limit: Int
    /// Only tasks older than the task with this ID.
    public var before: TaskID?
    /// Whether to list workflows instead of tasks.
    public var listsWorkflows = false
    /// Only the tasks of this schedule.
    public var schedule: String?
    /// Only tasks that have all of these labels in their metadata.
    public var labels: [TaskSpec.Label] = []
    /// Only tasks that were created at or after this time.
    public var since: Timestamp?
    /// The maximum number of tasks that each owner scans. Nil means no limit.
    public var scanLimit: Int?
    /// Only tasks that contain this text. See `TextSearch`.
    public var text: String?
    /// When listing workflows: true for topic messages only, false to exclude topic messages, nil for both.
    public var listsMessages: Bool?
    /// Whether to search for `text` in payloads too.
    public var searchesPayloads = false
    /// Only tasks with these IDs. Empty means any task.
    public var ids: [TaskID] = []
    public var waiting: WaitReason?
    /// Only the tasks of this workflow.
    public var workflow: TaskID?
    /// Only tasks whose last error belongs to this error group.
    public var group: ErrorGroupID?
    /// Only tasks that finished at or after this time.
    public var endedSince: Timestamp?
    /// Only tasks that finished before this time.
    public var endedBefore: Timestamp?

    public init(
        statuses: Set<TaskStatus> = [], queue: String? = nil, taskType: String? = nil, age: Duration? = nil,
        error: String? = nil, limit: Int = 50, before: TaskID? = nil
    ) {
        self.statuses = statuses
        self.queue = queue
        self.taskType = taskType
        self.age = age
        self.error = error
        self.limit = limit
        self.before = before
    }
}

public struct TaskPage: Sendable, Hashable {
    public var tasks: [TaskSnapshot]
    /// The cursor of the next page. Nil on the last page.
    public var next: TaskID?
    /// The ID at which the search stopped because it reached the scan limit before the page was full. Nil if the search
    /// did not stop early.
    public var searchedUntil: TaskID?
    /// Nodes that did not respond, or whose tasks were changing owners. Some of their tasks may be missing from the
    /// page.
    public var missing: [NodeName]

    public init(tasks: [TaskSnapshot], next: TaskID?, searchedUntil: TaskID? = nil, missing: [NodeName]) {
        self.tasks = tasks
        self.next = next
        self.searchedUntil = searchedUntil
        self.missing = missing
    }
}

public enum CancelOutcome: Sendable, Hashable {
    /// The task was cancelled and will not run.
    case cancelled(TaskSnapshot)
    /// The task is running, and its executor was instructed to stop it.
    case requested(TaskSnapshot)
    /// The task had already finished (HTTP 409).
    case finished(TaskSnapshot)
}

extension ClusterService {
    public func task(_ id: TaskID, wait: Duration?) async -> TaskLookup { await task(id, wait: wait) { _ in true } }
}
