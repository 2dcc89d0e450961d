import ApusPrimitives
import ApusService
import ApusTaskLedger

/// A model-based test of tasks and workflows: applies a seeded sequence of client actions to a simulated cluster, through its
/// HTTP API, and to `ReferenceModel`, and compares the two after each action.
package final class ModelRun {
    private enum Action: CaseIterable {
        case submitTask, submitWorkflow, submitNestedAndCancel, complete, fail, approve, signal
        case cancelTask, cancelWorkflow, cancelQueue, cancelSignals
        case retryTask, retryWorkflow, retryByFilter, retryByIDs
        case advanceTime, failover, restore
        case addCycle, toggleDependent, raceForLockout

        var weight: Int {
            switch self {
            case .complete: 30
            case .fail, .retryWorkflow, .retryTask: 8
            case .submitTask, .submitWorkflow, .approve: 5
            case .cancelTask, .retryByFilter, .advanceTime: 4
            case .submitNestedAndCancel, .signal, .cancelWorkflow, .retryByIDs, .addCycle, .toggleDependent: 2
            case .cancelQueue, .cancelSignals, .failover, .restore, .raceForLockout: 1
            }
        }
    }

    private static let actionsPerRun = 40
    private let cluster: APICluster
    private let model = ReferenceModel()
    private let comparison: ModelComparison
    private let promises: StandingPromises
    private var generator: ModelGenerator
    private var log: [String] = []
    /// The time at which the oldest pending short timer started. Nil if there is no such timer.
    private var timersSince: Instant?

    /// The planted bugs that this test must find. Only the build of `scripts/simulate --mutants` has any.
    package static var bugs: [String] { [] }

    package static func plantBug(_ bug: String) {}

    /// Runs the test for one seed, followed by `QueueModelRun`.
    /// `KeyModelRun` runs last.
    package static func verdict(forSeed seed: UInt64) -> ModelVerdict {
        var run: ModelRun?
        do {
            run = try ModelRun(seed: seed)
            for _ in 0..<actionsPerRun { try run?.performRandomAction() }
            try run?.promises.submitWorkflowOfFinishedTask()
        } catch {
            return .failed((["seed \(seed): \(error), after:"] + (run?.log ?? [])).joined(separator: "\n  "))
        }
        run = nil
        return QueueModelRun.verdict(forSeed: seed).followed(by: KeyModelRun.verdict(forSeed: seed))
    }

    private init(seed: UInt64) throws {
        var settings = WorldSettings(seed: seed, nodes: seed % 4 == 0 ? 3 : 1)
        settings.drift = 0
        settings.hasRedis = seed % 3 != 0
        settings.tasksPerSlice = seed % 2 == 0 ? 20 : 8
        settings.drawDiskPayloads()
        cluster = try APICluster(settings)
        if seed % 8 == 0 { try cluster.age(rounds: 4) }
        comparison = ModelComparison(cluster, model)
        generator = ModelGenerator(random: SeededGenerator(seed: seed, for: "model"), model: model)
        promises = StandingPromises(cluster)
        try sendRequest("PUT", "/api/apps/model", #"{"types": {"work": \#(ModelTask.declaredDefaults)}}"#)
    }

    private func performRandomAction() throws {
        let began = cluster.world.now
        // If a short timer has been pending for more than 2 s, make the next action advance the time so that the timer
        // fires. Otherwise, the timer could fire in the middle of another action.
        var action: Action? = timersSince.map { began - $0 > .seconds(2) } == true ? .advanceTime : nil
        repeat {
            action = action ?? generator.random.pickWeighted(Action.allCases.map { ($0, $0.weight) })
            if let chosen = action, try performIfPossible(chosen) { break }
            action = nil
        } while true
        try comparison.verifyClusterMatchesModel(
            within: action == .failover || action == .restore ? .seconds(15) : .milliseconds(1500))
        try promises.verifyResultIsKept()
        if !model.hasTimers {
            timersSince = nil
        } else if timersSince == nil {
            timersSince = action == .advanceTime ? cluster.world.now : began
        }
    }

    private func pickRandomTask(where isEligible: (ModelTask) -> Bool) -> ModelTask? {
        model.tasks.filter(isEligible).randomElement(using: &generator.random)
    }

    private func taskID(named name: String) -> String { comparison.ids[name]?.description ?? "unknown" }

    /// Sends an HTTP request to the cluster. Throws unless the status is a success, or is 409 when `expectsSuccess` is
    /// false.
    @discardableResult
    private func sendRequest(
        _ method: String, _ path: String, _ body: String = "", expectsSuccess: Bool = true, logNote note: String = ""
    )
        throws -> APICluster.Response
    {
        log.append("\(method) \(path) \(body) \(note)")
        let response = try cluster.request(method, path, body)
        guard expectsSuccess ? response.status < 300 : response.status == 409 else {
            throw APICluster.Failure("expected \(expectsSuccess ? "success" : "409"), got \(response.text)")
        }
        return response
    }

    /// Applies an action to the cluster and the model. Returns false if the action is not possible in the current
    /// state.
    private func performIfPossible(_ action: Action) throws -> Bool {
        switch action {
        case .submitTask:
            let task = generator.drawSingleTask()
            try sendRequest("POST", "/api/tasks", task.submissionJSON { taskID(named: $0.name) })
            _ = model.submit(task)
        case .submitWorkflow:
            guard model.roots.count(where: { !$0.status.isFinal }) < 2 else { return false }
            let workflow = generator.drawWorkflow()
            let steps = workflow.steps.map { $0.submissionJSON() }.joined(separator: ",\n    ")
            try sendRequest(
                "POST", "/api/workflows",
                #"{"name": "\#(workflow.name)", "on_task_failure": "\#(workflow.policy)", "tasks": [\#(steps)]}"#)
            model.roots.append(workflow)
        case .submitNestedAndCancel: try submitAndCancelNestedWorkflow()
        case .complete, .fail:
            guard let task = pickRandomTask(where: { $0.status == .running }) else { return false }
            try finishTask(task, succeeding: action == .complete)
        case .approve:
            guard let task = pickRandomTask(where: { $0.kind == .approval && model.isReady($0) }) else { return false }
            let result = "\(1000 + model.nextSequenceNumber())"
            try sendRequest(
                "POST", "/api/tasks/\(taskID(named: task.name))/complete", #"{"result": \#(result)}"#,
                logNote: task.name)
            model.finish(task, as: .completed, result: result)
        case .signal:
            let (name, value) = (
                ModelGenerator.signals.randomElement(using: &generator.random) ?? "",
                "\(1000 + model.nextSequenceNumber())"
            )
            let response = try sendRequest("POST", "/api/signals/\(name)", value)
            guard response["recorded"] == "\(model.signals[name] == nil)" else {
                throw APICluster.Failure("sending the signal returned \(response.text)")
            }
            model.signals[name] = model.signals[name] ?? value
        case .cancelTask, .cancelWorkflow, .cancelQueue, .cancelSignals: return try performCancelIfPossible(action)
        case .retryTask, .retryWorkflow, .retryByFilter, .retryByIDs: return try performRetryIfPossible(action)
        case .advanceTime:
            guard model.hasTimers else { return false }
            log.append("advance time")
            cluster.world.run(for: .seconds(ModelTask.shortSeconds) + .milliseconds(100))
            model.fireShortTimers()
            timersSince = nil
        case .failover:
            guard !model.hasTimers else { return false }
            log.append("kill and restart a node")
            try cluster.restartNode(Int.random(in: cluster.world.nodes.indices, using: &generator.random))
            // Wait until the new owner may start tasks, which is delayed after a failover.
            cluster.world.run(for: .seconds(3))
        case .restore:
            // Do not restore while a running task is past its deadline. The restore drops that task's lease, and the
            // model cannot predict whether the task then expires or is cancelled.
            guard !model.hasTimers, pickRandomTask(where: { $0.status == .running && $0.expiry == .elapsed }) == nil
            else {
                return false
            }
            log.append("back up, and restore into a new cluster")
            // Restore into one node, because with several nodes a restored task would poll for its parents' outcomes
            // only every `Limits.parentPollInterval`.
            try cluster.replaceByRestoredBackup(nodes: 1)

            model.dropAllLeases()
        case .addCycle: return try addCycleIfPossible()
        case .toggleDependent:
            guard !model.hasTimers else { return false }
            log.append("create or complete a dependent task")
            if promises.hasDependent { try promises.completeDependent() } else { try promises.createDependent() }
        case .raceForLockout:
            guard !model.hasTimers else { return false }
            log.append("race for a lockout")
            try promises.raceForLockout(revokingBoth: generator.random.drawBool(percent: 50))
        }
        return true
    }

    /// Tries to add a step to a group that depends on the step that waits for the group.
    private func addCycleIfPossible() throws -> Bool {
        guard let join = pickRandomTask(where: { $0.afterGroup != nil && $0.status == .waiting }),
            let workflow = join.workflow,
            workflow.acceptsSteps
        else { return false }
        let body = #"{"tasks": [{"ref": "cycle", "task_type": "work", "group": "g", "depends_on": ["\#(join.name)"]}]}"#
        log.append("add a cycle to \(workflow.name)")
        let response = try cluster.request("POST", "/api/workflows/\(taskID(named: workflow.name))/tasks", body)
        guard response.status == 422 else { throw APICluster.Failure("expected 422, got \(response.text)") }
        return true
    }

    /// Submits a task that starts a nested workflow, and cancels the task after a random delay. The cancellation can
    /// arrive before, during or after the attempt that submits the workflow.
    private func submitAndCancelNestedWorkflow() throws {
        let task = generator.drawNestedTask()
        let id = try sendRequest("POST", "/api/tasks", task.submissionJSON())["id"] ?? ""
        cluster.world.run(for: .microseconds(generator.random.drawLogUniform(in: 1...20_000)))
        try sendRequest("DELETE", "/api/tasks/\(id)")
        _ = model.submit(task)
        model.applyAutomaticTransitions()
        model.cancel(task)
        // Wait, so that the comparison with the model also sees a nested workflow that is submitted after the
        // cancellation.
        cluster.world.run(for: .milliseconds(100))
    }

    private func finishTask(_ task: ModelTask, succeeding: Bool) throws {
        guard let lease = comparison.leases[task.name] else { throw APICluster.Failure("\(task.name) has no lease") }
        if succeeding, task.kind == .adder, let workflow = task.workflow, !workflow.status.isFinal {
            let steps = generator.drawSteps(addedBy: task)
            let body =
                #"{"added_by": "\#(taskID(named: task.name))", "tasks": [\#(steps.map { $0.submissionJSON() }.joined(separator: ","))]}"#
            try sendRequest(
                "POST", "/api/workflows/\(taskID(named: workflow.name))/tasks", body,
                expectsSuccess: workflow.acceptsSteps)
            if workflow.acceptsSteps { workflow.steps += steps }
        }
        log.append("\(succeeding ? "complete" : "fail") \(task.name)")
        let result = "\(1000 + model.nextSequenceNumber())"
        try cluster.reportOutcome(
            lease,
            succeeding
                ? .completed(Array(result.utf8))
                : .failed(TaskFailure(type: "test", message: "failed", isRetryable: false)))
        model.finish(task, as: succeeding ? .completed : .failed, result: succeeding ? result : nil)
    }

    private func performCancelIfPossible(_ action: Action) throws -> Bool {
        switch action {
        case .cancelTask:
            guard let task = pickRandomTask(where: { !$0.status.isFinal }) else { return false }
            try sendRequest(
                "DELETE", "/api/tasks/\(taskID(named: task.name))", expectsSuccess: model.cancel(task),
                logNote: task.name)
        case .cancelWorkflow:
            guard let workflow = model.roots.randomElement(using: &generator.random) else { return false }
            try sendRequest(
                "DELETE", "/api/workflows/\(taskID(named: workflow.name))", expectsSuccess: !workflow.status.isFinal,
                logNote: workflow.name)
            if !workflow.status.isFinal { workflow.isCancelRequested = true }
        case .cancelQueue:
            try sendRequest("DELETE", "/api/tasks?queue=singles")
            for task in model.singles { model.cancel(task) }
        default:
            try sendRequest("DELETE", "/api/tasks?queue=signals")
            model.cancelTasksAwaitingSignals()
        }
        return true
    }

    private func performRetryIfPossible(_ action: Action) throws -> Bool {
        switch action {
        case .retryTask:
            // Do not retry a step of a cancelled nested workflow, because the model cannot predict whether the workflow
            // then restarts or continues.
            let task = pickRandomTask {
                $0.status.isUnsuccessful && $0.kind != .compensation
                    && ($0.workflow?.startingTask == nil || $0.workflow?.status != .cancelled)
            }
            guard let task else { return false }
            try sendRequest(
                "POST", "/api/tasks/\(taskID(named: task.name))/retry", expectsSuccess: model.retry(task),
                logNote: task.name)
        case .retryWorkflow:
            guard let workflow = model.roots.filter(\.hasFailure).randomElement(using: &generator.random) else {
                return false
            }
            try sendRequest(
                "POST", "/api/workflows/\(taskID(named: workflow.name))/retry", expectsSuccess: model.retry(workflow),
                logNote: workflow.name)
        default:
            guard
                let queue = pickRandomTask(where: {
                    $0.status == .failed && $0.kind != .compensation && $0.workflow?.startingTask == nil
                })?.queue
            else { return false }
            let deadLetters = (model.singles + model.roots.flatMap(\.steps)).filter {
                $0.status == .failed && $0.queue == queue
            }.sorted { $0.endedAt < $1.endedAt }
            let ids = deadLetters.map { #""\#(taskID(named: $0.name))""# }.joined(separator: ",")
            try sendRequest(
                "POST", "/api/dead-letters/retry",
                action == .retryByIDs ? #"{"ids": [\#(ids)]}"# : #"{"queue": "\#(queue)"}"#,
                logNote: "\(deadLetters.map(\.name))")
            for deadLetter in deadLetters where deadLetter.status == .failed { model.retry(deadLetter) }
        }
        return true
    }
}
