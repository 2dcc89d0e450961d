import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskExecution
import ApusTaskLedger
import ApusViews
import ApusWire

/// Workflows, anywhere in the cluster.
extension NodeService {
    /// All of it in one ledger: this node's, or that of the first that has room.
    func take(_ workflow: WorkflowDraft) async -> WorkflowSubmission {
        let known = await taskTypes(for: workflow.taskTypes)
        let unknown = workflow.taskTypes.subtracting(known).sorted()
        if let first = unknown.first {
            return .unknownTaskTypes(unknown, nearest: nearestName(to: first, among: known))
        }
        if workflow.hasCallbacks, !signsCallbacks { return .refused(.callbackUnsigned, step: nil) }
        if workflow.needsNewWords, let refusal = await useNewWords() { return .refused(refusal, step: nil) }
        var workflow = workflow
        if let (step, refusal) = await findParents(of: &workflow) { return .refused(refusal, step: step) }
        if workflow.idempotency != nil { return await submitKeyed(workflow) }
        let reason: SubmissionRefusal
        switch await actors.queue.submit(workflow) {
        case .success(let tasks): return .accepted(tasks)
        case .failure(.unconfirmed(let ids)): return .refused(.unconfirmed(ids[0]), step: nil)
        case .failure(.full): reason = .full(retryAfter: await actors.queue.retryAfter(workflow.steps.map(\.spec)))
        case .failure(.queueFull(let queue, _)): reason = queueFull(queue)
        case .failure(.diskFull):
            reason = .diskFull([FullDisk(node: node.name, folder: node.configuration.dataDirectory)])
        case .failure(.notAnOwner): reason = await notAnOwner()
        }
        let outcomes = await forward(workflow.steps.count + 1, isWhole: true, after: reason) { workflow.specs(ids: $1) }
        var accepted: [AcceptedTask] = []
        for outcome in outcomes {
            switch outcome {
            case .accepted(let task): accepted.append(task)
            case .refused(let refusal): return .refused(refusal, step: nil)
            }
        }
        return .accepted(accepted)
    }

    func extend(_ id: TaskID, with more: WorkflowDraft) async throws(Untold) -> WorkflowExtension {
        let known = await taskTypes(for: more.taskTypes)
        let unknown = more.taskTypes.subtracting(known).sorted()
        if let first = unknown.first {
            return .unknownTaskTypes(unknown, nearest: nearestName(to: first, among: known))
        }
        if more.hasCallbacks, !signsCallbacks { return .refused(.callbackUnsigned, step: nil) }
        if more.needsNewWords, let refusal = await useNewWords() { return .refused(refusal, step: nil) }
        var more = more
        if let (step, refusal) = await findParents(of: &more) { return .refused(refusal, step: step) }
        let owner: NodeName
        switch await find(id, wait: .zero) {
        case .found(let snapshot): owner = snapshot.owner ?? node.name
        case .archived, .expired: return .over
        case .unknown: throw .unknown
        case .unavailable(let reason): throw .unavailable(reason)
        }
        let view = node.view
        let ledgers = view?.ledgers.filter { $0.primary.name == owner } ?? []
        // A restored or adopted workflow is not in the ledger that its id names.
        guard let ledger = (ledgers.first { TaskID.tag(of: $0.id) == id.ledgerTag } ?? ledgers.first)?.id else {
            throw .unavailable("the workflow is moving to another node; try again")
        }
        let ids = await actors.queue.idsFor(ledger, count: more.steps.count)
        var request = ExtensionRequest(workflow: id, ids: ids, specs: more.specs(of: id, ids: ids))
        request.isLastPart = more.isLastPart
        switch await node.call(.extend, request, at: owner, within: .seconds(5)) {
        case .success(.done): return .accepted(ids)
        case .success(.unknown): throw .unavailable("the workflow is moving to another node; try again")
        case .success(.over): return .over
        case .success(.taken): return .taken
        case .success(.tooLarge): return .tooLarge
        case .success(.full):
            return .refused(.full(retryAfter: await actors.queue.retryAfter(more.steps.map(\.spec))), step: nil)
        case .failure(let error) where error.mayHaveArrived:
            throw .unconfirmed("the workflow's owner, \(owner), did not respond in time; the tasks may have been added")
        case .failure(let error):
            throw .unavailable("cannot reach the workflow's owner, \(owner) (\(error.sentence)); no tasks were added")
        }
    }

    func workflow(_ id: TaskID) async throws(Untold) -> WorkflowSnapshot {
        do throws(Untold) {
            let (records, _, owner) = try await ownersWord(on: id, workflowRecords)
            let view = node.view
            let workflow = WorkflowSnapshot(records, owner: owner, in: view, at: node.now, timestamp: node.timestamp)
            guard let workflow else { throw .unknown }
            return workflow
        } catch .archived(let document) where ArchivedTask.members(of: document)?["progress"] == nil {
            // The document is that of a task.
            throw .unknown
        }
    }

    func groupedSteps(_ refs: [String], of workflow: TaskID) async throws(Untold) -> [String: TaskID] {
        var found: [String: TaskID] = [:]
        for part in refs.filter({ $0.utf8.count <= Limits.nameBytes }).parts(within: .refs, cost: \.utf8.count) {
            let (ids, _, _) = try await ownersWord(on: workflow) { _, owner in
                let question = GroupedStepsRequest(workflow: workflow, refs: Array(part))
                let answer = await node.call(.groupedSteps, question, at: owner, within: .seconds(2))
                return node.value(of: answer, at: .question, "the request to the workflow's owner will be retried")
                    ?? nil
            }
            for (ref, id) in zip(part, ids) { found[ref] = id }
        }
        return found
    }

    func parents(of task: TaskID, after cursor: TaskID?) async throws(Untold) -> ParentPage {
        let snapshot = try await find(task, wait: .zero).get()
        guard snapshot.spec.hasPagedParents, let root = snapshot.spec.workflow?.workflow,
            await !isOlder(snapshot.owner, than: Limits.vocabularyOfWaits)
        else {
            let own = zip(snapshot.spec.dependencies.parents, snapshot.parents)
            return ParentPage(parents: own.map { PagedParent(id: $0, ref: "", outcome: $1) }, next: nil)
        }
        let (page, _, _) = try await ownersWord(on: root) { workflow, owner -> ParentPage?? in

            let question = ParentPageRequest(task: task, cursor: cursor)
            let answer = await node.call(.pagedParents, question, at: owner, within: .seconds(2))
            let told: ParentPage?? = node.value(
                of: answer, at: .question, "the request to the workflow's owner will be retried")
            if case .some(nil) = told, workflow.status.isFinal { return .some(nil) }
            guard case .some(.some(let page)) = told else { return nil }
            return .some(page)
        }
        guard let page else { throw .expired }
        return page
    }

    /// Whether a node reports a lower vocabulary, and so lacks the behavior of that level.
    func isOlder(_ owner: NodeName?, than vocabulary: UInt64) async -> Bool {
        guard let owner, owner != node.name, (settings?.vocabulary ?? 0) < vocabulary,
            case .success(let status) = await node.call(.status, (), at: owner, within: .seconds(2))
        else { return false }
        return status.vocabulary < vocabulary
    }

    private func workflowRecords(of task: TaskSnapshot, at owner: NodeName) async -> [TaskRecord]? {
        guard task.spec.isWorkflow else { return [] }
        return node.value(
            of: await node.call(.workflow, task.id, at: owner, within: .seconds(2)), at: .question,
            "the request to the workflow's owner will be retried") ?? nil
    }
}

/// Handlers that add tasks to the workflow that they are a part of.
extension NodeService {
    /// Nil: the task is no step of a workflow.
    func workflowAccess(of assignment: Assignment) -> WorkflowAccess? {
        guard let part = assignment.spec.workflow, part.isStep else { return nil }
        return WorkflowAccess(id: part.workflow, ref: part.ref) { [self] (tasks) throws(HandlerError) in
            try await add(tasks, to: part.workflow, by: assignment)
        }
    }

    private func add(
        _ tasks: [ChildTask], to workflow: TaskID, by adder: Assignment
    ) async throws(HandlerError) -> [TaskID] {
        // Somebody else may add to it at the same time, or it may get another owner, who does not know all that the one before
        // has told: then what is there is looked at once more.
        for _ in 0..<4 {
            let known = try await refs(tasks, of: workflow)
            let missing = tasks.filter { isMissing($0, known) }
            let steps = missing.map { step(of: $0, among: tasks, missing, known, by: adder) }
            let draft = WorkflowDraft(steps: steps)
            if let excess = draft.excess {
                throw HandlerError(type: "added_tasks_refused", message: excess, isRetryable: false)
            }
            // Also if none is missing: what is there may not be committed, and is once this is answered.
            let outcome: WorkflowExtension
            do { outcome = try await extend(workflow, with: draft) } catch { throw Self.failure(error, workflow) }
            switch outcome {
            case .accepted(let ids):
                let added = Dictionary(zip(missing.map(\.ref), ids), uniquingKeysWith: { first, _ in first })
                if missing.count < tasks.count {
                    let settled = try await refs(tasks, of: workflow)
                    guard tasks.allSatisfy({ settled[$0.ref] == added[$0.ref] ?? known[$0.ref] }) else { continue }
                }
                return tasks.compactMap { added[$0.ref] ?? known[$0.ref] }
            case .taken: continue
            case .refused(.full, _):
                throw HandlerError(
                    type: "workflow_full",
                    message:
                        "the node that owns workflow \(workflow) has no capacity for \(MessageText.count(missing.count, "more task")) right now",
                    isRetryable: true)
            case .refused(let refusal, _): throw Self.unavailable("\(refusal)")
            case .unknownTaskTypes(let types, let nearest):
                throw HandlerError(
                    type: "unknown_task_type",
                    message: "no node has a handler for \(types.joined(separator: ", "))"
                        + (nearest.map { "; did you mean \"\($0)\"?" } ?? ""), isRetryable: false)
            case .over: throw Self.over(workflow)
            case .tooLarge:
                throw HandlerError(type: "added_tasks_refused", message: WorkflowDraft.sizeRule, isRetryable: false)
            }
        }
        throw Self.unavailable("too many other requests are adding tasks to workflow \(workflow)")
    }

    private func isMissing(_ task: ChildTask, _ known: [String: TaskID]) -> Bool {
        return known[task.ref] == nil
    }

    private func step(
        of task: ChildTask, among all: [ChildTask], _ missing: [ChildTask], _ known: [String: TaskID],
        by adder: Assignment
    ) -> WorkflowDraft.Step {
        let spec = adder.spec
        var own = TaskSpec(
            type: task.taskType, payload: task.payload, priority: spec.priority, queue: spec.queue, retry: spec.retry,
            timeout: spec.timeout, delivery: spec.delivery, resultTTL: spec.resultTTL)
        own.fairnessKey = spec.fairnessKey
        own.addedBy = adder.id
        own.group = task.group
        own.join = task.afterGroup.map { TaskSpec.Join(group: $0, onFailure: .fail) }
        let parents = task.dependsOn.map { all[$0].ref }
        own.dependencies.parents = parents.compactMap { known[$0] }
        return WorkflowDraft.Step(
            ref: task.ref, spec: own,
            parents: parents.compactMap { ref in missing.firstIndex { $0.ref == ref } })
    }

    private func refs(_ tasks: [ChildTask], of id: TaskID) async throws(HandlerError) -> [String: TaskID] {
        do { return try await steps(tasks.map(\.ref), of: id) } catch { throw Self.failure(error, id) }
    }

    private static func failure(_ untold: Untold, _ id: TaskID) -> HandlerError {
        switch untold {
        case .archived, .expired, .unknown: over(id)
        case .unavailable(let reason), .unconfirmed(let reason): unavailable(reason)
        }
    }

    private static func over(_ id: TaskID) -> HandlerError {
        HandlerError(
            type: "workflow_over",
            message: "cannot add tasks to workflow \(id), because it is failing, was cancelled or has finished",
            isRetryable: false)
    }

    private static func unavailable(_ reason: String) -> HandlerError {
        HandlerError(
            type: "workflow_unavailable", message: "cannot add tasks to the workflow right now: \(reason)",
            isRetryable: true)
    }
}
