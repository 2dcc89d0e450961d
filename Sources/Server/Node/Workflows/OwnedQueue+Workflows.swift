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
            at: node.now, timestamp: node.timestamp, microseconds: node.scheduler.microsecondsSince1970)
    }

    /// Cancels the workflow that an ended task was waiting for. A nested workflow normally notices that end itself; this covers
    /// an owner of Apus 1.2, and a workflow that a client has retried directly.
    func cancelWorkflow(of task: TaskRecord) {
        guard let inner = task.awaited.last, inner.isOpen else { return }
        let service = NodeTaskService(node: node)
        Task.detached(executorPreference: node.handlerExecutor) { [node] in
            let deadline = node.now + Limits.requestTimeout
            while node.now < deadline {
                do throws(TaskLookupError) {
                    _ = try await service.cancel(inner.id)
                    return
                } catch {
                    switch error {
                    case .unknown, .expired, .archived: return
                    case .unavailable, .unconfirmed: await node.scheduler.sleep(for: Limits.parentNotFoundRetryInterval)
                    }
                }
            }
            node.logger.warning(
                "a nested workflow is still running after its parent task finished",
                metadata: ["workflow": "\(inner.id)"])
        }
    }

    /// Returns a workflow's records without payloads, results, histories and uncommitted outcomes. Returns nil if this
    /// node does not own the workflow or is not authoritative.
    func workflowRecords(_ id: TaskID) -> [TaskRecord]? {
        guard isAuthoritative, let records = owner.workflowRecords(id) else { return nil }
        return Self.trimmedToFit(records.map(visibleRecord))
    }

    /// Computes the progress of workflows in steps. Each step either analyzes workflows until it has seen
    /// `Limits.workflowTasks` tasks, or determines why one lane waits.
    func workflowProgress(of ids: [TaskID], _ reply: @escaping @Sendable ([WorkflowProgress]?) -> Void) {
        var remaining = ids[...]
        var analyses: [WorkflowAnalysis] = []
        var causes: [WorkflowAnalysis.Lane: WaitCause] = [:]
        var unexplained: [TaskRecord] = []
        node.steps.run { [self] in
            // Explain only one lane per step, because the owner counts the tasks ahead of it, which may be many.
            while let task = unexplained.popLast() {
                guard causes[WorkflowAnalysis.Lane(task)] == nil else { continue }
                causes[WorkflowAnalysis.Lane(task)] = owner.waitCause(of: task, at: node.now)
                return false
            }
            guard remaining.isEmpty else {
                var seen = 0
                while seen < Limits.workflowTasks, let id = remaining.popFirst() {
                    guard isAuthoritative, let records = owner.workflowRecords(id), let root = records.first else {
                        continue
                    }
                    let analysis = WorkflowAnalysis(visibleRecord(root), tasks: records.dropFirst().map(visibleRecord))
                    analyses.append(analysis)
                    unexplained += analysis.ready
                    seen += records.count
                }
                return false
            }
            reply(analyses.map { $0.progress(causes, at: node.now, timestamp: node.timestamp) })
            return true
        }
    }

    /// Returns the records with as much detail as fits in a message or a registry document.
    private static func trimmedToFit(_ records: [TaskRecord]) -> [TaskRecord] {
        let summaries = records.map(\.summary)
        return summaries.reduce(0) { $0 + $1.cost } > Limits.frameBytes / 2 ? records.map(\.graphSummary) : summaries
    }

    /// Returns the snapshot of a finished workflow to store in the registry, or nil if this node does not own the
    /// workflow.
    func snapshot(ofWorkflow id: TaskID) -> WorkflowSnapshot? {
        owner.workflowRecords(id).flatMap { records in
            WorkflowSnapshot(
                Self.trimmedToFit(records), owner: node.name, in: view, at: node.now, timestamp: node.timestamp)
        }
    }

    /// Adds tasks to a workflow. The reply is nil if it is unknown whether they were committed.
    func extendWorkflow(_ wanted: WorkflowExtensionRequest, _ reply: @escaping @Sendable (ExtensionDecision?) -> Void) {
        guard isAuthoritative, !isDraining else { return reply(.unknown) }
        let number = commits.nextRequestNumber()
        let decision = owner.extendWorkflow(
            wanted.workflow, wanted.specs, ids: wanted.ids, isLastPart: wanted.isLastPart, request: number,
            at: node.now, timestamp: node.timestamp)
        guard decision == .done else { return reply(decision) }
        whenCommitted(number) { reply($0 ? .done : nil) }
        scheduleTurn()
    }

    /// Accepts a workflow into this node's ledger, generating its task IDs.
    func submit(_ draft: WorkflowDraft) async -> Result<[AcceptedTask], OwnerRejection> {
        await withCheckedContinuation { continuation in
            guard let home = owner.home else { return continuation.resume(returning: .failure(.notAnOwner)) }
            let ids = makeIDs(for: home, count: draft.steps.count + 1)
            acceptTasks(draft.specs(ids: ids), ids: ids) { continuation.resume(returning: $0) }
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
