import ApusHistory
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Logging
import Synchronization
import Testing

/// A cluster that remembers what it is asked, and answers what a test tells it to.
final class FakeService: ClusterService {
    struct State {
        var submitted: [TaskSpec] = []
        var tasks: [TaskID: TaskSnapshot] = [:]
        var lookups: [TaskID: TaskLookup] = [:]
        var cancels: [TaskID: Result<CancelOutcome, TaskLookupError>] = [:]
        var wishes: [TaskID: Result<TaskChangeOutcome, TaskLookupError>] = [:]
        var wished: [TaskChange] = []
        var sweeps: [DeadLetterChange] = []
        /// Of each wish to cancel all that fit: whether they were only to be counted.
        var trials: [Bool] = []
        var recall = CancelAllOutcome(cancelled: 4, requested: 1, next: nil, missing: [])
        var drafts: [WorkflowDraft] = []
        var workflow: Result<WorkflowSnapshot, TaskLookupError> = .failure(.unknown)
        var standings: [TaskID: WorkflowProgress] = [:]
        var workflowSubmission: WorkflowSubmissionOutcome?
        var workflowExtension: WorkflowExtensionOutcome?
        var sweep = DeadLetterChangeOutcome(changed: 3, remaining: 1, missing: [])
        var backupFailure: BackupFailure?
        var order = NodeAdminOutcome.accepted
        var retired: [NodeName: Bool] = [:]
        var levels: [String] = []
        var story: Result<TaskDiagnosis, TaskLookupError> = .failure(.unknown)
        var earlier: [Timestamp: Result<HistoricalLookup, TaskLookupError>] = [:]
        /// Instead of accepting.
        var refusal: SubmissionRejection?
        var durability = AcceptedTask.Durability.replicated
        var archiveQueries: [ArchiveQuery] = []
        var trackedRetries: [[TaskID]] = []
        var queries: [TaskQuery] = []
        var page = TaskPage(tasks: [], next: nil, missing: [])
        var report = Samples.cluster
        var keys = ClusterKeyReport(
            isRequired: false, members: [.init(name: Samples.cluster.respondingNode, keys: ["a1b2c3d4"])])
        var pulse = Samples.pulse
        var past = HistoryReport()
        var ended = ArchiveReport()
        var history = ClusterSamples(nodes: [:], missing: [])
        var isLive = true
        var unreadiness: String?
        var arrival: String?
        var recovery: ApusService.RecoveryReport? = Samples.recovery
        var recoveryOutcome = RecoveryOutcome.forced(viewNumber: 1_500_000, Samples.recovery)
        var givesUp: Bool?
        var settings: ClusterSettings? = ClusterSettings()
        /// Instead of changing the settings.
        var scheduleOutcome: ScheduleOutcome?
        var schedules: [String: ScheduleReport] = [:]
        var settingsOutcome: SettingsOutcome?
        var knowsNewestSettings = true
        var hindrance: UpgradeBlocker?
        var tokenless: Set<String> = []
        var appOutcome: AppOutcome?
        var signsCallbacks = true
        var workers = Samples.workers
        var declared: [String] = []
        var takesTypes = true
        var leaseRequests: [LeaseRequest] = []
        var leaseAnswer = LeaseResponse.tasks([], stopped: [])
        var settled: [LeaseOutcome] = []
        var leaseVerdict = LeaseVerdict.settled(isRecorded: true, status: .completed, next: nil)
        var extensions: [Duration] = []
        var stopped: [StoppedLease]? = []
        var news: [AttemptUpdate] = []
        var newsAnswer: AttemptUpdate.Response? = .recorded
        var drains: [Bool] = []
        var waiters: [TaskID: [Int: CheckedContinuation<Void, Never>]] = [:]
        var waits = 0
        /// Whether a wait ends with its time, and not only with its task.
        var keepsTime = false
        var generator = TaskIDGenerator(seed: 7)
    }

    let nodeName = Samples.node(1)
    let taskTypes = ["a", "echo", "email", "t"]
    var signsCallbacks: Bool { update { $0.signsCallbacks } }
    private let state = Mutex(State())

    func update<Value: Sendable>(_ change: @Sendable (inout State) -> Value) -> Value { state.withLock { change(&$0) } }

    var submitted: [TaskSpec] { update { $0.submitted } }

    func liveStats() async -> ClusterLiveStats { update { $0.pulse } }
    func metricsHistory(matching query: HistoryQuery) async -> HistoryReport { update { $0.past } }
    func archivedTasks(matching query: ArchiveQuery) async -> ArchiveReport {
        update { state in
            state.archiveQueries.append(query)
            return state.ended
        }
    }
    func recentSamples(seconds: Int) async -> ClusterSamples { update { $0.history } }
    func clientAddresses() async -> [Address] { update { $0.pulse.members.map(\.http) } }

    func leaseTasks(_ request: LeaseRequest) async -> LeaseResponse {
        update { state in
            state.leaseRequests.append(request)
            return state.leaseAnswer
        }
    }

    func reportOutcomes(
        _ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], andLease request: LeaseRequest
    ) async -> (verdicts: [LeaseVerdict], tasks: [LeasedTask]) { (await reportOutcomes(outcomes), []) }

    func reportOutcomes(_ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)]) async -> [LeaseVerdict] {
        let outcomes = outcomes.map(\.outcome)
        return update { state in
            state.settled += outcomes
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
            state.declared += types
            return state.takesTypes
        }
    }

    func deleteTaskType(_ name: String) async -> Bool { name == "resize" }

    func extendLeases(_ leases: [WorkerLease], by silence: Duration) async -> [StoppedLease]? {
        update { state in
            state.extensions.append(silence)
            return state.stopped
        }
    }

    func reportProgress(_ news: AttemptUpdate, for lease: WorkerLease) async -> AttemptUpdate.Response? {
        update { state in
            state.news.append(news)
            return state.newsAnswer
        }
    }

    /// Ends a task, and the long polls for it.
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
                if let refusal = state.refusal { return .rejected(refusal) }
                if spec.type == "unknown" { return .rejected(.unknownTaskType(nearest: "echo")) }
                let id = state.generator.next(for: LedgerID(1), microseconds: 1_800_000_000_000_000)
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

    func submit(_ workflow: WorkflowDraft) async -> WorkflowSubmissionOutcome {
        update { state in
            state.drafts.append(workflow)
            if let submission = state.workflowSubmission { return submission }
            return .accepted(
                (0...workflow.steps.count).map { _ in
                    AcceptedTask(
                        id: state.generator.next(for: LedgerID(1), microseconds: 1_800_000_000_000_000),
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
                    more.steps.map { _ in state.generator.next(for: LedgerID(1), microseconds: 1_800_000_000_000_000) })
        }
    }

    func workflow(_ id: TaskID) async throws(TaskLookupError) -> WorkflowSnapshot { try update { $0.workflow }.get() }
    func exportBackup(after cursor: String?, onlySettings: Bool) async throws(BackupFailure) -> BackupPage {
        if let failure = update({ $0.backupFailure }) { throw failure }
        return BackupPage(lines: Array("{\"kind\":\"end\"}\n".utf8), next: nil)
    }

    func restoreBackup(_ lines: [UInt8], _ options: RestoreOptions) async throws(BackupFailure) -> RestoreReport {
        if let failure = update({ $0.backupFailure }) { throw failure }
        return RestoreReport()
    }

    func workflowProgress(of workflows: [TaskSnapshot]) async -> [TaskID: WorkflowProgress] { update { $0.standings } }

    func task(_ id: TaskID, wait: Duration?, hasCapacity: @Sendable (Int) async -> Bool) async -> TaskLookup {
        if let detached = update({ $0.tasks[id]?.detached }), await !hasCapacity(Int(detached.byteCount)) {
            return .unavailable("no room")
        }
        if let wait, update({ $0.tasks[id].map { !$0.status.isFinal } ?? false }) { await waitForEnd(of: id, wait) }
        return update { state in
            if let lookup = state.lookups[id] { return lookup }
            return state.tasks[id].map { .found($0) } ?? .unknown
        }
    }

    /// Mostly without a time limit: a test that gets past it was cancelled or saw the end.
    private func waitForEnd(of id: TaskID, _ wait: Duration) async {
        let number = update { state in
            state.waits += 1
            return state.waits
        }
        let timer = Task {
            guard update({ $0.keepsTime }) else { return }
            try await Task.sleep(for: wait)
            update { $0.waiters[id]?.removeValue(forKey: number) }?.resume()
        }
        defer { timer.cancel() }
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let isOver = update { state in
                    if state.tasks[id]?.status.isFinal == true || Task.isCancelled { return true }
                    state.waiters[id, default: [:]][number] = continuation
                    return false
                }
                if isOver { continuation.resume() }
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
        try update { $0.cancels[id] ?? .failure(.unknown) }.get()
    }
    func cancelAll(_ query: TaskQuery, isDryRun: Bool) async -> CancelAllOutcome {
        update { state in
            state.queries.append(query)
            state.trials.append(isDryRun)
            return state.recall
        }
    }

    func applyChange(_ wish: TaskChange, to id: TaskID) async throws(TaskLookupError) -> TaskChangeOutcome {
        update { $0.wished.append(wish) }
        return try update { $0.wishes[id] ?? .failure(.unknown) }.get()
    }

    /// `Tests/Python` has what real nodes make of these four.
    func completeExternally(_ id: TaskID, with answer: ExternalCompletionRequest) async throws(TaskLookupError)
        -> ExternalCompletionOutcome
    {
        .finished(.completed, isRecorded: true)
    }

    func raiseFeatureLevel() async -> SubmissionRejection? { nil }
    func groupedSteps(_ refs: [String], of workflow: TaskID) async throws(TaskLookupError) -> [String: TaskID] { [:] }

    func parents(of task: TaskID, after cursor: TaskID?) async throws(TaskLookupError) -> ParentPage {
        ParentPage(parents: [PagedParent(id: task, ref: "a", outcome: ParentOutcome(end: .completed))], next: cursor)
    }

    func changeDeadLetters(_ sweep: DeadLetterChange) async -> DeadLetterChangeOutcome {
        update { state in
            state.sweeps.append(sweep)
            return state.sweep
        }
    }

    func trackRetry(of ids: [TaskID]) async -> RetryID? {
        update { $0.trackedRetries.append(ids) }
        return RetryID(number: 0x5f3a, count: UInt32(ids.count))
    }

    func deadLetterGroups(matching query: TaskQuery) async -> DeadLetterOverview {
        update { $0.queries.append(query) }
        return Samples.letterGroups
    }

    func errorGroups(matching query: TaskQuery) async -> ErrorOverview {
        update { $0.queries.append(query) }
        return ErrorOverview(groups: ErrorGroups(), at: Samples.time, missing: [])
    }

    func outcome(of retry: RetryID) async -> RetryOutcome { RetryOutcome(id: retry, counts: TaskCounts(), missing: []) }
    func alerts() async -> AlertReport { AlertReport(alerts: [ClusterAlert(.cluster, .cluster, "a")], missing: []) }

    func task(_ id: TaskID, at time: Timestamp) async throws(TaskLookupError) -> HistoricalLookup {
        try update { $0.earlier[time] ?? .failure(.unknown) }.get()
    }
    func diagnosis(of id: TaskID) async throws(TaskLookupError) -> TaskDiagnosis { try update { $0.story }.get() }
    var settings: ClusterSettings? { update { $0.settings } }
    func currentSettings() async -> ClusterSettings? { settings }
    func changeSettings(_ operation: SettingsOperation) async -> SettingsOutcome {
        update { state in
            if let outcome = state.settingsOutcome { return outcome }
            if case .deleteSchedule(let name) = operation, state.schedules.removeValue(forKey: name) != nil {
                return .applied(state.settings ?? ClusterSettings())
            }
            do throws(SettingsRejection) {
                let settings = try (state.settings ?? ClusterSettings()).applying(operation, in: 7)
                state.settings = settings
                return .applied(settings)
            } catch {
                return .rejected(error)
            }
        }
    }
    var tokenRules: TokenRules? { update { $0.settings.map { TokenRules($0) } } }
    var hasLatestSettings: Bool { update { $0.knowsNewestSettings } }
    func upgradeBlockerForTokens() async -> UpgradeBlocker? { update { $0.hindrance } }
    func recordUnauthenticatedRequest(from host: String) { update { _ = $0.tokenless.insert(host) } }
    func unauthenticatedClients() async -> UnauthenticatedClientReport {
        update { UnauthenticatedClientReport(hosts: $0.tokenless.sorted(), missing: []) }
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
        return carryOut(
            .app(AppDeclaration(name: app.name, types: app.types, queues: app.queues, schedules: schedules)), app.name,
            isTrial: isDryRun)
    }
    func deleteApp(_ name: String, isDryRun: Bool) async -> AppOutcome {
        carryOut(.deleteApp(name), name, isTrial: isDryRun)
    }
    private func carryOut(_ operation: SettingsOperation, _ app: String, isTrial: Bool) -> AppOutcome {
        update { state in
            if let outcome = state.appOutcome { return outcome }
            let before = state.settings ?? ClusterSettings()
            do throws(SettingsRejection) {
                let after = try before.applying(operation, in: 7)
                if !isTrial { state.settings = after }
                return .applied(AppReport(app, from: before, to: after))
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
    func workerList() async -> WorkerList { WorkerList(nodes: update { $0.workers }, workers: Samples.ownWorkers) }
    func queueSummaries() async -> [QueueSummary] { Samples.queues }
    func clusterReport() async -> ClusterReport { update { $0.report } }
    func health() async -> NodeHealth { Samples.health }
    func metrics() async -> [Metric] { Samples.metrics }
    func clusterKeyReport() async -> ClusterKeyReport? { update { $0.keys } }

    func isLive() async -> Bool { update { $0.isLive } }
    func notReadyReason() async -> String? { update { $0.unreadiness } }
    func replicaShortage() async -> String? { nil }
    func rollingRestartBlocker() async -> String? { update { $0.arrival } }
    func recoveryReport() async -> ApusService.RecoveryReport? { update { $0.recovery } }
    func forceRecovery(abandoningLedgers: Bool) async -> RecoveryOutcome {
        update { state in
            state.givesUp = abandoningLedgers
            return state.recoveryOutcome
        }
    }
    func drain(leave: Bool) async { update { $0.drains.append(leave) } }
    func setLogLevel(_ level: Logger.Level, for time: Duration?, on node: NodeName) async -> NodeAdminOutcome {
        update { state in
            state.levels.append("\(node) \(level)" + (time.map { " \($0)" } ?? ""))
            return state.order
        }
    }
    func drainNode(_ node: NodeName, leave: Bool) async -> NodeAdminOutcome {
        update { state in
            state.retired[node] = leave
            return state.order
        }
    }
}
