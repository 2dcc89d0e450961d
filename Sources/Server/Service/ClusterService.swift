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

extension ClusterService {
    public func task(_ id: TaskID, wait: Duration?) async -> TaskLookup { await task(id, wait: wait) { _ in true } }
}
