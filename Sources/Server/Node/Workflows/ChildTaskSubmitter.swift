import ApusPrimitives
import ApusService
import ApusTaskExecution
import ApusTaskLedger

/// Lets handlers that run in this node's slots add tasks to the workflow that they belong to.
struct ChildTaskSubmitter: Sendable {
    let node: NodeContext

    /// Returns the handler's interface to its workflow, or nil if the task is not a workflow step.
    func workflowAccess(of assignment: Assignment) -> WorkflowAccess? {
        guard let part = assignment.spec.workflow, part.isStep else { return nil }
        return WorkflowAccess(id: part.workflow, ref: part.ref) { [self] (tasks) throws(HandlerError) in
            try await addChildTasks(tasks, to: part.workflow, by: assignment)
        }
    }

    private func addChildTasks(
        _ tasks: [ChildTask], to workflow: TaskID, by parentAttempt: Assignment
    ) async throws(HandlerError) -> [TaskID] {
        // The list of existing steps can become outdated before the new steps are added, so try several times. Another
        // request may add steps with the same names concurrently. After a failover, the new owner may also lack
        // uncommitted steps that the previous owner reported.
        for _ in 0..<4 {
            let known = try await existingStepIDs(for: tasks, inWorkflow: workflow)
            let missing = tasks.filter { isNotYetAdded($0, existingStepIDs: known) }
            let steps = missing.map {
                makeStep(for: $0, among: tasks, tasksToAdd: missing, existingStepIDs: known, addedBy: parentAttempt)
            }
            let draft = WorkflowDraft(steps: steps)
            if let violation = draft.limitViolation {
                throw HandlerError(type: "added_tasks_refused", message: violation, isRetryable: false)
            }
            // Send the request even if all tasks already exist as steps. Those steps may not be committed yet, and a
            // successful response confirms that they are.
            let outcome: WorkflowExtensionOutcome
            do { outcome = try await node.workflowService.extendWorkflow(workflow, with: draft) } catch {
                throw Self.handlerError(for: error, workflowID: workflow)
            }
            switch outcome {
            case .accepted(let ids):
                let added = Dictionary(zip(missing.map(\.ref), ids), uniquingKeysWith: { first, _ in first })
                if missing.count < tasks.count {
                    let settled = try await existingStepIDs(for: tasks, inWorkflow: workflow)
                    guard tasks.allSatisfy({ settled[$0.ref] == added[$0.ref] ?? known[$0.ref] }) else { continue }
                }
                return tasks.compactMap { added[$0.ref] ?? known[$0.ref] }
            case .refConflict: continue
            case .rejected(.full, _):
                throw HandlerError(
                    type: "workflow_full",
                    message:
                        "the node that owns workflow \(workflow) has no capacity for \(MessageText.formatCount(missing.count, "more task")) right now",
                    isRetryable: true)
            case .rejected(let rejection, _): throw Self.workflowUnavailableError("\(rejection)")
            case .unknownTaskTypes(let types, let nearest):
                throw HandlerError(
                    type: "unknown_task_type",
                    message: "no node has a handler for \(types.joined(separator: ", "))"
                        + (nearest.map { "; did you mean \"\($0)\"?" } ?? ""), isRetryable: false)
            case .closed: throw Self.workflowClosedError(workflowID: workflow)
            case .cycle:
                throw HandlerError(
                    type: "invalid_payload", message: "the added tasks \(WorkflowDraft.cycleMessage)",
                    isRetryable: false)
            case .tooLarge:
                throw HandlerError(
                    type: "added_tasks_refused", message: WorkflowDraft.sizeLimitMessage, isRetryable: false)
            }
        }
        throw Self.workflowUnavailableError("too many other requests are adding tasks to workflow \(workflow)")
    }

    private func isNotYetAdded(_ task: ChildTask, existingStepIDs known: [String: TaskID]) -> Bool {
        return known[task.ref] == nil
    }

    private func makeStep(
        for task: ChildTask, among requestedTasks: [ChildTask], tasksToAdd missing: [ChildTask],
        existingStepIDs known: [String: TaskID],
        addedBy parentAttempt: Assignment
    ) -> WorkflowDraft.Step {
        let spec = parentAttempt.spec
        var taskSpec = TaskSpec(
            type: task.taskType, payload: task.payload, priority: spec.priority, queue: spec.queue, retry: spec.retry,
            timeout: spec.timeout, delivery: spec.delivery, resultTTL: spec.resultTTL)
        // A guarantee that the added task's type declares must hold however the task is created.
        if node.settings?.declaredDefault("delivery", ofTaskType: task.taskType) == "at_most_once" {
            taskSpec.delivery = .atMostOnce
        }
        // The task of a nested workflow always needs two attempts.
        if task.taskType == TaskSpec.nestedType { taskSpec.delivery = .atLeastOnce }
        taskSpec.fairnessKey = spec.fairnessKey
        taskSpec.addedBy = parentAttempt.id
        taskSpec.group = task.group
        taskSpec.join = task.afterGroup.map { TaskSpec.Join(group: $0, onFailure: .fail) }
        let parents = task.dependsOn.map { requestedTasks[$0].ref }
        taskSpec.dependencies.parents = parents.compactMap { known[$0] }
        return WorkflowDraft.Step(
            ref: task.ref, spec: taskSpec,
            parents: parents.compactMap { ref in missing.firstIndex { $0.ref == ref } })
    }

    private func existingStepIDs(for tasks: [ChildTask], inWorkflow id: TaskID) async throws(HandlerError) -> [String:
        TaskID]
    {
        do { return try await node.workflowService.stepIDsByRef(includingRefs: tasks.map(\.ref), inWorkflow: id) } catch
        {
            throw Self.handlerError(for: error, workflowID: id)
        }
    }

    private static func handlerError(for error: TaskLookupError, workflowID id: TaskID) -> HandlerError {
        switch error {
        case .archived, .expired, .unknown: workflowClosedError(workflowID: id)
        case .unavailable(let reason), .unconfirmed(let reason): workflowUnavailableError(reason)
        }
    }

    private static func workflowClosedError(workflowID id: TaskID) -> HandlerError {
        HandlerError(
            type: "workflow_over",
            message: "cannot add tasks to workflow \(id), because it is failing, was cancelled or has finished",
            isRetryable: false)
    }

    private static func workflowUnavailableError(_ reason: String) -> HandlerError {
        HandlerError(
            type: "workflow_unavailable", message: "cannot add tasks to the workflow right now: \(reason)",
            isRetryable: true)
    }
}
