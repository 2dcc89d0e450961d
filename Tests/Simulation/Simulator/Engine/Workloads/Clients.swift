import ApusPrimitives
import ApusService
import ApusTaskLedger

/// The simulated clients, which perform the operations of a plan and record the responses.
///
/// A client tries another node if its node is unreachable or responds with 503. After a missing response or a 504, the
/// client does not resend its tasks, because they may have been accepted.
///
/// `@unchecked`: used only on the simulation thread.
final class Clients: @unchecked Sendable {
    static let maxAttempts = 6
    /// The delay between two attempts of a request.
    static let retryDelay = Duration.milliseconds(300)
    /// How much longer than its requested wait time a long poll may take. Long polls overrun when several peers do not
    /// respond to the node.
    static let waitGracePeriod = Duration.seconds(40)
    /// The maximum duration of any call.
    static let callTimeout = Duration.seconds(100)

    let world: World
    let plan: SimulationPlan
    let submissions: Submissions
    let eventLog: EventLog
    let groundTruth: GroundTruth
    /// Passes each response to the checkers as it arrives.
    let report: (Response) -> Void
    private var random: SeededGenerator
    private var recheckRandom: SeededGenerator
    var counters = Counters()
    /// Each closure repeats a revert of a setting that the cluster has confirmed.
    var confirmedReverts: [() -> Void] = []
    /// The calls that have no response yet, by call number.
    private var pendingCalls: [Int: Call] = [:]
    private var lastCall = 0

    private struct Call {
        var what: String
        var node: Int
        var since: Instant
        /// The deadline for the response. The deadline is extended while the node is paused.
        var until: Instant
    }

    struct Counters {
        var submissions = 0
        var accepted = 0
        var rejected = 0
        var unconfirmed = 0
        var withoutResponse = 0
        var lookups = 0
        var unavailable = 0
        var taskChanges = 0
        var taskChangesDone = 0
        var workflows = 0
        var settings = 0
        var settingsDone = 0
        var schedules = 0
        var schedulesDone = 0
        var messages = 0
        var earlierStateQueries = 0
        /// The number of listings that reported no missing nodes.
        var completeLists = 0
        /// The number of backups that reached their last page.
        var backups = 0
        var subscriptions = 0
    }

    /// A node's response to a client, in the form that `ResponseChecker` checks.
    enum Response {
        case accepted([AcceptedTask], by: Int)
        case task(TaskID, TaskLookup, by: Int, requestedAt: Instant)
        /// The response to a request that repeated an idempotency key. `first` is the task that was originally accepted
        /// under that key. The other values are the task ID in this response and the index of the responding node.
        case repeated(first: TaskID, TaskID, by: Int)
        /// A response named the task of a different idempotency key.
        case wrongTaskForKey(TaskID, by: Int)
        /// A node rejected a number of tasks because it is at capacity. The values are that number, the size of the
        /// submission and the node index.
        case full(Int, ofBatch: Int, by: Int)
        /// The named node has no capacity for another idempotency key.
        case keysFull(NodeName)
        /// A conflicting request was accepted although its key is bound to another task.
        case overwritten(bound: TaskID, TaskID, by: Int)
        case cancel(TaskID, Result<CancelOutcome, TaskLookupError>, by: Int, requestedAt: Instant)
        case change(TaskChange, TaskID, Result<TaskChangeOutcome, TaskLookupError>, by: Int, requestedAt: Instant)
        case bulkChange(DeadLetterChange, DeadLetterChangeDocument, by: Int, requestedAt: Instant)
        /// The result of cancelling all tasks of the named customer.
        case bulkCancel(String, CancelledDocument, by: Int, requestedAt: Instant)
        /// A listing of all tasks of the named customer.
        case list(String, TaskPage, by: Int, requestedAt: Instant)
        /// The last page of a backup has arrived.
        case backup(ExportChecker)
        /// The revocation of the API token with this digest was confirmed.
        case revoked([UInt8])
        case diagnosis(TaskID, Result<TaskDiagnosis, TaskLookupError>, by: Int, requestedAt: Instant)
        case workflow(TaskID, Result<WorkflowSnapshot, TaskLookupError>, by: Int, requestedAt: Instant)
        /// Steps were added to a workflow.
        case added(Observations.Addition)
        /// The state of a task at the true time `at`.
        case earlierState(TaskID, at: Instant, Result<HistoricalLookup, TaskLookupError>, by: Int, requestedAt: Instant)
        /// The live statistics, and the per-second history that was requested just before them.
        case liveStats(ClusterLiveStats, history: ClusterSamples, requestedAt: Instant)
        case status(ClusterReport)
        /// The result of publishing a message to the named topic. `sent` is the time of the request.
        case message(String, PublishOutcome, by: Int, sent: Instant)

        var isNotFound: Bool {
            switch self {
            case .task(_, .unknown, _, _), .task(_, .expired, _, _), .cancel(_, .failure(.unknown), _, _): true
            default: false
            }
        }
    }

    init(
        _ plan: SimulationPlan, groundTruth: GroundTruth, submissions: Submissions, eventLog: EventLog,
        report: @escaping (Response) -> Void
    ) {
        self.plan = plan
        self.groundTruth = groundTruth
        world = groundTruth.world
        self.submissions = submissions
        self.eventLog = eventLog
        self.report = report
        random = SeededGenerator(seed: plan.seed, for: "clients")
        recheckRandom = SeededGenerator(seed: plan.seed, for: "second looks")
    }

    func scheduleOperations() {
        for operation in plan.operations where operation.kind != .scenario && operation.kind != .tenantBurst {
            world.schedule(after: .milliseconds(Int64(operation.at))) { [self] in perform(operation) }
        }
    }

    /// Returns a description of the first call that has missed its deadline, or nil. Must be called every few seconds,
    /// because this method also extends the deadlines of calls to paused nodes.
    func describeOverdueCall() -> String? {
        for (key, call) in pendingCalls where world.nodes[call.node].isPaused {
            pendingCalls[key]?.until = max(call.until, world.now + Self.waitGracePeriod)
        }
        let overdue = pendingCalls.keys.sorted().first { key in
            pendingCalls[key].map { world.now > $0.until || world.now - $0.since > Self.callTimeout } ?? false
        }
        return overdue.flatMap { pendingCalls[$0] }.map { call in
            "\(call.what) at node \(call.node), for \((world.now - call.since).milliseconds) ms"
        }
    }

    private func perform(_ operation: Operation) {
        switch operation.kind {
        case .submit, .submitAndWait: submit(operation, at: operation.node, attempt: 0)
        case .submitKeyed: submitWithIdempotencyKey(operation)
        case .lookup, .wait, .cancel:
            guard !submissions.ids.isEmpty else { return }
            var draw = SeededGenerator(seed: operation.salt)
            // Prefer the newest tasks, whose state is still changing.
            let count = submissions.ids.count
            let back =
                draw.drawBool(percent: 50)
                ? Int.random(in: 0..<min(count, 20), using: &draw) : Int.random(in: 0..<count, using: &draw)
            let id = submissions.ids[count - 1 - back]
            if operation.kind == .cancel {
                maybeCancelTask(id, at: operation.node)
            } else {
                let wait: Duration? = operation.kind == .wait ? .seconds(Int64.random(in: 1...20, using: &draw)) : nil
                // Send half of the long polls to the node that owns the task, because waiting requests are registered
                // on that node.
                let owner = wait != nil && draw.drawBool(percent: 50) ? groundTruth.ownerNodeIndex(of: id) : nil
                lookUpTask(id, wait: wait, at: owner ?? operation.node)
            }
        case .status: requestStatus(fromNode: operation.node)
        case .change, .retry, .purge, .bulkChange, .bulkCancel, .diagnosis: performTaskOperation(operation)
        case .list: listCustomerTasks(operation)
        case .export: startBackup(operation)
        case .earlierState: queryEarlierState(operation)
        case .workflow: submitWorkflow(operation)
        case .set, .pause, .limit: changeSettings(operation)
        case .schedule: changeSchedule(operation)
        case .subscribe: changeSubscription(operation)
        case .publish: publishMessage(operation)
        case .scenario, .tenantBurst: break
        }
    }

    // MARK: Calls

    func callService<Value: Sendable>(
        _ what: String, at node: Int, wait: Duration? = nil,
        _ body: @escaping @Sendable (any ClusterService) async -> Value,
        _ completion: @escaping @Sendable (Value?) -> Void
    ) {
        lastCall += 1
        let number = lastCall
        let until = world.now + (wait.map { $0 + Self.waitGracePeriod } ?? Self.callTimeout)
        pendingCalls[number] = Call(what: what, node: node, since: world.now, until: until)
        world.nodes[node].callService(body) { [self] value in
            pendingCalls[number] = nil
            completion(value)
        }
    }

    /// Returns whether the node accepts client connections.
    func isReachable(_ node: Int) -> Bool {
        world.nodes[node].state == .up || world.nodes[node].state == .leaving
    }

    private func submit(_ operation: Operation, at node: Int, attempt: Int) {
        guard attempt < Self.maxAttempts else { return }
        guard isReachable(node) else { return retrySubmission(operation, failedOnNode: node, attempt: attempt) }
        var draw = SeededGenerator(seed: operation.salt &+ UInt64(attempt))
        let tasks = plan.tasks(of: operation, attempt: attempt).map { task in
            var task = task
            if task.style == .dependent { task.addRandomDependencies(on: submissions.accepted, using: &draw) }
            return task
        }
        let serials = tasks.map { PlannedTask.serialNumber(of: $0.spec) ?? "" }
        for (serial, task) in zip(serials, tasks) {
            submissions.recordSentTask(serialNumber: serial, task: task, at: world.now)
        }
        counters.submissions += tasks.count
        let specs = tasks.map(\.spec)
        let requestedAt = world.now
        callService("a submission", at: node) {
            await $0.submission.submit(specs)
        } _: { [self] outcomes in
            guard let outcomes else {
                counters.withoutResponse += tasks.count
                return
            }
            handleSubmissionOutcomes(
                outcomes, serialNumbers: serials, operation: operation, node: node, attempt: attempt)
            // Count the tasks that this node rejected because it is full. Do not count tasks with an ordering or
            // idempotency key, because only the node that is responsible for the key can accept them, and that other
            // node may be the full one.
            let full = zip(tasks, outcomes).count { task, outcome in
                guard case .rejected(.full) = outcome else { return false }
                return task.spec.homeShard == nil
            }
            if full > 0 { report(.full(full, ofBatch: tasks.count, by: node)) }
            for (task, outcome) in zip(tasks, outcomes) {
                guard case .rejected(.unknownParents(let positions)) = outcome else { continue }
                for position in positions {
                    report(
                        .task(task.spec.dependencies.parents[position], .unknown, by: node, requestedAt: requestedAt))
                }
            }
        }
    }

    private func handleSubmissionOutcomes(
        _ outcomes: [SubmissionOutcome], serialNumbers serials: [String], operation: Operation, node: Int, attempt: Int
    ) {
        var accepted: [AcceptedTask] = []
        var rejected = 0
        for (serial, outcome) in zip(serials, outcomes) {
            switch outcome {
            case .accepted(let task):
                accepted.append(task)
                submissions.recordResponse(serialNumber: serial, disposition: .accepted(task.id), at: world.now)
            case .rejected(.unconfirmed(let id)):
                counters.unconfirmed += 1
                submissions.recordResponse(serialNumber: serial, disposition: .unconfirmed(id), at: world.now)
            case .rejected(.keyPending):
                counters.unconfirmed += 1
                submissions.recordResponse(serialNumber: serial, disposition: .unknown, at: world.now)
            case .rejected:
                rejected += 1
                submissions.recordResponse(serialNumber: serial, disposition: .rejected, at: world.now)
            }
        }
        counters.accepted += accepted.count
        counters.rejected += rejected
        let count = accepted.count
        let first = accepted.first?.id
        eventLog.record(
            world.now,
            "node \(node) accepts \(count) of \(serials.count) tasks (\(serials.first ?? ""))"
                + (first.map { ", first \($0)" } ?? "") + (rejected > 0 ? ", rejects \(rejected)" : ""))
        if !accepted.isEmpty { report(.accepted(accepted, by: node)) }
        if rejected == serials.count { retrySubmission(operation, failedOnNode: node, attempt: attempt) }
        if operation.kind == .submitAndWait, let task = accepted.first {
            lookUpTask(task.id, wait: .seconds(20), at: node)
        }
    }

    private func retrySubmission(_ operation: Operation, failedOnNode node: Int, attempt: Int) {
        let next = (node + 1) % world.nodes.count
        world.schedule(after: Self.retryDelay) { [self] in submit(operation, at: next, attempt: attempt + 1) }
    }

    private func lookUpTask(_ id: TaskID, wait: Duration?, at node: Int, isRecheck: Bool = false) {
        guard isReachable(node) else { return }
        counters.lookups += 1
        let requestedAt = world.now
        callService("a lookup of \(id)", at: node, wait: wait) {
            await $0.tasks.task(id, wait: wait)
        } _: { [self] response in
            guard let response else { return }
            if case .unavailable = response { counters.unavailable += 1 }
            report(.task(id, response, by: node, requestedAt: requestedAt))
            if !isRecheck, response.reportsFinishedTask { repeatLookup(of: id, onNodesOtherThan: node) }
        }
    }

    /// Sometimes looks up a finished task on all other nodes. Every node must report the outcome, even a primary that
    /// does not yet know it was deposed.
    private func repeatLookup(of id: TaskID, onNodesOtherThan node: Int) {
        guard recheckRandom.drawBool(percent: 30) else { return }
        for other in world.nodes.indices where other != node {
            world.schedule(after: .milliseconds(Int64(recheckRandom.drawLogUniform(in: 1...500) - 1))) { [self] in
                lookUpTask(id, wait: nil, at: other, isRecheck: true)
            }
        }
    }

    /// Cancels the task with a probability of 25%. Cancellations are kept rare, because a cancelled task does not test
    /// the completion path.
    private func maybeCancelTask(_ id: TaskID, at node: Int) {
        guard isReachable(node), random.drawBool(percent: 25) else { return }
        submissions.recordCancelRequest(id)
        let requestedAt = world.now
        callService("a cancellation of \(id)", at: node) {
            await $0.captureResult { try await $0.tasks.cancel(id) }
        } _: { [self] response in
            guard let response else { return }
            report(.cancel(id, response, by: node, requestedAt: requestedAt))
            if case .success(.cancelled) = response { repeatLookup(of: id, onNodesOtherThan: node) }
        }
    }

    private func requestStatus(fromNode node: Int) {
        guard isReachable(node) else { return }
        callService("a status request", at: node) {
            await $0.monitoring.clusterReport()
        } _: { [self] cluster in
            if let cluster { report(.status(cluster)) }
            requestLiveStats(fromNode: node)
        }
    }

    private func requestLiveStats(fromNode node: Int) {
        guard isReachable(node) else { return }
        let startCounts = world.nodes.map(\.startCount)
        callService("a metrics history request", at: node) {
            await $0.monitoring.recentSamples(lastSeconds: Limits.statsSamples)
        } _: { [self] history in
            guard let history, isReachable(node) else { return }
            let requestedAt = world.now
            callService("a live stats request", at: node) {
                await $0.monitoring.liveStats()
            } _: { [self] liveStats in
                var history = history
                // A node that has restarted between the two requests counts from zero again.
                for (other, count) in zip(world.nodes, startCounts) where other.startCount != count {
                    history.nodes[other.name] = nil
                }
                if let liveStats { report(.liveStats(liveStats, history: history, requestedAt: requestedAt)) }
                guard isReachable(node) else { return }
                callService("an alerts request", at: node) { service in
                    (await service.deadLetters.errorGroups(matching: TaskQuery()), await service.monitoring.alerts())
                } _: { _ in
                }
            }
        }
    }
}

extension TaskLookup {
    fileprivate var reportsFinishedTask: Bool {
        switch self {
        case .found(let task): task.status.isFinal
        case .archived, .expired: true
        case .unknown, .unavailable: false
        }
    }
}
