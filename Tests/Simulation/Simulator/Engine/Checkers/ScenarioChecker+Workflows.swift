import ApusPrimitives
import ApusTaskLedger

/// Checks workflows with groups, and workflow retries, one ledger entry at a time.
///
/// - A step that joins a group is released when the gate has completed and the group has finished, or when the join
///   times out.
/// - No step is leased while one of its dependencies is incomplete or has been compensated.
/// - A retry reruns every step that was unsuccessful or compensated, and every step that depends on a compensated step.
/// - Each run of a workflow ends with the status that its steps imply, and has its own compensations and callbacks. A
///   workflow that pauses on failure never fails.
/// - No task of an unfinished workflow is evicted.
/// - An `apus.workflow` task starts at most one workflow, and completes only if that workflow has completed.
extension ScenarioChecker {
    struct Workflow {
        var steps: [TaskID] = []
        /// The compensations and callbacks of the current run.
        var followUps: [WorkflowPart.Role] = []
        /// For each compensated step, the index of the ledger entry that last compensated it. Never iterated, because
        /// dictionary order is not deterministic.
        var undone: [TaskID: Int] = [:]
        var retries = 0
        /// The position of the entry that began the current run.
        var runStartPosition = 0
    }

    /// Applies a ledger event to the state of the task's workflow, and checks the event.
    /// - Parameter state: The state of the task after the event.
    mutating func applyWorkflowEvent(
        _ event: LedgerEvent, atPosition position: Int, to id: TaskID, state: CommittedTask
    )
        throws(Violation)
    {
        guard let part = state.spec.workflow else { return }
        let root = part.workflow
        var workflow = workflows[root] ?? Workflow()
        var problem: String?
        switch (event, part.role) {
        case (.accepted, .step): workflow.steps.append(id)
        case (.accepted, .compensation), (.accepted, .callback): workflow.followUps.append(part.role)
        case (.completed, .compensation(let step)): workflow.undone[step] = position
        case (.retried, .root):
            workflow.retries += 1
            workflow.runStartPosition = position
            workflow.followUps = []
        case (.released, .root): problem = retryProblem(of: workflow)
        case (.workflowEnded(_, let status, _, _, _), .root(let plan)):
            problem = workflowOutcomeProblem(of: root, workflow: workflow, status: status, plan: plan)
        case (.released, .step) where state.pause == nil: try checkGroupJoinRelease(of: id, state: state, in: workflow)
        case (.leased, .step): try checkDependenciesAreMet(of: id, state: state, in: workflow)
        case (.evicted, .step) where committedTasks[root]?.end == nil:
            problem = "is unfinished, but its step \(id) was evicted"
        default: break
        }
        workflows[root] = workflow
        if let problem { throw makeViolation(.falseWorkflow, "the workflow \(root) \(problem)") }
    }

    func checkWorkflowRetries() throws(Violation) {
        for id in ids where committedTasks[id]?.spec.kind == .workflow && isLedgerFullyObserved(containing: id) {
            let (reported, retries) = (sent.workflows[id] ?? .init(), workflows[id]?.retries ?? 0)
            guard retries < reported.retriesConfirmed || retries > reported.retriesRequested else { continue }
            throw makeViolation(
                .changeLost,
                "\(id) was retried \(retries) times, but \(reported.retriesConfirmed) of \(reported.retriesRequested) retry requests were acknowledged"
            )
        }
    }

    func checkNestedWorkflows() throws(Violation) {
        var started: [TaskID: TaskID] = [:]
        for id in ids {
            guard let task = committedTasks[id]?.spec.startingTask else { continue }
            if let other = started.updateValue(id, forKey: task) {
                throw makeViolation(.falseWorkflow, "\(task) started both \(other) and \(id)")
            }
            if committedTasks[task]?.end?.kind == "completed", isLedgerFullyObserved(containing: id),
                committedTasks[id]?.end?.kind != "completed"
            {
                throw makeViolation(.falseWorkflow, "\(task) has completed, but its workflow \(id) has not")
            }
            if let state = committedTasks[task], state.end?.kind == "cancelled", state.endedSincePause[id] == nil {
                throw makeViolation(.falseWorkflow, "\(task) was cancelled before its workflow \(id) had finished")
            }
        }
    }

    /// Returns whether the step has completed and has not been compensated since.
    private func isCompletedAndNotUndone(_ step: TaskID, in workflow: Workflow) -> Bool {
        guard let end = committedTasks[step]?.end else { return false }
        return end.kind == "completed" && end.position > workflow.undone[step] ?? -1
    }

    private func checkGroupJoinRelease(of id: TaskID, state: CommittedTask, in workflow: Workflow) throws(Violation) {
        guard let join = state.spec.join else { return }
        let awaited = workflow.steps.first { step in
            guard let other = committedTasks[step], other.spec.kind == .gate || other.spec.group == join.group else {
                return false
            }
            return join.onFailure == .run && other.spec.kind != .gate
                ? other.end == nil : !isCompletedAndNotUndone(step, in: workflow)
        }
        guard let awaited else { return }
        guard let timeout = join.timeoutMilliseconds else {
            throw makeViolation(.startedBlocked, "\(id) was released from its group while still blocked by \(awaited)")
        }
        let name = state.spec.workflow.flatMap { committedTasks[$0.workflow]?.spec.metadata.first?.value }
        guard let sentAt = name.flatMap({ sent.sentAt[$0] }), workflow.retries == 0,
            let began = world.observations.runs(of: id).first?.began, isCertainlyShorter(began - sentAt, than: timeout)
        else { return }
        throw makeViolation(
            .tooEarly,
            "\(id) started after \((began - sentAt).milliseconds) ms of its \(timeout) ms timeout, without \(awaited)")
    }

    private func checkDependenciesAreMet(of id: TaskID, state: CommittedTask, in workflow: Workflow) throws(Violation) {
        if state.spec.join != nil, state.pause == nil, !state.isReleased {
            throw makeViolation(.startedBlocked, "\(id) was leased before it was released from its group")
        }
        guard state.spec.dependencies.onFailure != .run else { return }
        for parent in state.spec.dependencies.parents where workflow.steps.contains(parent) {
            guard !isCompletedAndNotUndone(parent, in: workflow) else { continue }
            throw makeViolation(.startedBlocked, "\(id) was leased, but \(parent) has not completed or was compensated")
        }
    }

    private func retryProblem(of workflow: Workflow) -> String? {
        for step in workflow.steps {
            guard let state = committedTasks[step], let end = state.end, end.position < workflow.runStartPosition else {
                continue
            }
            guard isCompletedAndNotUndone(step, in: workflow) else {
                return "was retried without \(step), which is \(end.kind) or compensated"
            }
            let parent = state.spec.dependencies.parents.first { workflow.undone[$0] ?? -1 > end.position }
            if let parent { return "was retried without \(step), which depends on the compensated step \(parent)" }
        }
        return nil
    }

    private func workflowOutcomeProblem(
        of root: TaskID, workflow: Workflow, status: TaskStatus, plan: WorkflowPlan
    )
        -> String?
    {
        let completed = workflow.steps.filter { committedTasks[$0]?.end?.kind == "completed" }
        let joins = workflow.steps.compactMap { committedTasks[$0]?.spec.join }
        let toleratesGroup =
            !joins.isEmpty && joins.allSatisfy { $0.timeoutMilliseconds != nil && $0.onFailure == .run }
        let isComplete = workflow.steps.allSatisfy {
            isCompletedAndNotUndone($0, in: workflow) || toleratesGroup && committedTasks[$0]?.spec.group != nil
        }
        guard (status == .completed) == isComplete else {
            return "is \(status.name), with \(completed.count) of \(workflow.steps.count) steps completed"
        }
        if status == .failed, plan.pausesOnFailure { return "failed, but should have paused" }
        if status == .cancelled,
            sent.workflows[committedTasks[root]?.spec.startingTask ?? root]?.isCancelRequested != true
        {
            return "was cancelled without a request"
        }
        let undone = completed.filter { !isComplete && committedTasks[$0]?.spec.workflow?.compensation != nil }
            .sorted { committedTasks[$0]?.end?.position ?? 0 > committedTasks[$1]?.end?.position ?? 0 }
        let occasions = plan.callbacks.map(\.occasion).filter { $0 == .always || ($0 == .success) == isComplete }
        let wanted: [WorkflowPart.Role] = undone.map { .compensation($0) } + occasions.map { .callback($0) }
        return workflow.followUps == wanted
            ? nil : "created the follow-up tasks \(workflow.followUps), expected \(wanted)"
    }
}
