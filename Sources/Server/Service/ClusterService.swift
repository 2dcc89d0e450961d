public import ApusHistory
public import ApusPrimitives
public import ApusTaskLedger
public import ApusViews
public import Logging

/// What a node does for its clients, whatever protocol they speak. `Node` implements it; `HTTPAPI` calls it.
///
/// Callable from any thread. No call waits longer than its own deadline: what the cluster cannot answer in time is an
/// error that says so.
public protocol ClusterService: Sendable {
    /// The name of the node that answers.
    var nodeName: NodeName { get }

    /// Accepts tasks, each on its own: the outcomes stand in the order of the specs. Returns when every task is durable at
    /// its owner and at every listed backup, or refused.
    func submit(_ specs: [TaskSpec]) async -> [SubmissionOutcome]

    /// Looks a task up in the whole cluster. With `wait`, returns as soon as it has an outcome, or after that time.
    ///
    /// - Parameter hasRoom: asked before a large result is brought here, with its bytes. If there is none, the task is unavailable.
    func task(_ id: TaskID, wait: Duration?, hasCapacity: @Sendable (Int) async -> Bool) async -> TaskLookup

    /// The state of a task at an earlier time.
    func task(_ id: TaskID, at time: Timestamp) async throws(TaskLookupError) -> HistoricalLookup

    /// Newest first, from the whole cluster.
    func tasks(matching query: TaskQuery) async -> TaskPage

    /// Cancels a task that waits; asks the executor to stop one that runs.
    func cancel(_ id: TaskID) async throws(TaskLookupError) -> CancelOutcome

    /// Cancels all open tasks that fit, but for workflows; or only counts them. `limit` does not matter.
    func cancelAll(_ query: TaskQuery, isDryRun: Bool) async -> CancelAllOutcome

    /// Changes a task that waits, or runs one that has ended again, or forgets a dead letter.
    func applyChange(_ change: TaskChange, to id: TaskID) async throws(TaskLookupError) -> TaskChangeOutcome
    /// Ends a task that waits for a client. Only the first answer counts.
    func completeExternally(_ id: TaskID, with completion: ExternalCompletionRequest) async throws(TaskLookupError)
        -> ExternalCompletionOutcome
    /// Has a view say that all members read what nodes of Apus 1.1 cannot. It returns at once if one does.
    ///
    /// - Returns: why that cannot be now; nil: it is so.
    func raiseFeatureLevel() async -> SubmissionRejection?
    /// Runs dead letters of the whole cluster again, or forgets them.
    func changeDeadLetters(_ change: DeadLetterChange) async -> DeadLetterChangeOutcome
    /// The dead letters that fit, by what they have in common.
    func deadLetterGroups(matching query: TaskQuery) async -> DeadLetterOverview
    /// Errors by their cause, of a queue or a type if the query names one.
    func errorGroups(matching query: TaskQuery) async -> ErrorOverview
    /// Groups tasks that were just retried one by one, so that `outcome(of:)` can count them. Nil if there are none.
    func trackRetry(of ids: [TaskID]) async -> RetryID?
    func outcome(of retry: RetryID) async -> RetryOutcome
    func alerts() async -> AlertReport
    /// What has happened to a task, and why it does not run.
    func diagnosis(of id: TaskID) async throws(TaskLookupError) -> TaskDiagnosis

    /// What clients can submit: the types that there are handlers for, ascending.
    var taskTypes: [String] { get }
    /// Whether tasks are taken whose ends are told to others (`callback_url`).
    var signsCallbacks: Bool { get }

    /// What holds for the whole cluster, as far as this node knows; nil: it is a member of none.
    var settings: ClusterSettings? { get }
    /// Those that hold now: with every change that any node has answered before. Nil: no majority of the voters has lately told
    /// this node that there are no others.
    func currentSettings() async -> ClusterSettings?
    /// Changes them for the whole cluster. Returns once every node goes by the new ones, or can start and accept nothing
    /// before it does.
    func changeSettings(_ operation: SettingsOperation) async -> SettingsOutcome

    /// Of the newest view that this node has, also from before it started; nil: it has none. It is asked for each request.
    var tokenRules: TokenRules? { get }
    /// Whether this node has a permit, so that no change of the settings was answered that it does not know.
    var hasLatestSettings: Bool { get }
    /// Nil: all members can read a view that tells of tokens.
    func upgradeBlockerForTokens() async -> UpgradeBlocker?
    /// Remembers for an hour that this host has asked without a token.
    func recordUnauthenticatedRequest(from host: String)
    func unauthenticatedClients() async -> UnauthenticatedClientReport

    /// Makes a schedule, or changes it.
    func setSchedule(_ draft: ScheduleDraft) async -> ScheduleOutcome
    /// All of them, ascending by name, or the one of this name, with what their homes know.
    func schedules(named name: String?) async -> [ScheduleReport]

    /// Sets what an app says in its code, and takes back what it does not say any more.
    ///
    /// - Parameter isTrial: only tells what that would change.
    func declareApp(_ app: AppDraft, isDryRun: Bool) async -> AppOutcome
    /// Takes back all that the app has said. One that is not there is no error.
    func deleteApp(_ name: String, isDryRun: Bool) async -> AppOutcome

    /// Accepts a workflow: all its tasks, or nothing.
    func submit(_ workflow: WorkflowDraft) async -> WorkflowSubmissionOutcome
    /// Adds tasks to a workflow that is open: all of them, or none.
    func extendWorkflow(_ id: TaskID, with more: WorkflowDraft) async throws(TaskLookupError)
        -> WorkflowExtensionOutcome
    /// A workflow with the state of all its tasks.
    func workflow(_ id: TaskID) async throws(TaskLookupError) -> WorkflowSnapshot
    /// Those of the refs that steps of the workflow's groups have.
    func groupedSteps(_ refs: [String], of workflow: TaskID) async throws(TaskLookupError) -> [String: TaskID]
    /// Of a task with `TaskSpec.hasPagedParents`, as long as its workflow is open.
    func parents(of task: TaskID, after cursor: TaskID?) async throws(TaskLookupError) -> ParentPage
    /// How far these workflows are. Those whose owners do not tell are left out.
    func workflowProgress(of workflows: [TaskSnapshot]) async -> [TaskID: WorkflowProgress]

    /// One page of a backup.
    ///
    /// - Parameter cursor: `next` of the page before, from any node; nil: the first page.
    func exportBackup(after cursor: String?, onlySettings: Bool) async throws(BackupFailure) -> BackupPage
    /// Takes in whole lines of a backup. Returns when they are committed.
    func restoreBackup(_ lines: [UInt8], _ options: RestoreOptions) async throws(BackupFailure) -> RestoreReport

    /// Gives tasks to a worker: a program outside of the cluster that runs them.
    func leaseTasks(_ request: LeaseRequest) async -> LeaseResponse
    /// How such a worker's attempts ended: the verdicts stand in the order of the outcomes. Returns when they are committed.
    func reportOutcomes(_ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)]) async -> [LeaseVerdict]

    /// `settle`, for a worker that asks for more. It gets tasks if their leases can share the commit of the outcomes; if not, `lease` has them.
    func reportOutcomes(
        _ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], andLease request: LeaseRequest
    ) async -> (verdicts: [LeaseVerdict], tasks: [LeasedTask])
    /// Says how long nobody may hear of their worker from now on.
    ///
    /// - Returns: those that it does not have any more; nil: their owners cannot be asked.
    func extendLeases(_ leases: [WorkerLease], by leaseDuration: Duration) async -> [StoppedLease]?
    /// How far such a worker's attempt is, and what it leaves for the next one. Returns once that is committed.
    ///
    /// - Returns: nil: the task's owner cannot be asked.
    func reportProgress(_ update: AttemptUpdate, for lease: WorkerLease) async -> AttemptUpdate.Response?

    /// Ascending by name.
    func taskTypeReports() async -> [TaskTypeReport]
    /// Takes tasks of these types from now on: they are declared in code, and their workers are still to come.
    ///
    /// - Returns: false: there is no room for all of them.
    func declareTaskTypes(_ types: [String]) async -> Bool
    /// Takes no more tasks of a type that workers have served, until one does again.
    ///
    /// - Returns: false: none has.
    func deleteTaskType(_ name: String) async -> Bool

    func workerList() async -> WorkerList
    func queueSummaries() async -> [QueueSummary]
    /// How many slots the work of the last minute wants.
    func scalingReport(at now: Timestamp) async -> ScalingReport
    func clusterReport() async -> ClusterReport
    func health() async -> NodeHealth
    /// Small enough to be asked for some times a second.
    func liveStats() async -> ClusterLiveStats
    /// - Parameter seconds: at most `Limits.moments`.
    func recentSamples(seconds: Int) async -> ClusterSamples
    /// - Parameter query: of `Limits.pastSteps` steps at most.
    func metricsHistory(matching query: HistoryQuery) async -> HistoryReport
    /// A page of the register.
    func archivedTasks(matching query: ArchiveQuery) async -> ArchiveReport
    /// Where members answer clients, also those that are gone: a page of any of them may ask this one.
    func clientAddresses() async -> [Address]
    /// What this node tells of itself alone.
    func metrics() async -> [Metric]

    /// Which members have which cluster keys; nil: this node knows of no cluster yet.
    func clusterKeyReport() async -> ClusterKeyReport?

    /// Whether the node makes progress: its loop turned within the last second.
    func isLive() async -> Bool
    /// Nil if the node takes submissions, else why it does not.
    func notReadyReason() async -> String?
    /// Nil unless new tasks would have fewer copies than they must, or than they will have in a moment.
    func replicaShortage() async -> String?
    /// Of a node that takes submissions: why no further node should be taken away after its start; nil: nothing is waited for.
    func rollingRestartBlocker() async -> String?

    /// What is missing, and what it would cost to go on without it; nil: this node knows of no cluster yet.
    func recoveryReport() async -> RecoveryReport?
    /// Goes on without the voters and the copies that are missing: an operator says that they will not come back.
    ///
    /// - Parameter givingUp: also if a majority is there, and only copies are missing.
    func forceRecovery(abandoningLedgers: Bool) async -> RecoveryOutcome

    /// Takes no new work, finishes or hands over what it has. With `leave`, the process ends after that.
    func drain(leave: Bool) async
    /// The same of any member.
    func drainNode(_ node: NodeName, leave: Bool) async -> NodeAdminOutcome
    /// Changes what any member logs; after `time`, if it is given, the level that held before holds again.
    func setLogLevel(_ level: Logger.Level, for time: Duration?, on node: NodeName) async -> NodeAdminOutcome
}

/// One accepted task, as the 202 tells it.
public struct AcceptedTask: Sendable, Hashable {
    public enum Durability: String, Sendable {
        /// At as many nodes as the cluster's setting asks for.
        case replicated
        /// At fewer, since there are not enough living nodes.
        case degraded
        /// At one node, as the setting says.
        case local
    }

    public var id: TaskID
    public var status: TaskStatus
    public var owner: NodeName
    public var durability: Durability
    /// Nodes that hold the task, the owner first.
    public var holders: [NodeName]
    public var createdAt: Timestamp
    /// It was accepted before, for the same request under the same idempotency key; `status` is that of then.
    public var isRepeated: Bool
    /// The task was there before, and has taken the request in by its unique key.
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
    /// Nothing was accepted.
    case rejected(SubmissionRejection)
}

/// What a queue may hold in the whole cluster; nil: it has no such bound.
public struct QueueBounds: Sendable, Hashable {
    /// Open tasks.
    public var length: UInt32?
    public var bytes: UInt64?

    public init(length: UInt32? = nil, bytes: UInt64? = nil) {
        self.length = length
        self.bytes = bytes
    }
}

public enum SubmissionRejection: Sendable, Hashable {
    /// The cluster holds as many tasks as it may: 503 with `Retry-After` in seconds.
    case full(retryAfter: Int)
    /// The home of its idempotency key has no room for more keys: 503 with `Retry-After` in seconds.
    case keysFull(NodeName, retryAfter: Int)
    /// As many tasks of its queue, or bytes of them, are open as may be: 503 with `Retry-After` in seconds.
    case queueFull(String, limit: QueueBounds, retryAfter: Int)
    /// Every node that could take it has a full disk: 507. Ascending by name.
    case diskFull([FullDisk])
    /// No node can take work now, and why: 503.
    case unavailable(String)
    /// No node of the cluster has a handler for this type; the nearest known name if there is one: 422.
    case unknownTaskType(nearest: String?)
    /// The workflow in the payload of an `apus.workflow` task names a type that no node serves.
    case unknownNestedType(String, nearest: String?)
    /// Tasks that it is to wait for are not there, or their results' time is up: their positions. 422.
    case unknownParents([Int])
    /// Sent to the node that has to decide, which did not answer in time. It may have been accepted: ask for the id. 504.
    case unconfirmed(TaskID)
    /// Its idempotency key stands for this task, which was accepted for another request: 422.
    case keyConflict(TaskID)
    /// The time in which it was to start is over, and it was not accepted before: 422.
    case late
    /// It has a callback, and this node has no secret to sign it with: 422.
    case callbackUnsigned
    /// Whether a request with its idempotency key was accepted cannot be told yet: 409, and the same may be sent again.
    case keyPending
    /// It needs what this member cannot read: 409.
    case olderMember(NodeName)
}

extension SubmissionRejection {
    /// What is told when two nodes refuse: what is over first. A full queue empties by itself; a full disk needs
    /// somebody, so all of them are named; what keeps one node from taking tasks says nothing of the others.
    package func combined(with other: SubmissionRejection) -> SubmissionRejection {
        switch (self, other) {
        case (.diskFull(let disks), .diskFull(let more)):
            .diskFull((disks + more).sorted { $0.node < $1.node })
        // As soon as any of them has room.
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

/// A node that has no room for its journal.
public struct FullDisk: Sendable, Hashable {
    public var node: NodeName
    /// Its data folder: what has to be given room.
    public var directory: String

    public init(node: NodeName, directory: String) {
        self.node = node
        self.directory = directory
    }
}

/// Everything that is known about a task.
public struct TaskSnapshot: Sendable, Hashable {
    public var id: TaskID
    public var spec: TaskSpec
    public var status: TaskStatus
    public var owner: NodeName?
    /// Attempts that began, in this run of the task.
    public var attempt: UInt32
    /// A manual retry begins a new one; 1 is the first.
    public var run: UInt32
    public var interruptions: UInt32
    /// The node whose slot runs, or ran, the last attempt.
    public var worker: NodeName?
    /// That node, if it is not the owner.
    public var stolenBy: NodeName?
    public var createdAt: Timestamp
    /// Of the last attempt.
    public var startedAt: Timestamp?
    /// Of the outcome.
    public var finishedAt: Timestamp?
    /// When a scheduled task is due.
    public var dueAt: Timestamp?
    /// Of a completed task; nil as well if it is detached, and was not fetched or cannot be had.
    public var result: [UInt8]?
    /// The token of the attempt that completed it, or failed it for good.
    public var finalToken: FencingToken?
    /// Who keeps the result, if the ledger does not.
    public var detached: DetachedResult?
    /// Of the last failed attempt.
    public var failure: TaskFailure?
    public var isCancelRequested: Bool
    /// Outcomes that came after the first one.
    public var duplicatesDiscarded: UInt32
    /// Of the tasks that it depends on, in the order of its dependencies; nil: not known yet.
    public var parents: [ParentOutcome?]
    /// Of the attempt that runs, as far as its handler says it.
    public var progress: TaskProgress?
    /// What the last attempt that said so has left for the next one: JSON; empty: nothing.
    public var checkpoint: [UInt8]
    /// Only in lists; nil: it does not wait, or its owner is of an earlier version.
    public var waiting: WaitReason?
    /// What the attempts of this run have waited for.
    public var awaited: [Awaited] = []
    /// Of a workflow.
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

    /// The task that tells somebody of the end of this run; nil: it has not ended, or nobody is to be told.
    public var webhookTaskID: TaskID? {
        guard status.isFinal, spec.callbackURL != nil, let finishedAt else { return nil }
        return TaskID(after: id, run: run, endedAt: finishedAt)
    }
}

/// A task, or why there is none. Not thrown as `Untold`, since those who wait for a task weigh every case and look again.
public enum TaskLookup: Sendable, Hashable {
    case found(TaskSnapshot)
    /// It ended, and no ledger holds it any more: the registry does. The JSON document of the task, as it was written; to be
    /// passed on as it is (200).
    case archived([UInt8])
    /// Nobody has it, and everybody who could was asked: 404.
    case unknown
    /// It ended, and its result's time is up: 410.
    case expired
    /// Somebody who may have it cannot be asked now, and why: 503.
    case unavailable(String)
}

public struct TaskQuery: Sendable, Hashable {
    public var statuses: Set<TaskStatus>
    public var queue: String?
    public var taskType: String?
    /// Ended at least so long ago.
    public var age: Duration?
    /// The type of the last failure, or a part of its message.
    public var error: String?
    /// 1...`Limits.pageTasks`
    public var limit: Int
    /// Only tasks older than this one.
    public var before: TaskID?
    /// Workflows, and no tasks; else the other way round.
    public var listsWorkflows = false
    /// Only the tasks of this schedule.
    public var schedule: String?
    /// Only tasks with all of these in their metadata.
    public var labels: [TaskSpec.Label] = []
    /// Only tasks that were made then or later.
    public var since: Timestamp?
    /// How many tasks each owner looks at; nil: all.
    public var scanLimit: Int?
    /// Only tasks that have this somewhere: see `TextSearch`.
    public var text: String?
    /// Of workflows: only messages of topics, or none of these; nil: both.
    public var listsMessages: Bool?
    /// `text` is looked for in payloads, too.
    public var searchesPayloads = false
    /// Only these; none: any.
    public var ids: [TaskID] = []
    public var waiting: WaitReason?
    /// Only the tasks of this workflow.
    public var workflow: TaskID?
    /// Only tasks whose last error is of this group.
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
    /// For the next page; nil if this is the last.
    public var next: TaskID?
    /// Up to here all tasks were looked at: the budget ended before the page was full. Nil: it did not.
    public var searchedUntil: TaskID?
    /// Nodes that did not answer, or whose tasks were changing owners: some may be missing from the page.
    public var missing: [NodeName]

    public init(tasks: [TaskSnapshot], next: TaskID?, searchedUntil: TaskID? = nil, missing: [NodeName]) {
        self.tasks = tasks
        self.next = next
        self.searchedUntil = searchedUntil
        self.missing = missing
    }
}

public enum CancelOutcome: Sendable, Hashable {
    /// It will not run.
    case cancelled(TaskSnapshot)
    /// It runs; its executor was asked to stop.
    case requested(TaskSnapshot)
    /// It had ended before: 409.
    case finished(TaskSnapshot)
}

extension ClusterService {
    public func task(_ id: TaskID, wait: Duration?) async -> TaskLookup { await task(id, wait: wait) { _ in true } }
}
