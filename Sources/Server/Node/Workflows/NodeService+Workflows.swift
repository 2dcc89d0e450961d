import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskExecution
import ApusTaskLedger
import ApusViews
import ApusWire

/// Submits, extends and reads workflows, whichever node owns them.
extension NodeService {
    /// Validates a workflow and stores all of it in one ledger: this node's ledger, or that of the first peer that has
    /// capacity.
    func validateAndSubmit(_ workflow: WorkflowDraft) async -> WorkflowSubmissionOutcome {
        let known = await submittableTypes(including: workflow.taskTypes)
        let unknown = workflow.taskTypes.subtracting(known).sorted()
        if let first = unknown.first {
            return .unknownTaskTypes(unknown, nearest: nearestName(to: first, among: known))
        }
        if workflow.hasCallbacks, !signsCallbacks { return .rejected(.callbackUnsigned, step: nil) }
        if workflow.needsNewFeatureLevel, let rejection = await raiseFeatureLevel() {
            return .rejected(rejection, step: nil)
        }
        var workflow = workflow
        if let (step, rejection) = await resolveDependencies(of: &workflow) { return .rejected(rejection, step: step) }
        if workflow.idempotency != nil { return await submitKeyed(workflow) }
        let reason: SubmissionRejection
        switch await components.queue.submit(workflow) {
        case .success(let tasks): return .accepted(tasks)
        case .failure(.unconfirmed(let ids)): return .rejected(.unconfirmed(ids[0]), step: nil)
        case .failure(.full): reason = .full(retryAfter: await components.queue.retryAfter(workflow.steps.map(\.spec)))
        case .failure(.queueFull(let queue, _)): reason = queueFullRejection(for: queue)
        case .failure(.diskFull):
            reason = .diskFull([FullDisk(node: node.name, directory: node.configuration.dataDirectory)])
        case .failure(.notAnOwner): reason = await notAcceptingRejection()
        }
        let outcomes = await forwardBatch(workflow.steps.count + 1, isAtomic: true, after: reason) {
            workflow.specs(ids: $1)
        }
        var accepted: [AcceptedTask] = []
        for outcome in outcomes {
            switch outcome {
            case .accepted(let task): accepted.append(task)
            case .rejected(let rejection): return .rejected(rejection, step: nil)
            }
        }
        return .accepted(accepted)
    }

    func extendWorkflow(_ id: TaskID, with more: WorkflowDraft) async throws(TaskLookupError)
        -> WorkflowExtensionOutcome
    {
        let known = await submittableTypes(including: more.taskTypes)
        let unknown = more.taskTypes.subtracting(known).sorted()
        if let first = unknown.first {
            return .unknownTaskTypes(unknown, nearest: nearestName(to: first, among: known))
        }
        if more.hasCallbacks, !signsCallbacks { return .rejected(.callbackUnsigned, step: nil) }
        if more.needsNewFeatureLevel, let rejection = await raiseFeatureLevel() {
            return .rejected(rejection, step: nil)
        }
        var more = more
        if let (step, rejection) = await resolveDependencies(of: &more) { return .rejected(rejection, step: step) }
        let owner: NodeName
        switch await findTask(id, wait: .zero) {
        case .found(let snapshot): owner = snapshot.owner ?? node.name
        case .archived, .expired: return .closed
        case .unknown: throw .unknown
        case .unavailable(let reason): throw .unavailable(reason)
        }
        let view = node.view
        let ledgers = view?.ledgers.filter { $0.primary.name == owner } ?? []
        // A restored or adopted workflow is not in the ledger that its id names.
        guard let ledger = (ledgers.first { TaskID.tag(of: $0.id) == id.ledgerTag } ?? ledgers.first)?.id else {
            throw .unavailable("the workflow is moving to another node; try again")
        }
        let ids = await components.queue.makeIDs(for: ledger, count: more.steps.count)
        var request = WorkflowExtensionRequest(workflow: id, ids: ids, specs: more.specs(of: id, ids: ids))
        request.isLastPart = more.isLastPart
        switch await node.rpc.call(.extendWorkflow, request, at: owner, within: .seconds(5)) {
        case .success(.done): return .accepted(ids)
        case .success(.unknown): throw .unavailable("the workflow is moving to another node; try again")
        case .success(.closed): return .closed
        case .success(.duplicateRef): return .refConflict
        case .success(.tooLarge): return .tooLarge
        case .success(.full):
            return .rejected(.full(retryAfter: await components.queue.retryAfter(more.steps.map(\.spec))), step: nil)
        case .failure(let error) where error.mayHaveArrived:
            throw .unconfirmed("the workflow's owner, \(owner), did not respond in time; the tasks may have been added")
        case .failure(let error):
            throw .unavailable(
                "cannot reach the workflow's owner, \(owner) (\(error.explanation)); no tasks were added")
        }
    }

    func workflow(_ id: TaskID) async throws(TaskLookupError) -> WorkflowSnapshot {
        do throws(TaskLookupError) {
            let (records, _, owner) = try await queryOwner(of: id, workflowRecords)
            let view = node.view
            let workflow = WorkflowSnapshot(records, owner: owner, in: view, at: node.now, timestamp: node.timestamp)
            guard let workflow else { throw .unknown }
            return workflow
        } catch .archived(let document) where ArchivedTask.members(of: document)?["progress"] == nil {
            // The archived document describes a plain task, not a workflow.
            throw .unknown
        }
    }

    func groupedSteps(_ refs: [String], of workflow: TaskID) async throws(TaskLookupError) -> [String: TaskID] {
        var found: [String: TaskID] = [:]
        for part in refs.filter({ $0.utf8.count <= Limits.nameBytes }).parts(within: .refs, cost: \.utf8.count) {
            let (ids, _, _) = try await queryOwner(of: workflow) { _, owner in
                let request = GroupedStepsRequest(workflow: workflow, refs: Array(part))
                let response = await node.rpc.call(.groupedSteps, request, at: owner, within: .seconds(2))
                return node.valueOrLog(response, at: .request, "the request to the workflow's owner will be retried")
                    ?? nil
            }
            for (ref, id) in zip(part, ids) { found[ref] = id }
        }
        return found
    }

    func parents(of task: TaskID, after cursor: TaskID?) async throws(TaskLookupError) -> ParentPage {
        let snapshot = try await findTask(task, wait: .zero).get()
        guard snapshot.spec.hasPagedParents, let root = snapshot.spec.workflow?.workflow,
            await !hasLowerFeatureLevel(snapshot.owner, than: Limits.waitsFeatureLevel)
        else {
            let taskSpec = zip(snapshot.spec.dependencies.parents, snapshot.parents)
            return ParentPage(parents: taskSpec.map { PagedParent(id: $0, ref: "", outcome: $1) }, next: nil)
        }
        let (page, _, _) = try await queryOwner(of: root) { workflow, owner -> ParentPage?? in

            let request = ParentPageRequest(task: task, cursor: cursor)
            let response = await node.rpc.call(.pagedParents, request, at: owner, within: .seconds(2))
            let reported: ParentPage?? = node.valueOrLog(
                response, at: .request, "the request to the workflow's owner will be retried")
            if case .some(nil) = reported, workflow.status.isFinal { return .some(nil) }
            guard case .some(.some(let page)) = reported else { return nil }
            return .some(page)
        }
        guard let page else { throw .expired }
        return page
    }

    /// Returns whether `owner` reports a feature level below `featureLevel`, and so lacks the behavior of that level.
    func hasLowerFeatureLevel(_ owner: NodeName?, than featureLevel: UInt64) async -> Bool {
        guard let owner, owner != node.name, (settings?.featureLevel ?? 0) < featureLevel,
            case .success(let status) = await node.rpc.call(.status, (), at: owner, within: .seconds(2))
        else { return false }
        return status.featureLevel < featureLevel
    }

    private func workflowRecords(of task: TaskSnapshot, at owner: NodeName) async -> [TaskRecord]? {
        guard task.spec.isWorkflow else { return [] }
        return node.valueOrLog(
            await node.rpc.call(.workflow, task.id, at: owner, within: .seconds(2)), at: .request,
            "the request to the workflow's owner will be retried") ?? nil
    }
}

/// Lets handlers add tasks to the workflow that they belong to.
extension NodeService {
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
        // Retry, because another request may add the same refs concurrently, or a new owner may lack uncommitted steps
        // that the previous owner reported.
        for _ in 0..<4 {
            let known = try await existingStepIDs(for: tasks, in: workflow)
            let missing = tasks.filter { isMissing($0, known) }
            let steps = missing.map { makeStep(for: $0, among: tasks, missing, known, by: parentAttempt) }
            let draft = WorkflowDraft(steps: steps)
            if let violation = draft.limitViolation {
                throw HandlerError(type: "added_tasks_refused", message: violation, isRetryable: false)
            }
            // Send the request even if no task is missing. The existing steps may be uncommitted, and the response
            // confirms their commit.
            let outcome: WorkflowExtensionOutcome
            do { outcome = try await extendWorkflow(workflow, with: draft) } catch {
                throw Self.handlerError(for: error, workflow)
            }
            switch outcome {
            case .accepted(let ids):
                let added = Dictionary(zip(missing.map(\.ref), ids), uniquingKeysWith: { first, _ in first })
                if missing.count < tasks.count {
                    let settled = try await existingStepIDs(for: tasks, in: workflow)
                    guard tasks.allSatisfy({ settled[$0.ref] == added[$0.ref] ?? known[$0.ref] }) else { continue }
                }
                return tasks.compactMap { added[$0.ref] ?? known[$0.ref] }
            case .refConflict: continue
            case .rejected(.full, _):
                throw HandlerError(
                    type: "workflow_full",
                    message:
                        "the node that owns workflow \(workflow) has no capacity for \(MessageText.count(missing.count, "more task")) right now",
                    isRetryable: true)
            case .rejected(let rejection, _): throw Self.workflowUnavailableError("\(rejection)")
            case .unknownTaskTypes(let types, let nearest):
                throw HandlerError(
                    type: "unknown_task_type",
                    message: "no node has a handler for \(types.joined(separator: ", "))"
                        + (nearest.map { "; did you mean \"\($0)\"?" } ?? ""), isRetryable: false)
            case .closed: throw Self.workflowClosedError(workflow)
            case .tooLarge:
                throw HandlerError(
                    type: "added_tasks_refused", message: WorkflowDraft.sizeLimitMessage, isRetryable: false)
            }
        }
        throw Self.workflowUnavailableError("too many other requests are adding tasks to workflow \(workflow)")
    }

    private func isMissing(_ task: ChildTask, _ known: [String: TaskID]) -> Bool {
        return known[task.ref] == nil
    }

    private func makeStep(
        for task: ChildTask, among all: [ChildTask], _ missing: [ChildTask], _ known: [String: TaskID],
        by parentAttempt: Assignment
    ) -> WorkflowDraft.Step {
        let spec = parentAttempt.spec
        var taskSpec = TaskSpec(
            type: task.taskType, payload: task.payload, priority: spec.priority, queue: spec.queue, retry: spec.retry,
            timeout: spec.timeout, delivery: spec.delivery, resultTTL: spec.resultTTL)
        taskSpec.fairnessKey = spec.fairnessKey
        taskSpec.addedBy = parentAttempt.id
        taskSpec.group = task.group
        taskSpec.join = task.afterGroup.map { TaskSpec.Join(group: $0, onFailure: .fail) }
        let parents = task.dependsOn.map { all[$0].ref }
        taskSpec.dependencies.parents = parents.compactMap { known[$0] }
        return WorkflowDraft.Step(
            ref: task.ref, spec: taskSpec,
            parents: parents.compactMap { ref in missing.firstIndex { $0.ref == ref } })
    }

    private func existingStepIDs(for tasks: [ChildTask], in id: TaskID) async throws(HandlerError) -> [String: TaskID] {
        do { return try await stepIDs(tasks.map(\.ref), of: id) } catch { throw Self.handlerError(for: error, id) }
    }

    private static func handlerError(for error: TaskLookupError, _ id: TaskID) -> HandlerError {
        switch error {
        case .archived, .expired, .unknown: workflowClosedError(id)
        case .unavailable(let reason), .unconfirmed(let reason): workflowUnavailableError(reason)
        }
    }

    private static func workflowClosedError(_ id: TaskID) -> HandlerError {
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
