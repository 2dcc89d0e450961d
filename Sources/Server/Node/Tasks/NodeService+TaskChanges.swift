import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Changing tasks, running them again, dead letters and histories, anywhere in the cluster: the node that is asked forwards
/// to the owner.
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
            // An owner of Apus 1.2 would run the step alone, so it is asked for the workflow first.
            if await hasLowerFeatureLevel(owner, than: Limits.retryRulesFeatureLevel),
                case .applied = try await applyChange(
                    .retryWithPayloads(payloads.map { NewPayload(ref: part.ref, payload: $0.payload) }),
                    to: part.workflow)
            {
                return .applied(try await findTask(id, wait: .zero).get())
            }
        }
        switch await node.call(.changeTask, TaskChangeRequest(task: id, change: change), at: owner, within: .seconds(5))
        {
        case .success(let reply):
            let view = node.view
            let snapshot = reply.record.map {
                TaskSnapshot($0, owner: owner, in: view, at: node.now, timestamp: node.timestamp)
            }
            switch reply.decision {
            case .done where snapshot != nil || change == .purge: return .applied(change == .purge ? nil : snapshot)
            // The retry of its workflow has removed a step that an undone step had added.
            case .done where task.spec.addedBy != nil && change.newPayloads != nil: return .applied(task)
            case .done, .unsettled:
                throw .unavailable(
                    "\(owner) has not confirmed the change; check the task, and try again if it is unchanged")
            // It was there a moment ago.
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
            // If this fails, owners count the steps of workflows as left.
            if await !tasks(matching: workflows).tasks.isEmpty { _ = await enableWorkflowRetries() }
        }
        let query = TaskQuery(
            statuses: [.failed], queue: change.queue, taskType: change.taskType, age: change.age, error: change.error)
        var request = DeadLetterChangeRequest(isPurge: change.isPurge, filter: ListRequest(query, limit: 0))
        request.filter.group = change.group
        (request.filter.endedSince, request.filter.endedBefore) = (change.endedSince, change.endedBefore)
        // No two retries begin in one microsecond by chance.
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
        // Nobody knows what these serve, so nobody knows which tasks are meant.
        guard uncertainNodes.isEmpty else {
            return CancelAllOutcome(cancelled: 0, requested: 0, next: nil, missing: uncertainNodes)
        }
        let request = CancelAllRequest(isDryRun: isDryRun, filter: filter)
        let (responses, missing) = await broadcastChange(
            .cancelAll, request, featureLevel: filter.requiredFeatureLevel, isCommitted: \.isCommitted)
        return CancelAllOutcome(
            cancelled: responses.reduce(0) { $0 + Int(clamping: $1.cancelled) },
            requested: responses.reduce(0) { $0 + Int(clamping: $1.requested) },
            // Others may have gone on to older ones: these are cancelled by then, and are not counted again.
            next: responses.compactMap(\.stoppedAt).max(), missing: missing)
    }

    /// Asks all nodes to change what fits of their own.
    ///
    /// - Returns: what they answer, and whose tasks may have been left out.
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

    // MARK: Histories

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

    /// The history comes from its owner; what does not change, and the result, with the task itself.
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
            await node.call(.inspect, id, at: owner, within: .seconds(2)), at: .request,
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
    /// The same task in an earlier state.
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
