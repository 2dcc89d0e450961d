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
        var cancels: [TaskID: Result<CancelOutcome, Untold>] = [:]
        var wishes: [TaskID: Result<TaskChangeOutcome, Untold>] = [:]
        var wished: [TaskChange] = []
        var sweeps: [DeadLetterChange] = []
        /// Of each wish to cancel all that fit: whether they were only to be counted.
        var trials: [Bool] = []
        var recall = CancelAllOutcome(cancelled: 4, requested: 1, next: nil, missing: [])
        var drafts: [WorkflowDraft] = []
        var workflow: Result<WorkflowSnapshot, Untold> = .failure(.unknown)
        var standings: [TaskID: WorkflowStanding] = [:]
        var workflowSubmission: WorkflowSubmission?
        var workflowExtension: WorkflowExtension?
        var sweep = DeadLetterChangeOutcome(done: 3, left: 1, missing: [])
        var backupFailure: BackupFailure?
        var order = OrderOutcome.done
        var retired: [NodeName: Bool] = [:]
        var levels: [String] = []
        var story: Result<TaskStory, Untold> = .failure(.unknown)
        var earlier: [Timestamp: Result<EarlierLookup, Untold>] = [:]
        /// Instead of accepting.
        var refusal: SubmissionRefusal?
        var durability = AcceptedTask.Durability.replicated
        var archiveQueries: [EndedQuery] = []
        var trackedRetries: [[TaskID]] = []
        var queries: [TaskQuery] = []
        var page = TaskPage(tasks: [], next: nil, missing: [])
        var report = Samples.cluster
        var keys = KeyReport(isRequired: false, members: [.init(name: Samples.cluster.answeredBy, keys: ["a1b2c3d4"])])
        var pulse = Samples.pulse
        var past = PastReport()
        var ended = EndedReport()
        var history = ClusterHistory(nodes: [:], missing: [])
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
        var hindrance: Hindrance?
        var tokenless: Set<String> = []
        var appOutcome: AppOutcome?
        var signsCallbacks = true
        var workers = Samples.workers
        var declared: [String] = []
        var takesTypes = true
        var leaseRequests: [LeaseRequest] = []
        var leaseAnswer = LeaseAnswer.tasks([], stopped: [])
        var settled: [LeaseOutcome] = []
        var leaseVerdict = LeaseVerdict.settled(isRecorded: true, status: .completed, next: nil)
        var extensions: [Duration] = []
        var stopped: [StoppedLease]? = []
        var news: [AttemptNews] = []
        var newsAnswer: AttemptNews.Answer? = .noted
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

    func pulse() async -> ClusterPulse { update { $0.pulse } }
    func past(_ query: PastQuery) async -> PastReport { update { $0.past } }
    func ended(_ query: EndedQuery) async -> EndedReport {
        update { state in
            state.archiveQueries.append(query)
            return state.ended
        }
    }
    func history(seconds: Int) async -> ClusterHistory { update { $0.history } }
    func clientAddresses() async -> [Address] { update { $0.pulse.members.map(\.http) } }

    func lease(_ request: LeaseRequest) async -> LeaseAnswer {
        update { state in
            state.leaseRequests.append(request)
            return state.leaseAnswer
        }
    }

    func settle(
        _ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], asking request: LeaseRequest
    ) async -> (verdicts: [LeaseVerdict], tasks: [LeasedTask]) { (await settle(outcomes), []) }

    func settle(_ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)]) async -> [LeaseVerdict] {
        let outcomes = outcomes.map(\.outcome)
        return update { state in
            state.settled += outcomes
            return outcomes.map { _ in state.leaseVerdict }
        }
    }

    func taskTypeReports() async -> [TaskTypeReport] {
        [
            TaskTypeReport(name: "echo", nodes: [nodeName], workersSince: nil),
            TaskTypeReport(name: "resize", nodes: [], workersSince: Samples.time),
        ]
    }

    func declare(_ types: [String]) async -> Bool {
        update { state in
            state.declared += types
            return state.takesTypes
        }
    }

    func forgetTaskType(_ name: String) async -> Bool { name == "resize" }

    func extend(_ leases: [WorkerLease], by silence: Duration) async -> [StoppedLease]? {
        update { state in
            state.extensions.append(silence)
            return state.stopped
        }
    }

    func note(_ news: AttemptNews, of lease: WorkerLease) async -> AttemptNews.Answer? {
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
                if let refusal = state.refusal { return .refused(refusal) }
                if spec.type == "unknown" { return .refused(.unknownTaskType(nearest: "echo")) }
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

    func submit(_ workflow: WorkflowDraft) async -> WorkflowSubmission {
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

    func extend(_ id: TaskID, with more: WorkflowDraft) async throws(Untold) -> WorkflowExtension {
        update { state in
            state.drafts.append(more)
            return state.workflowExtension
                ?? .accepted(
                    more.steps.map { _ in state.generator.next(for: LedgerID(1), microseconds: 1_800_000_000_000_000) })
        }
    }

    func workflow(_ id: TaskID) async throws(Untold) -> WorkflowSnapshot { try update { $0.workflow }.get() }
    func export(after cursor: String?, onlySettings: Bool) async throws(BackupFailure) -> BackupPage {
        if let failure = update({ $0.backupFailure }) { throw failure }
        return BackupPage(lines: Array("{\"kind\":\"end\"}\n".utf8), next: nil)
    }

    func restore(_ lines: [UInt8], _ options: RestoreOptions) async throws(BackupFailure) -> RestoreReport {
        if let failure = update({ $0.backupFailure }) { throw failure }
        return RestoreReport()
    }

    func standings(of workflows: [TaskSnapshot]) async -> [TaskID: WorkflowStanding] { update { $0.standings } }

    func task(_ id: TaskID, wait: Duration?, hasRoom: @Sendable (Int) async -> Bool) async -> TaskLookup {
        if let detached = update({ $0.tasks[id]?.detached }), await !hasRoom(Int(detached.byteCount)) {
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

    func tasks(_ query: TaskQuery) async -> TaskPage {
        update { state in
            state.queries.append(query)
            return state.page
        }
    }

    func cancel(_ id: TaskID) async throws(Untold) -> CancelOutcome {
        try update { $0.cancels[id] ?? .failure(.unknown) }.get()
    }
    func cancelAll(_ query: TaskQuery, isTrial: Bool) async -> CancelAllOutcome {
        update { state in
            state.queries.append(query)
            state.trials.append(isTrial)
            return state.recall
        }
    }

    func carryOut(_ wish: TaskChange, for id: TaskID) async throws(Untold) -> TaskChangeOutcome {
        update { $0.wished.append(wish) }
        return try update { $0.wishes[id] ?? .failure(.unknown) }.get()
    }

    /// `Tests/Python` has what real nodes make of these four.
    func answer(_ id: TaskID, with answer: ClientAnswer) async throws(Untold) -> AnswerOutcome {
        .ended(.completed, isRecorded: true)
    }

    func useNewWords() async -> SubmissionRefusal? { nil }
    func groupedSteps(_ refs: [String], of workflow: TaskID) async throws(Untold) -> [String: TaskID] { [:] }

    func parents(of task: TaskID, after cursor: TaskID?) async throws(Untold) -> ParentPage {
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

    func letterGroups(_ query: TaskQuery) async -> DeadLetterOverview {
        update { $0.queries.append(query) }
        return Samples.letterGroups
    }

    func errors(_ query: TaskQuery) async -> ErrorOverview {
        update { $0.queries.append(query) }
        return ErrorOverview(groups: ErrorGroups(), at: Samples.time, missing: [])
    }

    func outcome(of retry: RetryID) async -> RetryOutcome { RetryOutcome(id: retry, counts: TaskCounts(), missing: []) }
    func troubles() async -> TroubleReport { TroubleReport(troubles: [Trouble(.cluster, .cluster, "a")], missing: []) }

    func task(_ id: TaskID, at time: Timestamp) async throws(Untold) -> EarlierLookup {
        try update { $0.earlier[time] ?? .failure(.unknown) }.get()
    }
    func story(of id: TaskID) async throws(Untold) -> TaskStory { try update { $0.story }.get() }
    var settings: ClusterSettings? { update { $0.settings } }
    func currentSettings() async -> ClusterSettings? { settings }
    func change(_ operation: SettingsOperation) async -> SettingsOutcome {
        update { state in
            if let outcome = state.settingsOutcome { return outcome }
            if case .deleteSchedule(let name) = operation, state.schedules.removeValue(forKey: name) != nil {
                return .done(state.settings ?? ClusterSettings())
            }
            do throws(SettingsRefusal) {
                let settings = try (state.settings ?? ClusterSettings()).applying(operation, in: 7)
                state.settings = settings
                return .done(settings)
            } catch {
                return .refused(error)
            }
        }
    }
    var tokenRules: TokenRules? { update { $0.settings.map { TokenRules($0) } } }
    var knowsNewestSettings: Bool { update { $0.knowsNewestSettings } }
    func hindranceToTokens() async -> Hindrance? { update { $0.hindrance } }
    func noteTokenless(_ host: String) { update { _ = $0.tokenless.insert(host) } }
    func tokenless() async -> TokenlessReport { update { TokenlessReport(hosts: $0.tokenless.sorted(), missing: []) } }
    func setSchedule(_ draft: ScheduleDraft) async -> ScheduleOutcome {
        update { state in
            if let outcome = state.scheduleOutcome { return outcome }
            let report = Samples.schedule(draft)
            return state.schedules.updateValue(report, forKey: draft.name) == nil ? .made(report) : .changed(report)
        }
    }
    func declare(_ app: AppDraft, isTrial: Bool) async -> AppOutcome {
        let schedules = app.schedules.map {
            ScheduleSettings(name: $0.name, timing: $0.timing, task: [1], since: Samples.time)
        }
        return carryOut(
            .app(AppDeclaration(name: app.name, types: app.types, queues: app.queues, schedules: schedules)), app.name,
            isTrial: isTrial)
    }
    func deleteApp(_ name: String, isTrial: Bool) async -> AppOutcome {
        carryOut(.deleteApp(name), name, isTrial: isTrial)
    }
    private func carryOut(_ operation: SettingsOperation, _ app: String, isTrial: Bool) -> AppOutcome {
        update { state in
            if let outcome = state.appOutcome { return outcome }
            let before = state.settings ?? ClusterSettings()
            do throws(SettingsRefusal) {
                let after = try before.applying(operation, in: 7)
                if !isTrial { state.settings = after }
                return .done(AppReport(app, from: before, to: after))
            } catch {
                return .refused(error)
            }
        }
    }
    func schedules(_ name: String?) async -> [ScheduleReport] {
        update { state in
            state.schedules.values.filter { name == nil || $0.draft.name == name }.sorted {
                $0.draft.name < $1.draft.name
            }
        }
    }
    func workforce() async -> Workforce { Workforce(nodes: update { $0.workers }, workers: Samples.ownWorkers) }
    func queues() async -> [QueueSummary] { Samples.queues }
    func cluster() async -> ClusterReport { update { $0.report } }
    func health() async -> NodeHealth { Samples.health }
    func metrics() async -> [Metric] { Samples.metrics }
    func keyReport() async -> KeyReport? { update { $0.keys } }

    func isLive() async -> Bool { update { $0.isLive } }
    func unreadiness() async -> String? { update { $0.unreadiness } }
    func replicaShortage() async -> String? { nil }
    func arrival() async -> String? { update { $0.arrival } }
    func recovery() async -> ApusService.RecoveryReport? { update { $0.recovery } }
    func recover(givingUp: Bool) async -> RecoveryOutcome {
        update { state in
            state.givesUp = givingUp
            return state.recoveryOutcome
        }
    }
    func drain(leave: Bool) async { update { $0.drains.append(leave) } }
    func log(from level: Logger.Level, for time: Duration?, at node: NodeName) async -> OrderOutcome {
        update { state in
            state.levels.append("\(node) \(level)" + (time.map { " \($0)" } ?? ""))
            return state.order
        }
    }
    func retire(_ node: NodeName, leave: Bool) async -> OrderOutcome {
        update { state in
            state.retired[node] = leave
            return state.order
        }
    }
}
