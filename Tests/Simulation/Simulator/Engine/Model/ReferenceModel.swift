/// The rules of tasks and workflows as the manual states them, without ledgers, nodes or real time. The model shares no
/// code with the product. Call `applyAutomaticTransitions` after each action.
final class ReferenceModel {
    /// The tasks that belong to no workflow.
    var singles: [ModelTask] = []
    /// Workflows that a client has submitted.
    var roots: [ModelWorkflow] = []
    var signals: [String: String] = [:]  // Bound: one entry per signal name in the test.
    /// The unfinished tasks that have a unique key, in the order in which they run. All such tasks in the test share
    /// one key.
    private var uniqueKeyTasks: [ModelTask] = []
    private var clock = 0

    var workflows: [ModelWorkflow] {
        roots + (singles + roots.flatMap(\.steps)).compactMap(\.nestedWorkflow)
    }
    var tasks: [ModelTask] { singles + workflows.flatMap { $0.steps + $0.compensations } }
    /// The tasks that a worker must be able to lease now.
    var leasable: [ModelTask] { tasks.filter { $0.isLeasable && isReady($0) } }
    var hasTimers: Bool { tasks.contains { $0.delay.isShort || $0.expiry.isShort } }

    func nextSequenceNumber() -> Int {
        clock += 1
        return clock
    }

    func isReady(_ task: ModelTask) -> Bool {
        guard task.status == .waiting, task.delay == .none || task.delay == .elapsed else { return false }
        if task.hasUniqueKey, uniqueKeyTasks.first !== task { return false }
        if let signal = task.signal, signals[signal] == nil { return false }
        return (task.parents + groupMembers(joinedBy: task)).allSatisfy { $0.status == .completed }
    }

    private func groupMembers(joinedBy task: ModelTask) -> [ModelTask] {
        task.afterGroup == nil ? [] : task.workflow?.steps.filter { $0.group == task.afterGroup } ?? []
    }

    // MARK: Actions

    /// Submits a task. Returns false if the task was merged into an existing task with the same unique key.
    func submit(_ task: ModelTask) -> Bool {
        if task.hasUniqueKey, let last = uniqueKeyTasks.last, last.run == 1, !last.currentRun.hasStarted {
            (last.payload, last.delay, last.expiry) = (task.payload, task.delay, task.expiry)
            return false
        }
        singles.append(task)
        if task.hasUniqueKey { uniqueKeyTasks.append(task) }
        return true
    }

    func finish(_ task: ModelTask, as status: ModelStatus, result: String? = nil) {
        task.status = status == .failed && task.currentRun.isCancelRequested ? .cancelled : status
        (task.currentRun.result, task.endedAt) = (result, nextSequenceNumber())
        uniqueKeyTasks.removeAll { $0 === task }
        if status == .completed { task.undoes?.currentRun.isUndone = true }
    }

    /// Cancels or expires a waiting task. A task whose nested workflow is unfinished only cancels that workflow, and ends
    /// after it. Returns whether anything changed.
    @discardableResult
    private func stop(_ task: ModelTask, as status: ModelStatus) -> Bool {
        guard task.currentRun.hasStartedWorkflow, let nested = task.nestedWorkflow, !nested.status.isUnsuccessful else {
            finish(task, as: status)
            return true
        }
        let wasStopping = (task.currentRun.isCancelRequested || status == .expired) && nested.isCancelRequested
        if status == .cancelled { task.currentRun.isCancelRequested = true }
        if nested.status.isFinal { return false }
        nested.isCancelRequested = true
        return !wasStopping
    }

    /// Cancels a task. Returns true if the cluster must accept the same request, and false if it must reject the
    /// request.
    @discardableResult
    func cancel(_ task: ModelTask) -> Bool {
        guard !task.status.isFinal else { return false }
        if task.status == .running { task.currentRun.isCancelRequested = true } else { stop(task, as: .cancelled) }
        return true
    }

    func cancelTasksAwaitingSignals() {
        for task in tasks where task.signal.map({ signals[$0] == nil }) == true { cancel(task) }
    }

    /// Retries a task. Returns true if the cluster must accept the same request, and false if it must reject the
    /// request.
    @discardableResult
    func retry(_ task: ModelTask) -> Bool {
        guard task.status.isUnsuccessful else { return false }
        if let workflow = task.workflow {
            let isPaused = !workflow.status.isFinal && workflow.policy == .pause
            if workflow.status == .failed && !workflow.isInOuterSaga || isPaused { return retry(workflow) }
            guard workflow.status.isFinal, !workflow.isInOuterSaga, !workflow.hasCompensations, task.afterGroup == nil
            else { return false }
        }
        let newer = singles.drop { $0 !== task }.dropFirst()
        if task.hasUniqueKey,
            newer.contains(where: { $0.hasUniqueKey && (!$0.status.isFinal || $0.currentRun.hasStarted) })
        {
            return false
        }
        (task.delay, task.expiry, task.hasResponseWindow) = (.none, .none, false)
        restart(task)
        return true
    }

    /// Retries a workflow. Returns true if the cluster must accept the same request, and false if it must reject the
    /// request.
    func retry(_ workflow: ModelWorkflow) -> Bool {
        let isRetryableEnd = workflow.status == .failed || workflow.status == .cancelled && workflow.startingTask != nil
        guard isRetryableEnd || workflow.acceptsSteps && workflow.hasFailure && workflow.compensations.isEmpty else {
            return false
        }
        // Collect the compensated steps and all steps that depend on them. One pass suffices, because each step is
        // listed after its parents, the group that it joins, and the step that added it.
        var stale: [ModelTask] = []
        let isStale = { (step: ModelTask?) in stale.contains { $0 === step } }
        for step in workflow.steps
        where step.currentRun.isUndone
            || (step.parents + groupMembers(joinedBy: step) + [step.addedBy]).contains(where: isStale)
        {
            stale.append(step)
        }
        workflow.steps.removeAll { isStale($0.addedBy) }
        for step in workflow.steps where step.status.isUnsuccessful || isStale(step) {
            if step.currentRun.hasStarted || step.status == .expired || step.kind == .approval { step.expiry = .none }
            if step.status == .completed { step.nestedWorkflow = nil }
            restart(step)
        }
        (workflow.status, workflow.isFailing, workflow.isCancelRequested, workflow.compensations) = (
            .running, false, false, []
        )
        return true
    }

    private func restart(_ task: ModelTask) {
        task.status = .waiting
        task.currentRun = ModelTask.RunState()
        task.run += 1
        if task.hasUniqueKey { uniqueKeyTasks.append(task) }
    }

    /// Fires all short timers in the order of their starts.
    func fireShortTimers() {
        for task in tasks where task.delay.isShort { task.delay = .elapsed }
        let timers = tasks.compactMap { task in if case .short(let start) = task.expiry { (start, task) } else { nil } }
        for (_, task) in timers.sorted(by: { $0.0 < $1.0 }) {
            task.expiry = .elapsed
            applyAutomaticTransitions()
        }
    }

    /// Ends all running attempts, because a cluster restored from a backup has no leases.
    func dropAllLeases() {
        for task in tasks where task.status == .running {
            if task.currentRun.isCancelRequested { finish(task, as: .cancelled) } else { task.status = .waiting }
        }
    }

    // MARK: Consequences

    func applyAutomaticTransitions() {
        while tasks.contains(where: applyNextTransition) || workflows.contains(where: applyNextTransition) {}
    }

    /// Applies one automatic transition to the task, and returns whether anything changed.
    private func applyNextTransition(to task: ModelTask) -> Bool {
        guard task.status == .waiting else { return false }
        if task.expiry == .elapsed, stop(task, as: task.currentRun.isCancelRequested ? .cancelled : .expired) {
            return true
        } else if (task.parents + groupMembers(joinedBy: task)).contains(where: \.status.isUnsuccessful) {
            finish(task, as: .cancelled)
        } else if !isReady(task) {
            return false
        } else if task.kind == .automatic {
            finish(task, as: .completed, result: "\(task.run)")
        } else if task.hasResponseWindow, task.expiry == .none {
            task.expiry = .short(nextSequenceNumber())
        } else if case .nested(let count, let hasCompensation) = task.kind {
            return applyNextTransition(toNestedWorkflowTask: task, stepCount: count, hasCompensation: hasCompensation)
        } else {
            return false
        }
        return true
    }

    private func applyNextTransition(toNestedWorkflowTask task: ModelTask, stepCount count: Int, hasCompensation: Bool)
        -> Bool
    {
        guard let nested = task.nestedWorkflow else {
            let nested = ModelWorkflow(task.name + ".flow", .stop)
            for number in 0..<count {
                let step = ModelTask("\(task.name).\(number)", .work, payload: 0)
                (step.parents, step.workflow) = (nested.steps.suffix(1), nested)
                step.hasCompensation = hasCompensation && number == 0
                nested.steps.append(step)
            }
            (nested.startingTask, nested.isInOuterSaga) = (task, task.workflow?.hasCompensations == true)
            (task.nestedWorkflow, task.currentRun.hasStartedWorkflow) = (nested, true)
            return true
        }
        if !nested.status.isFinal {
            // A retry of one of its steps has restarted the workflow before the task was retried.
            guard !task.currentRun.hasStartedWorkflow, !nested.isCancelRequested else { return false }
            task.currentRun.hasStartedWorkflow = true
        } else if nested.status == .completed {
            finish(task, as: .completed)
        } else if task.currentRun.hasStartedWorkflow {
            finish(task, as: .failed)
        } else {
            task.currentRun.hasStartedWorkflow = retry(nested)
        }
        return true
    }

    private func applyNextTransition(to workflow: ModelWorkflow) -> Bool {
        guard !workflow.status.isFinal else { return false }
        if workflow.policy == .stop, workflow.hasFailure { workflow.isFailing = true }
        if !workflow.acceptsSteps, workflow.steps.contains(where: { $0.status == .waiting && stop($0, as: .cancelled) })
        {
            return true
        }
        guard (workflow.steps + workflow.compensations).allSatisfy(\.status.isFinal) else { return false }
        guard workflow.hasFailure else {
            workflow.status = .completed
            return true
        }
        if workflow.policy == .pause, !workflow.isCancelRequested { return false }
        let uncompensated = workflow.steps.filter { step in
            step.status == .completed && step.hasCompensation && !workflow.compensations.contains { $0.undoes === step }
        }
        if let last = uncompensated.max(by: { $0.endedAt < $1.endedAt }) {
            let compensation = ModelTask("undo " + last.name, .compensation, payload: 0)
            (compensation.undoes, compensation.parents) = (last, [last])
            workflow.compensations.append(compensation)
        } else {
            workflow.status = workflow.isCancelRequested ? .cancelled : .failed
        }
        return true
    }
}

extension ModelTimer {
    var isShort: Bool { if case .short = self { true } else { false } }
}
