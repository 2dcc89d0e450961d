import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Task changes, retries, dead letters and task histories. The node that receives a request forwards it to the task's
/// owner.
extension NodeService {
    func applyChange(_ change: TaskChange, to id: TaskID) async throws(TaskLookupError) -> TaskChangeOutcome {
        if case .retryWithPayloads = change, await raiseFeatureLevel() != nil {
            throw .unavailable("not all nodes have confirmed that they can retry workflows; try again")
        }
        let task = try await findTask(id, wait: .zero).get()
        let owner = task.owner ?? node.name
        if let payloads = change.newPayloads, let part = task.spec.workflow, part.isStep, !task.spec.isSubscriptionTask,
            task.status.isFinal, task.status != .completed
        {
            if let reason = await enableWorkflowRetries() { throw .unavailable(reason) }
            // An owner that runs Apus 1.2 would retry the step alone, so try to retry the whole workflow first.
            if await hasLowerFeatureLevel(owner, than: Limits.retryRulesFeatureLevel),
                case .applied = try await applyChange(
                    .retryWithPayloads(payloads.map { NewPayload(ref: part.ref, payload: $0.payload) }),
                    to: part.workflow)
            {
                return .applied(try await findTask(id, wait: .zero).get())
            }
        }
        switch await node.rpc.call(
            .changeTask, TaskChangeRequest(task: id, change: change), at: owner, within: .seconds(5))
        {
        case .success(let reply):
            let view = node.view
            let snapshot = reply.record.map {
                TaskSnapshot($0, owner: owner, in: view, at: node.now, timestamp: node.timestamp)
            }
            switch reply.decision {
            case .done where snapshot != nil || change == .purge: return .applied(change == .purge ? nil : snapshot)
            // Retrying the workflow removed this step, because the step that had added it was undone.
            case .done where task.spec.addedBy != nil && change.newPayloads != nil: return .applied(task)
            case .done, .unsettled:
                throw .unavailable(
                    "\(owner) has not confirmed the change; check the task, and try again if it is unchanged")
            // The lookup just found the task on this owner, so the task must be moving.
            case .unknown: throw .unavailable("the task is moving to another node; try again")
            case .running, .ended, .notEnded, .completed, .notDeadLetter, .wouldExpire, .full, .inWorkflow,
                .notExternallyCompletable,
                .dependenciesPending, .notRetryable, .noSuchFailedStep, .compensated, .superseded, .storageFull:
                return .rejected(reply.decision, snapshot)
            }
        case .failure(let error) where error.mayHaveArrived:
            throw .unconfirmed("the task's owner, \(owner), did not respond in time; the change may have been applied")
        case .failure(let error):
            throw .unavailable("cannot reach the task's owner, \(owner) (\(error.explanation)); nothing was changed")
        }
    }

    func changeDeadLetters(_ change: DeadLetterChange) async -> DeadLetterChangeOutcome {
        if !change.isPurge, (settings?.featureLevel ?? 0) < Limits.waitsFeatureLevel {
            var workflows = TaskQuery()
            (workflows.listsWorkflows, workflows.limit) = (true, 1)
            // If this fails, the owners report the steps of workflows as `remaining`.
            if await !tasks(matching: workflows).tasks.isEmpty { _ = await enableWorkflowRetries() }
        }
        let query = TaskQuery(
            statuses: [.failed], queue: change.queue, taskType: change.taskType, age: change.age, error: change.error)
        var request = DeadLetterChangeRequest(isPurge: change.isPurge, filter: ListRequest(query, limit: 0))
        request.filter.group = change.group
        (request.filter.endedSince, request.filter.endedBefore) = (change.endedSince, change.endedBefore)
        // The time in microseconds serves as the retry's ID, since two retries are unlikely to start in the same
        // microsecond.
        if !change.isPurge { request.filter.retry = UInt64(clamping: node.scheduler.microsecondsSince1970) }
        let (responses, missing) = await broadcastChange(
            .changeDeadLetters, request, featureLevel: request.filter.requiredFeatureLevel, isCommitted: \.isCommitted)
        var outcome = DeadLetterChangeOutcome(
            changed: responses.reduce(0) { $0 + Int(clamping: $1.changed) },
            remaining: responses.reduce(0) { $0 + Int(clamping: $1.remaining) }, missing: missing)
        outcome.rejected = responses.reduce(0) { $0 + Int(clamping: $1.rejected) }
        outcome.retry = request.filter.retry.map { RetryID(number: $0, count: UInt32(clamping: outcome.changed)) }
        return outcome
    }

    func cancelAll(_ query: TaskQuery, isDryRun: Bool) async -> CancelAllOutcome {
        let (filter, uncertainNodes) = await listRequest(query, limit: 0)
        // These nodes did not report which types they serve, so the filter cannot be evaluated.
        guard uncertainNodes.isEmpty else {
            return CancelAllOutcome(cancelled: 0, requested: 0, next: nil, missing: uncertainNodes)
        }
        let request = CancelAllRequest(isDryRun: isDryRun, filter: filter)
        let (responses, missing) = await broadcastChange(
            .cancelAll, request, featureLevel: filter.requiredFeatureLevel, isCommitted: \.isCommitted)
        return CancelAllOutcome(
            cancelled: responses.reduce(0) { $0 + Int(clamping: $1.cancelled) },
            requested: responses.reduce(0) { $0 + Int(clamping: $1.requested) },
            // Resume from the newest cursor. Older tasks that other owners have already cancelled are not counted
            // again.
            next: responses.compactMap(\.stoppedAt).max(), missing: missing)
    }

    /// Sends a bulk change to all nodes, each of which applies it to its own matching tasks.
    ///
    /// - Returns: the responses, and the nodes whose tasks may have been skipped.
    private func broadcastChange<Request, Reply: LedgerCoveringReply>(
        _ call: Call<Request, Reply>, _ request: Request, featureLevel: UInt64, isCommitted: (Reply) -> Bool
    ) async -> (responses: [Reply], missing: [NodeName]) {
        let (responses, missing) = await callAllNodes(call, request, within: .seconds(10), featureLevel: featureLevel)
        let moved = await uncoveredOwners(in: responses)
        let unsettled = responses.filter { !isCommitted($0.value) }.map(\.key)
        return (Array(responses.values), Set(missing + moved + unsettled).sorted())
    }

    func deadLetterGroups(matching query: TaskQuery) async -> DeadLetterOverview {
        let request = ListRequest(query, limit: 0)
        let (responses, missing) = await queryAllLedgers(
            .deadLetterGroups, request, within: .seconds(5), featureLevel: request.requiredFeatureLevel)
        return DeadLetterOverview(
            groups: responses.values.reduce(into: DeadLetterGroups()) { $0.add($1.groups) }, missing: missing)
    }

    // MARK: Task history

    func diagnosis(of id: TaskID) async throws(TaskLookupError) -> TaskDiagnosis {
        let (inspection, _, owner) = try await queryOwner(of: id) { await inspectTask(id, at: $1) }
        let record = inspection.record
        let snapshot = TaskSnapshot(
            record, owner: owner, in: node.view, at: node.now, timestamp: node.timestamp)
        var explanation = await explainTask(inspection, snapshot, owner)
        explanation.waiting = await waitReason(inspection.cause, of: snapshot)
        return TaskDiagnosis(
            task: snapshot, transitions: record.transitions(acceptedBy: inspection.accepter),
            truncatedCount: Int(record.history.truncatedCount), explanation: explanation)
    }

    /// Reconstructs a task's earlier state. The history comes from the owner, and the immutable fields and the result
    /// come from the current snapshot.
    func task(_ id: TaskID, at time: Timestamp) async throws(TaskLookupError) -> HistoricalLookup {
        let (inspection, present, _) = try await queryOwner(of: id) { await inspectTask(id, at: $1) }
        let (now, wallClock) = (node.now, node.timestamp.milliseconds)
        let historicalState = inspection.record.state(at: time) {
            Timestamp(milliseconds: wallClock + ($0 - now).milliseconds)
        }
        switch historicalState {
        case .found(let state): return .found(present.as(state))
        case .notAccepted: return .notAccepted(at: id.createdAt)
        case .notRetained(let since): return .notRetained(since: since)
        }
    }

    func inspectTask(_ id: TaskID, at owner: NodeName) async -> TaskInspection? {
        node.valueOrLog(
            await node.rpc.call(.inspect, id, at: owner, within: .seconds(2)), at: .request,
            Self.incompleteExplanation) ?? nil
    }
}

extension TaskChange {
    /// Nil unless this is a retry.
    fileprivate var newPayloads: [NewPayload]? {
        switch self {
        case .retry: []
        case .retryWithPayloads(let payloads): payloads
        case .change, .purge, .completeExternally: nil
        }
    }
}

extension TaskSnapshot {
    /// Returns this snapshot as it was in an earlier state.
    fileprivate func `as`(_ state: HistoricalTaskState) -> TaskSnapshot {
        let isLast = state.status == status && state.run == run && state.finishedAt == finishedAt
        var earlier = TaskSnapshot(
            id: id, spec: spec, status: state.status, owner: nil, attempt: state.attempt, run: state.run,
            interruptions: state.interruptions, worker: state.worker, createdAt: createdAt,
            startedAt: state.startedAt, finishedAt: state.finishedAt, dueAt: state.due,
            result: isLast ? result : nil, failure: state.failure, isCancelRequested: state.isCancelRequested,
            duplicatesDiscarded: isLast ? duplicatesDiscarded : 0)
        earlier.spec.priority = state.priority
        return earlier
    }
}
