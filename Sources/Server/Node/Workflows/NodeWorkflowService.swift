import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Extends and reads workflows, whichever node owns them.
struct NodeWorkflowService: WorkflowService {
    let node: NodeContext

    func extendWorkflow(_ id: TaskID, with additionalSteps: WorkflowDraft) async throws(TaskLookupError)
        -> WorkflowExtensionOutcome
    {
        let known = await node.typeService.submittableTypes(including: additionalSteps.taskTypes)
        let unknown = additionalSteps.taskTypes.subtracting(known).indexSorted()
        if let first = unknown.first {
            return .unknownTaskTypes(unknown, nearest: nearestName(to: first, among: known))
        }
        if additionalSteps.hasCallbacks, !node.configuration.signsCallbacks {
            return .rejected(.callbackUnsigned, step: nil)
        }
        if await node.taskFinder.isKeyOfStepsHeld(additionalSteps, within: id) {
            return .rejected(.keyDeadlock, step: nil)
        }
        var additionalSteps = additionalSteps
        if let (step, rejection) = await node.dependencyResolver.resolveDependencies(of: &additionalSteps) {
            return .rejected(rejection, step: step)
        }
        var cycleFinder = DependencyCycleFinder(adding: additionalSteps, to: id, at: node)
        if await cycleFinder.findsCycle() { return .cycle }
        return try await node.taskFinder.retryWhileMoving { () async throws(TaskLookupError) in
            try await extendAtOwner(id, with: additionalSteps)
        }
    }

    private func extendAtOwner(_ id: TaskID, with additionalSteps: WorkflowDraft) async throws(TaskLookupError)
        -> WorkflowExtensionOutcome
    {
        let owner: NodeName
        switch await node.taskFinder.findTask(id, wait: .zero) {
        case .found(let snapshot): owner = snapshot.owner ?? node.name
        case .archived, .expired: return .closed
        case .unknown: throw .unknown
        case .unavailable(let reason): throw .unavailable(reason)
        }
        let view = node.view
        let ledgers = view?.ledgers.filter { $0.primary.name == owner } ?? []
        // Generate the new task IDs for the ledger that the workflow's ID refers to. If the owner does not have that
        // ledger, use the owner's first ledger. This happens if the workflow was restored from a backup or was moved
        // from another ledger.
        guard let ledger = (ledgers.first { TaskID.tag(of: $0.id) == id.ledgerTag } ?? ledgers.first)?.id else {
            throw .movingWorkflow
        }
        let ids = await node.queue.makeTaskIDs(for: ledger, count: additionalSteps.steps.count)
        var request = WorkflowExtensionRequest(
            workflow: id, ids: ids, specs: additionalSteps.stepSpecs(inWorkflow: id, stepIDs: ids))
        request.isLastPart = additionalSteps.isLastPart
        var reply = await node.rpc.call(.extendWorkflow, request, at: owner, within: .seconds(5))
        if case .success(.full) = reply, await node.verifiedCaller() != nil {
            request.isContinuation = true
            reply = await node.rpc.call(.extendWorkflow, request, at: owner, within: .seconds(5))
        }
        switch reply {
        case .success(.done): return .accepted(ids)
        case .success(.unknown): throw .movingWorkflow
        case .success(.closed): return .closed
        case .success(.duplicateRef): return .refConflict
        case .success(.tooLarge): return .tooLarge
        case .success(.cycle): return .cycle
        case .success(.full):
            return .rejected(
                .full(
                    retryAfter: await node.queue.secondsUntilCapacityIsAvailable(
                        for: additionalSteps.steps.map(\.spec))), step: nil)
        case .failure(let error) where error.mayHaveArrived:
            throw .unconfirmed("the workflow's owner, \(owner), did not respond in time; the tasks may have been added")
        case .failure(let error):
            throw .unavailable(
                "cannot reach the workflow's owner, \(owner) (\(error.explanation)); no tasks were added")
        }
    }

    func workflow(_ id: TaskID) async throws(TaskLookupError) -> WorkflowSnapshot {
        do throws(TaskLookupError) {
            let (records, _, owner) = try await node.taskFinder.queryOwner(of: id, workflowRecords)
            let view = node.view
            let workflow = WorkflowSnapshot(records, owner: owner, in: view, at: node.now, timestamp: node.timestamp)
            guard let workflow else { throw .unknown }
            return workflow
        } catch .archived(let document) where ArchivedTask.rawJSONMembers(of: document)?["progress"] == nil {
            // The archived document describes a plain task, not a workflow.
            throw .unknown
        }
    }

    func idsOfGroupedSteps(named refs: [String], inWorkflow workflow: TaskID) async throws(TaskLookupError) -> [String:
        TaskID]
    {
        var found: [String: TaskID] = [:]
        for part in refs.filter({ $0.utf8.count <= Limits.nameBytes }).splitIntoBatches(
            within: .refs, byteSize: \.utf8.count)
        {
            let (ids, _, _) = try await node.taskFinder.queryOwner(of: workflow) { _, owner in
                let request = GroupedStepsRequest(workflow: workflow, refs: Array(part))
                let response = await node.rpc.call(.groupedSteps, request, at: owner, within: .seconds(2))
                return node.valueOrLogError(
                    response, at: .request, effect: "the request to the workflow's owner will be retried")
                    ?? nil
            }
            for (ref, id) in zip(part, ids) { found[ref] = id }
        }
        return found
    }

    func parents(of task: TaskID, after cursor: TaskID?) async throws(TaskLookupError) -> ParentPage {
        let snapshot = try await node.taskFinder.findTask(task, wait: .zero).requireSnapshot()
        guard snapshot.spec.hasPagedParents, let root = snapshot.spec.workflow?.workflow else {
            let parents = zip(snapshot.spec.dependencies.parents, snapshot.parents)
            return ParentPage(parents: parents.map { PagedParent(id: $0, ref: "", outcome: $1) }, next: nil)
        }
        let (page, _, _) = try await node.taskFinder.queryOwner(of: root) { workflow, owner -> ParentPage?? in

            let request = ParentPageRequest(task: task, cursor: cursor)
            let response = await node.rpc.call(.pagedParents, request, at: owner, within: .seconds(2))
            let reported: ParentPage?? = node.valueOrLogError(
                response, at: .request, effect: "the request to the workflow's owner will be retried")
            if case .some(nil) = reported, workflow.status.isFinal { return .some(nil) }
            guard case .some(.some(let page)) = reported else { return nil }
            return .some(page)
        }
        guard let page else { throw .expired }
        return page
    }

    private func workflowRecords(of task: TaskSnapshot, at owner: NodeName) async -> [TaskRecord]? {
        guard task.spec.kind == .workflow else { return [] }
        return node.valueOrLogError(
            await node.rpc.call(.workflow, task.id, at: owner, within: .seconds(2)), at: .request,
            effect: "the request to the workflow's owner will be retried") ?? nil
    }

    func workflowProgress(of workflows: [TaskSnapshot]) async -> [TaskID: WorkflowProgress] {
        let owned = Dictionary(grouping: workflows) { $0.owner ?? node.name }
        var progress = await concurrentMap(owned.keys.indexSorted()) { [self] owner in
            await fetchWorkflowProgress(from: owner, for: (owned[owner] ?? []).map(\.id))
        }.flatMap(\.self)
        let kinds = progress.flatMap(\.blockers).filter { $0.reason == .free }.map(\.kind)
        let unserved = await node.waitReasons.unservedKinds(among: Set(kinds))
        for index in progress.indices {
            progress[index].blockers =
                progress[index].blockers.map { blocker in
                    guard blocker.reason == .free, unserved.contains(blocker.kind) else { return blocker }
                    return WorkflowBlocker(
                        .unserved, task: blocker.task, name: blocker.name, taskType: blocker.taskType,
                        queue: blocker.queue,
                        text: "no worker for type \(blocker.taskType) in queue \(blocker.queue)")
                }.worstFirst
        }
        return Dictionary(progress.map { ($0.id, $0) }, uniquingKeysWith: { first, _ in first })
    }

    /// Fetches the progress of workflows from one owner in batches, and stops at the first batch that fails.
    private func fetchWorkflowProgress(from owner: NodeName, for ids: [TaskID]) async -> [WorkflowProgress] {
        var progress: [WorkflowProgress] = []
        for start in stride(from: 0, to: ids.count, by: Limits.workflowsPerProgressRequest) {
            let part = Array(ids[start...].prefix(Limits.workflowsPerProgressRequest))
            let response = await node.rpc.call(.workflowProgress, part, at: owner, within: .seconds(2))
            guard
                let reported = node.valueOrLogError(
                    response, at: .request, effect: "the workflow list omits the step details of some workflows")
            else {
                break
            }
            progress += reported
        }
        return progress
    }
}

extension WorkflowBlocker {
    fileprivate var kind: TaskKind { TaskKind(queue: queue, type: taskType) }
}
