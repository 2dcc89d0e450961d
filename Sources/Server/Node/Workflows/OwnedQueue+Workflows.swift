import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Submits, advances, extends and inspects owned workflows.
extension OwnedQueue {
    /// Advances the workflows whose steps have changed.
    func advanceWorkflows() {
        guard owner.hasDirtyWorkflows else { return }
        owner.advanceWorkflows(
            at: node.now, timestamp: node.timestamp, microsecondsSince1970: node.scheduler.microsecondsSince1970)
    }

    /// Cancels the nested workflow that a finished task was still waiting for.
    ///
    /// A nested workflow normally detects by itself that its parent task has finished. The exception is a workflow that
    /// a client has retried directly.
    func cancelNestedWorkflow(awaitedBy task: TaskRecord) {
        if let inner = task.awaited.last, inner.isOpen { cancelWorkflow(inner.id, retryingFor: Limits.requestTimeout) }
    }

    func cancelWorkflow(_ workflow: TaskID, retryingFor period: Duration) {
        let service = node.taskService
        Task.detached(executorPreference: node.handlerExecutor) { [node] in
            let deadline = node.now + period
            while node.now < deadline {
                do throws(TaskLookupError) {
                    // A cancellation would end the restore, and lose the remaining steps and their compensations. The
                    // waiting task repeats the request, and a restored workflow looks up a task that has finished.
                    switch await service.node.taskFinder.findTask(workflow, wait: .zero) {
                    case .found(let root) where !root.isBeingRestored: break
                    case .found, .unknown, .expired, .archived: return
                    case .unavailable(let reason): throw .unavailable(reason)
                    }
                    _ = try await service.cancel(workflow)
                    return
                } catch {
                    switch error {
                    case .unknown, .expired, .archived: return
                    case .unavailable, .unconfirmed: await node.scheduler.sleep(for: Limits.parentNotFoundRetryInterval)
                    }
                }
            }
            node.logger.warning(
                "cannot cancel the nested workflow of a stopped task", metadata: ["workflow": "\(workflow)"])
        }
    }

    /// Returns a workflow's records without payloads, results, histories and uncommitted outcomes. Returns nil if this
    /// node does not own the workflow, or cannot confirm that it is still the owner.
    func workflowRecords(_ id: TaskID) -> [TaskRecord]? {
        guard isAuthoritative, let records = owner.workflowRecords(forRoot: id) else { return nil }
        return Self.trimmedToFitInMessage(records.map(recordVisibleToClients))
    }

    /// Computes the progress of workflows and passes it to `reply`. The work is split into short steps on the event
    /// loop. Each step either analyzes about `Limits.workflowTasks` tasks, or determines why the ready tasks of one
    /// queue and task type are waiting.
    func workflowProgress(of ids: [TaskID], _ reply: @escaping @Sendable ([WorkflowProgress]?) -> Void) {
        var remaining = ids[...]
        var analyses: [WorkflowAnalysis] = []
        var causes: [TaskID: WaitCause] = [:]
        var laneCauses: [WorkflowAnalysis.Lane: WaitCause] = [:]
        var unexplained: [TaskRecord] = []
        slices.runUntilTrue { [self] in
            // Determine the wait reason for only one pair of queue and task type, and then yield to the event loop.
            // Finding a reason is slow, because it counts the tasks that are ahead in the queue.
            while let task = unexplained.popLast() {
                // A limit per key says nothing about the other tasks of the queue and type.
                let lane = WorkflowAnalysis.Lane(task)
                causes[task.id] = owner.awaitsKeyCredit(task) ? owner.waitCause(of: task) : laneCauses[lane]
                guard causes[task.id] == nil else { continue }
                laneCauses[lane] = owner.waitCause(of: task)
                causes[task.id] = laneCauses[lane]
                return false
            }
            guard remaining.isEmpty else {
                var seen = 0
                while seen < Limits.workflowTasks, let id = remaining.popFirst() {
                    guard isAuthoritative, let records = owner.workflowRecords(forRoot: id), let root = records.first
                    else {
                        continue
                    }
                    let analysis = WorkflowAnalysis(
                        recordVisibleToClients(root), tasks: records.dropFirst().map(recordVisibleToClients))
                    analyses.append(analysis)
                    unexplained += analysis.ready
                    seen += records.count
                }
                return false
            }
            startTask { [analyses, causes] queue in reply(await queue.makeProgress(of: analyses, waitCauses: causes)) }
            return true
        }
    }

    /// Builds the progress reports, after asking the homes of limited keys whether their limits are reached.
    private func makeProgress(of analyses: [WorkflowAnalysis], waitCauses: [TaskID: WaitCause]) async
        -> [WorkflowProgress]
    {
        let limited = analyses.flatMap(\.ready).filter {
            if case .keyLimited? = waitCauses[$0.id] { true } else { false }
        }
        let resolved = await concurrentMap(limited) { await self.resolveKeyLimitCause(of: $0) }
        let causes = waitCauses.merging(zip(limited.map(\.id), resolved)) { $1 }
        return analyses.map { $0.workflowProgress(waitCauses: causes, at: node.now, timestamp: node.timestamp) }
    }

    /// Returns the records with as much detail as fits in a message or a registry document.
    private static func trimmedToFitInMessage(_ records: [TaskRecord]) -> [TaskRecord] {
        let summaries = records.map(\.summary)
        return summaries.reduce(0) { $0 + $1.cost } > Limits.frameBytes / 2 ? records.map(\.graphSummary) : summaries
    }

    /// Returns the snapshot of a finished workflow to store in the registry, or nil if this node does not own the
    /// workflow.
    func snapshot(ofWorkflow id: TaskID) -> WorkflowSnapshot? {
        owner.workflowRecords(forRoot: id).flatMap { records in
            WorkflowSnapshot(
                Self.trimmedToFitInMessage(records), owner: node.name, in: view, at: node.now, timestamp: node.timestamp
            )
        }
    }

    /// Adds tasks to a workflow, and replies once they are committed or rejected. The reply is nil if the commit cannot
    /// be confirmed.
    func extendWorkflow(
        _ extensionRequest: WorkflowExtensionRequest, _ reply: @escaping @Sendable (ExtensionDecision?) -> Void
    ) {
        guard isAuthoritative, !isDraining else { return reply(.unknown) }
        let number = commits.nextRequestNumber()
        let decision = owner.extendWorkflow(
            extensionRequest.workflow, withSteps: extensionRequest.specs, ids: extensionRequest.ids,
            isLastPart: extensionRequest.isLastPart, isContinuation: extensionRequest.isContinuation, requestID: number,
            at: node.now, timestamp: node.timestamp)
        guard decision == .done else { return reply(decision) }
        whenCommitted(requestNumber: number) { reply($0 ? .done : nil) }
        scheduleTurn()
    }

    /// Accepts a workflow into this node's ledger, generating its task IDs.
    func submit(_ draft: WorkflowDraft) async -> Result<[AcceptedTask], OwnerRejection> {
        await withCheckedContinuation { continuation in
            guard let home = owner.home else { return continuation.resume(returning: .failure(.notAnOwner)) }
            let ids = makeTaskIDs(for: home, count: draft.steps.count + 1)
            acceptTasks(draft.rootAndStepSpecs(ids: ids), ids: ids) { continuation.resume(returning: $0) }
        }
    }
}

extension WorkflowSnapshot {
    /// Creates a snapshot, or returns nil if `records` is empty.
    ///
    /// - Parameter records: The workflow's root record, followed by its tasks.
    init?(_ records: [TaskRecord], owner: NodeName, in view: View?, at now: Instant, timestamp: Timestamp) {
        guard let root = records.first else { return nil }
        self.init(
            root: TaskSnapshot(root, owner: owner, in: view, at: now, timestamp: timestamp),
            tasks: records.dropFirst().map { TaskSnapshot($0, owner: owner, in: view, at: now, timestamp: timestamp) },
            failedBy: root.failedBy)
    }
}
