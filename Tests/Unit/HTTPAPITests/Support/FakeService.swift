import ApusHistory
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Logging
import Synchronization
import Testing

/// A fake cluster that records requests and returns the responses that a test has configured.
final class FakeService: ClusterService, SubmissionService, TaskService, DeadLetterService, WorkflowService,
    ScheduleService, WorkerService, TaskTypeService, SettingsService, SecurityService, BackupService, MonitoringService,
    HistoryService, HealthService, AdminService
{
    struct State {
        var submitted: [TaskSpec] = []
        var tasks: [TaskID: TaskSnapshot] = [:]
        var lookups: [TaskID: TaskLookup] = [:]
        var cancelOutcomes: [TaskID: Result<CancelOutcome, TaskLookupError>] = [:]
        var changeOutcomes: [TaskID: Result<TaskChangeOutcome, TaskLookupError>] = [:]
        var requestedChanges: [TaskChange] = []
        var deadLetterChanges: [DeadLetterChange] = []
        /// The dry-run flag of each bulk cancel request.
        var cancelAllDryRunFlags: [Bool] = []
        var cancelAllOutcome = CancelledDocument(
            isDryRun: false, cancelled: 4, stopping: 1, nextCursor: nil, missing: [])
        var drafts: [WorkflowDraft] = []
        var workflow: Result<WorkflowSnapshot, TaskLookupError> = .failure(.unknown)
        var workflowProgress: [TaskID: WorkflowProgress] = [:]
        var workflowSubmission: WorkflowSubmissionOutcome?
        var workflowExtension: WorkflowExtensionOutcome?
        var backupFailure: BackupFailure?
        var nodeAdminOutcome = NodeAdminOutcome.accepted
        var drainedNodes: [NodeName: Bool] = [:]
        var logLevelChanges: [String] = []
        var diagnosis: Result<TaskDiagnosis, TaskLookupError> = .failure(.unknown)
        var historicalLookups: [Timestamp: Result<HistoricalLookup, TaskLookupError>] = [:]
        /// If set, every submission is rejected for this reason.
        var rejection: SubmissionRejection?
        var durability = AcceptedTask.Durability.replicated
        var archiveQueries: [ArchiveQuery] = []
        var trackedRetries: [[TaskID]] = []
        var queries: [TaskQuery] = []
        var page = TaskPage(tasks: [], next: nil, missing: [])
        var report = Samples.cluster
        var queues = Samples.queues
        var keys = ClusterKeyReport(
            isRequired: false, members: [.init(name: Samples.cluster.respondingNode, keys: ["a1b2c3d4"])])
        var liveStats = Samples.liveStats
        var historyReport = HistoryReport()
        var archiveReport = ArchiveReport()
        var recentSamples = ClusterSamples(nodes: [:], missing: [])
        var isLive = true
        var notReadyReason: String?
        var rollingRestartBlocker: String?
        var recovery: RecoveryPreview? = Samples.recovery
        var recoveryOutcome = RecoveryOutcome.forced(viewNumber: 1_500_000, Samples.recovery)
        var abandonsLedgers: Bool?
        var settings: ClusterSettings? = ClusterSettings()
        /// If set, this outcome is returned and no schedule is changed.
        var scheduleOutcome: ScheduleOutcome?
        var schedules: [String: ScheduleReport] = [:]
        var settingsOutcome: SettingsOutcome?
        var hasLatestSettings = true
        var unauthenticatedHosts: Set<String> = []
        var appOutcome: AppOutcome?
        var signsCallbacks = true
        var workers = Samples.workers
        var declaredTypes: [String] = []
        var acceptsDeclaredTypes = true
        var leaseRequests: [LeaseRequest] = []
        var leaseResponse = LeaseResponse.tasks([], stopped: [])
        var reportedOutcomes: [LeaseOutcome] = []
        var leaseVerdict = LeaseVerdict.settled(isRecorded: true, status: .completed, next: nil)
        var extensions: [Duration] = []
        var stopped: [StoppedLease]? = []
        var attemptUpdates: [AttemptUpdate] = []
        var attemptUpdateResponse: AttemptUpdate.Response? = .recorded
        var drains: [Bool] = []
        var waiters: [TaskID: [Int: CheckedContinuation<Void, Never>]] = [:]
        var waitCount = 0
        /// The numbers of the waits that have timed out, which can happen before a wait is in `waiters`.
        var expiredWaits: Set<Int> = []
        /// Whether a long poll also ends at its timeout. If false, it waits for the task to finish.
        var waitsTimeOut = false
        var generator = TaskIDGenerator(seed: 7)
    }

    var submission: any SubmissionService { self }
    var tasks: any TaskService { self }
    var deadLetters: any DeadLetterService { self }
    var workflows: any WorkflowService { self }
    var schedules: any ScheduleService { self }
    var workers: any WorkerService { self }
    var taskTypes: any TaskTypeService { self }
    var settings: any SettingsService { self }
    var security: any SecurityService { self }
    var backups: any BackupService { self }
    var monitoring: any MonitoringService { self }
    var history: any HistoryService { self }
    var health: any HealthService { self }
    var admin: any AdminService { self }

    let nodeName = Samples.node(1)
    let names = ["a", "echo", "email", "t"]
    func workflow(acceptedWith idempotency: TaskSpec.Idempotency?) async -> TaskID? { nil }
    func keyAdvice(after specs: [TaskSpec]) async -> KeyAdvice? { nil }

    var signsCallbacks: Bool { update { $0.signsCallbacks } }
    private let state = Mutex(State())

    func update<Value: Sendable>(_ change: @Sendable (inout State) -> Value) -> Value { state.withLock { change(&$0) } }

    var submitted: [TaskSpec] { update { $0.submitted } }

    func messageCounts(ofQueue queue: String) async -> MessageCounts? { MessageCounts() }
    func liveStats() async -> ClusterLiveStats { update { $0.liveStats } }
    func metricsHistory(matching query: HistoryQuery) async -> HistoryReport { update { $0.historyReport } }
    func archivedTasks(matching query: ArchiveQuery) async -> ArchiveReport {
        update { state in
            state.archiveQueries.append(query)
            return state.archiveReport
        }
    }
    func recentSamples(lastSeconds: Int) async -> ClusterSamples { update { $0.recentSamples } }
    func memberHTTPAddresses() async -> [Address] { update { $0.liveStats.members.map(\.http) } }

    func leaseTasks(_ request: LeaseRequest) async -> LeaseResponse {
        update { state in
            state.leaseRequests.append(request)
            return state.leaseResponse
        }
    }

    func reportOutcomes(
        _ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], andLease request: LeaseRequest
    ) async -> (verdicts: [LeaseVerdict], tasks: [LeasedTask]) { (await reportOutcomes(outcomes), []) }

    func reportOutcomes(_ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)]) async -> [LeaseVerdict] {
        let outcomes = outcomes.map(\.outcome)
        return update { state in
            state.reportedOutcomes += outcomes
            return outcomes.map { _ in state.leaseVerdict }
        }
    }

    func taskTypeReports() async -> [TaskTypeReport] {
        [
            TaskTypeReport(name: "echo", nodes: [nodeName], lastServedAt: nil),
            TaskTypeReport(name: "resize", nodes: [], lastServedAt: Samples.time),
        ]
    }

    func declareTaskTypes(_ types: [String]) async -> Bool {
        update { state in
            state.declaredTypes += types
            return state.acceptsDeclaredTypes
        }
    }

    func replaceBuiltinHandlers(ofTypes types: [String]) async -> Bool { true }

    func deleteTaskType(_ name: String) async -> Bool { name == "resize" }

    func returnUndeliveredLeases(_ leases: [WorkerLease], of request: LeaseRequest) async {
        _ = await reportOutcomes(leases.map { ($0, .unstarted) })
    }

    func recordDisconnect(after request: LeaseRequest, holding leases: [WorkerLease]) {}

    func createFile(_ spec: TaskSpec, for lease: WorkerLease) async -> TaskFileDecision? { nil }

    func extendLeases(_ leases: [WorkerLease], by leaseDuration: Duration) async -> [StoppedLease]? {
        update { state in
            state.extensions.append(leaseDuration)
            return state.stopped
        }
    }

    func reportProgress(_ attemptUpdate: AttemptUpdate, for lease: WorkerLease) async -> AttemptUpdate.Response? {
        update { state in
            state.attemptUpdates.append(attemptUpdate)
            return state.attemptUpdateResponse
        }
    }

    /// Completes a task and wakes its long polls.
    func finish(_ id: TaskID, result: String) {
        let waiters = update { state in
            state.tasks[id]?.status = .completed
            state.tasks[id]?.result = Array(result.utf8)
            state.tasks[id]?.finishedAt = Samples.time
            return state.waiters.removeValue(forKey: id)
        }
        for waiter in waiters?.values ?? [:].values { waiter.resume() }
    }

    func submit(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        update { state in
            specs.map { spec in
                if let rejection = state.rejection { return .rejected(rejection) }
                if spec.type == "unknown" { return .rejected(.unknownTaskType(nearest: "echo")) }
                let id = state.generator.nextID(for: LedgerID(1), microsecondsSinceEpoch: 1_800_000_000_000_000)
                state.submitted.append(spec)
                state.tasks[id] = TaskSnapshot(
                    id: id, spec: spec, status: .pending, owner: Samples.node(1), createdAt: Samples.time)
                return .accepted(
                    AcceptedTask(
                        id: id, status: .pending, owner: Samples.node(1), durability: state.durability,
                        holders: [Samples.node(1), Samples.node(2)], createdAt: Samples.time))
            }
        }
    }

    func resubmit(_ specs: [TaskSpec]) async -> [SubmissionOutcome] { await submit(specs) }

    func submit(_ workflow: WorkflowDraft) async -> WorkflowSubmissionOutcome {
        update { state in
            state.drafts.append(workflow)
            if let submission = state.workflowSubmission { return submission }
            return .accepted(
                (0...workflow.steps.count).map { _ in
                    AcceptedTask(
                        id: state.generator.nextID(for: LedgerID(1), microsecondsSinceEpoch: 1_800_000_000_000_000),
                        status: .blocked, owner: Samples.node(1), durability: .replicated,
                        holders: [Samples.node(1), Samples.node(2)], createdAt: Samples.time)
                })
        }
    }

    func extendWorkflow(_ id: TaskID, with more: WorkflowDraft) async throws(TaskLookupError)
        -> WorkflowExtensionOutcome
    {
        update { state in
            state.drafts.append(more)
            return state.workflowExtension
                ?? .accepted(
                    more.steps.map { _ in
                        state.generator.nextID(for: LedgerID(1), microsecondsSinceEpoch: 1_800_000_000_000_000)
                    })
        }
    }

    func workflow(_ id: TaskID) async throws(TaskLookupError) -> WorkflowSnapshot { try update { $0.workflow }.get() }
    func exportBackup(after cursor: String?, onlySettings: Bool) async throws(BackupFailure) -> BackupPage {
        if let failure = update({ $0.backupFailure }) { throw failure }
        return BackupPage(lines: Array("{\"kind\":\"end\"}\n".utf8), next: nil)
    }

    func restoreBackup(_ lines: [UInt8], _ options: RestoreOptions) async throws(BackupFailure) -> ImportSummaryDocument
    {
        if let failure = update({ $0.backupFailure }) { throw failure }
        return ImportSummaryDocument.empty
    }

    func workflowProgress(of workflows: [TaskSnapshot]) async -> [TaskID: WorkflowProgress] {
        update { $0.workflowProgress }
    }

    func task(_ id: TaskID, wait: Duration?, hasCapacityForBytes: @Sendable (Int) async -> Bool) async -> TaskLookup {
        if let detached = update({ $0.tasks[id]?.detached }), await !hasCapacityForBytes(Int(detached.byteCount)) {
            return .unavailable("no room")
        }
        if let wait, update({ $0.tasks[id].map { !$0.status.isFinal } ?? false }) {
            await waitUntilFinished(of: id, wait)
        }
        return update { state in
            if let lookup = state.lookups[id] { return lookup }
            return state.tasks[id].map { .found($0) } ?? .unknown
        }
    }

    /// Waits until the task finishes or the caller is cancelled. The timeout applies only if `waitsTimeOut` is set.
    private func waitUntilFinished(of id: TaskID, _ wait: Duration) async {
        let number = update { state in
            state.waitCount += 1
            return state.waitCount
        }
        let timer = Task {
            guard update({ $0.waitsTimeOut }) else { return }
            try await Task.sleep(for: wait)
            update { state in _ = state.expiredWaits.insert(number) }
            update { $0.waiters[id]?.removeValue(forKey: number) }?.resume()
        }
        defer { timer.cancel() }
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let isFinished = update { state in
                    if state.tasks[id]?.status.isFinal == true || Task.isCancelled { return true }
                    if state.expiredWaits.contains(number) { return true }
                    state.waiters[id, default: [:]][number] = continuation
                    return false
                }
                if isFinished { continuation.resume() }
            }
        } onCancel: {
            let waiter = update { $0.waiters[id]?.removeValue(forKey: number) }
            waiter?.resume()
        }
    }

    func tasks(matching query: TaskQuery) async -> TaskPage {
        update { state in
            state.queries.append(query)
            return state.page
        }
    }

    func cancel(_ id: TaskID) async throws(TaskLookupError) -> CancelOutcome {
        try update { $0.cancelOutcomes[id] ?? .failure(.unknown) }.get()
    }
    func cancelAll(_ query: TaskQuery, isDryRun: Bool) async -> CancelledDocument {
        update { state in
            state.queries.append(query)
            state.cancelAllDryRunFlags.append(isDryRun)
            state.cancelAllOutcome.isDryRun = isDryRun
            return state.cancelAllOutcome
        }
    }

    func applyChange(_ change: TaskChange, to id: TaskID) async throws(TaskLookupError) -> TaskChangeOutcome {
        update { $0.requestedChanges.append(change) }
        return try update { $0.changeOutcomes[id] ?? .failure(.unknown) }.get()
    }

    /// This method and the next three are stubs. `Tests/Libraries/Python` tests them against real nodes.
    func completeExternally(_ id: TaskID, with completion: ExternalCompletionRequest) async throws(TaskLookupError)
        -> ExternalCompletionOutcome
    {
        .finished(.completed, isRecorded: true)
    }

    func idsOfGroupedSteps(named refs: [String], inWorkflow workflow: TaskID) async throws(TaskLookupError) -> [String:
        TaskID]
    { [:] }

    func parents(of task: TaskID, after cursor: TaskID?) async throws(TaskLookupError) -> ParentPage {
        ParentPage(parents: [PagedParent(id: task, ref: "a", outcome: ParentOutcome(end: .completed))], next: cursor)
    }

    func changeDeadLetters(_ change: DeadLetterChange) async -> DeadLetterChangeDocument {
        update { state in
            state.deadLetterChanges.append(change)
            return DeadLetterChangeDocument(isPurge: change.isPurge, count: 3, left: 1)
        }
    }

    func trackRetry(of ids: [TaskID]) async -> RetryID? {
        update { $0.trackedRetries.append(ids) }
        return RetryID(number: 0x5f3a, count: UInt32(ids.count))
    }

    func deadLetterGroups(matching query: TaskQuery) async -> ClusterResult<DeadLetterGroups> {
        update { $0.queries.append(query) }
        return Samples.deadLetterGroups
    }

    func errorGroups(matching query: TaskQuery) async -> ClusterResult<ErrorGroups> {
        update { $0.queries.append(query) }
        return ClusterResult(ErrorGroups(), missing: [])
    }

    func outcome(of retry: RetryID) async -> ClusterResult<TaskCounts> { ClusterResult(TaskCounts(), missing: []) }
    func alerts() async -> ClusterResult<[ClusterAlert]> {
        ClusterResult([ClusterAlert(.cluster, .cluster, "a")], missing: [])
    }

    func task(_ id: TaskID, at time: Timestamp) async throws(TaskLookupError) -> HistoricalLookup {
        try update { $0.historicalLookups[time] ?? .failure(.unknown) }.get()
    }
    func diagnosis(of id: TaskID) async throws(TaskLookupError) -> TaskDiagnosis { try update { $0.diagnosis }.get() }
    var lastSeen: ClusterSettings? { update { $0.settings } }
    func currentSettings() async -> ClusterSettings? { lastSeen }
    func confirmSettingsAreInEffect() async -> Bool { lastSeen != nil }
    func changeSettings(_ operation: SettingsOperation) async -> SettingsOutcome {
        update { state in
            if let outcome = state.settingsOutcome { return outcome }
            if case .deleteSchedule(let name) = operation, state.schedules.removeValue(forKey: name) != nil {
                return .applied(state.settings ?? ClusterSettings())
            }
            do throws(SettingsRejection) {
                let settings = try (state.settings ?? ClusterSettings()).applying(operation, forViewNumber: 7)
                state.settings = settings
                return .applied(settings)
            } catch {
                return .rejected(error)
            }
        }
    }
    var tokenRules: TokenRules? { update { $0.settings.map { TokenRules($0) } } }
    var hasLatestSettings: Bool { update { $0.hasLatestSettings } }
    func recordUnauthenticatedRequest(from host: String) { update { _ = $0.unauthenticatedHosts.insert(host) } }
    func unauthenticatedClients() async -> ClusterResult<[String]> {
        update { ClusterResult($0.unauthenticatedHosts.sorted(), missing: []) }
    }
    func setSchedule(_ draft: ScheduleDraft) async -> ScheduleOutcome {
        update { state in
            if let outcome = state.scheduleOutcome { return outcome }
            let report = Samples.schedule(draft)
            return state.schedules.updateValue(report, forKey: draft.name) == nil ? .created(report) : .changed(report)
        }
    }
    func declareApp(_ app: AppDraft, isDryRun: Bool) async -> AppOutcome {
        let schedules = app.schedules.map {
            ScheduleSettings(name: $0.name, timing: $0.timing, task: [1], since: Samples.time)
        }
        return applyAppOperation(
            .app(AppDeclaration(name: app.name, types: app.types, queues: app.queues, schedules: schedules)), app.name,
            isDryRun: isDryRun)
    }
    func deleteApp(_ name: String, isDryRun: Bool) async -> AppOutcome {
        applyAppOperation(.deleteApp(name), name, isDryRun: isDryRun)
    }
    private func applyAppOperation(_ operation: SettingsOperation, _ app: String, isDryRun: Bool) -> AppOutcome {
        update { state in
            if let outcome = state.appOutcome { return outcome }
            let before = state.settings ?? ClusterSettings()
            do throws(SettingsRejection) {
                let after = try before.applying(operation, forViewNumber: 7)
                if !isDryRun { state.settings = after }
                return .applied(AppReportDocument(app, from: before, to: after, isDryRun: isDryRun))
            } catch {
                return .rejected(error)
            }
        }
    }
    func schedules(named name: String?) async -> [ScheduleReport] {
        update { state in
            state.schedules.values.filter { name == nil || $0.draft.name == name }.sorted {
                $0.draft.name < $1.draft.name
            }
        }
    }
    func workerList() async -> WorkerList {
        WorkerList(nodes: update { $0.workers }, workers: Samples.externalWorkers, owners: Samples.workerList.owners)
    }
    func queueSummaries() async -> [QueueSummary] { update { $0.queues } }
    func clusterReport() async -> ClusterReport { update { $0.report } }
    func nodeHealth() async -> HealthDocument { Samples.health }
    func metrics() async -> [Metric] { Samples.metrics }
    func clusterKeyReport() async -> ClusterKeyReport? { update { $0.keys } }

    func isLive() async -> Bool { update { $0.isLive } }
    func notReadyReason() async -> String? { update { $0.notReadyReason } }
    func replicaShortage() async -> String? { nil }
    func waitForStartup(untilUptime limit: Duration) async {}
    func recordReadinessProbe(isReady: Bool) {}
    func rollingRestartBlocker() async -> String? { update { $0.rollingRestartBlocker } }
    func recoveryReport() async -> RecoveryPreview? { update { $0.recovery } }
    func forceRecovery(abandoningLedgers: Bool) async -> RecoveryOutcome {
        update { state in
            state.abandonsLedgers = abandoningLedgers
            return state.recoveryOutcome
        }
    }
    func drain(thenLeave: Bool) async { update { $0.drains.append(thenLeave) } }
    func setLogLevel(_ level: Logger.Level, for time: Duration?, on node: NodeName) async -> NodeAdminOutcome {
        update { state in
            state.logLevelChanges.append("\(node) \(level)" + (time.map { " \($0)" } ?? ""))
            return state.nodeAdminOutcome
        }
    }
    func drainNode(_ node: NodeName, thenLeave: Bool) async -> NodeAdminOutcome {
        update { state in
            state.drainedNodes[node] = thenLeave
            return state.nodeAdminOutcome
        }
    }
}
