import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Changing tasks, running them again, dead letters and histories, anywhere in the cluster: the node that is asked forwards
/// to the owner.
extension NodeService {
    func carryOut(_ wish: TaskChange, for id: TaskID) async throws(Untold) -> TaskChangeOutcome {
        if case .mend = wish, await useNewWords() != nil {
            throw .unavailable("not all nodes have confirmed that they can retry workflows; try again")
        }
        let task = try await find(id, wait: .zero).get()
        let owner = task.owner ?? node.name
        if let payloads = wish.newPayloads, let part = task.spec.workflow, part.isStep, !task.spec.isOfMessage,
            task.status.isFinal, task.status != .completed
        {
            if let reason = await enableWorkflowRetries() { throw .unavailable(reason) }
            // An owner of Apus 1.2 would run the step alone, so it is asked for the workflow first.
            if await isOlder(owner, than: Limits.vocabularyOfRetryRules),
                case .done = try await carryOut(
                    .mend(payloads.map { NewPayload(ref: part.ref, payload: $0.payload) }), for: part.workflow)
            {
                return .done(try await find(id, wait: .zero).get())
            }
        }
        switch await node.call(.wish, TaskChangeRequest(task: id, wish: wish), at: owner, within: .seconds(5)) {
        case .success(let reply):
            let view = node.view
            let snapshot = reply.record.map {
                TaskSnapshot($0, owner: owner, in: view, at: node.now, timestamp: node.timestamp)
            }
            switch reply.decision {
            case .done where snapshot != nil || wish == .purge: return .done(wish == .purge ? nil : snapshot)
            // The retry of its workflow has removed a step that an undone step had added.
            case .done where task.spec.addedBy != nil && wish.newPayloads != nil: return .done(task)
            case .done, .unsettled:
                throw .unavailable(
                    "\(owner) has not confirmed the change; check the task, and try again if it is unchanged")
            // It was there a moment ago.
            case .unknown: throw .unavailable("the task is moving to another node; try again")
            case .running, .ended, .notEnded, .completed, .noLetter, .wouldExpire, .full, .inWorkflow, .needsNoAnswer,
                .early, .beyondMending, .noSuchFailure, .compensated, .superseded, .storageFull:
                return .refused(reply.decision, snapshot)
            }
        case .failure(let error) where error.mayHaveArrived:
            throw .unconfirmed("the task's owner, \(owner), did not respond in time; the change may have been applied")
        case .failure(let error):
            throw .unavailable("cannot reach the task's owner, \(owner) (\(error.sentence)); nothing was changed")
        }
    }

    func changeDeadLetters(_ sweep: DeadLetterChange) async -> DeadLetterChangeOutcome {
        if !sweep.isPurge, (settings?.vocabulary ?? 0) < Limits.vocabularyOfWaits {
            var workflows = TaskQuery()
            (workflows.isOfWorkflows, workflows.limit) = (true, 1)
            // If this fails, owners count the steps of workflows as left.
            if await !tasks(workflows).tasks.isEmpty { _ = await enableWorkflowRetries() }
        }
        let query = TaskQuery(
            statuses: [.failed], queue: sweep.queue, taskType: sweep.taskType, age: sweep.age, error: sweep.error)
        var request = DeadLetterChangeRequest(isPurge: sweep.isPurge, filter: ListRequest(query, limit: 0))
        request.filter.group = sweep.group
        (request.filter.endedSince, request.filter.endedBefore) = (sweep.endedSince, sweep.endedBefore)
        // No two retries begin in one microsecond by chance.
        if !sweep.isPurge { request.filter.retry = UInt64(clamping: node.scheduler.microsecondsSince1970) }
        let (answers, missing) = await changeAll(
            .sweep, request, vocabulary: request.filter.vocabulary, isCommitted: \.isCommitted)
        var outcome = DeadLetterChangeOutcome(
            done: answers.reduce(0) { $0 + Int(clamping: $1.done) },
            left: answers.reduce(0) { $0 + Int(clamping: $1.left) }, missing: missing)
        outcome.rejected = answers.reduce(0) { $0 + Int(clamping: $1.rejected) }
        outcome.retry = request.filter.retry.map { RetryID(number: $0, count: UInt32(clamping: outcome.done)) }
        return outcome
    }

    func cancelAll(_ query: TaskQuery, isTrial: Bool) async -> CancelAllOutcome {
        let (filter, unsure) = await listRequest(query, limit: 0)
        // Nobody knows what these serve, so nobody knows which tasks are meant.
        guard unsure.isEmpty else { return CancelAllOutcome(cancelled: 0, requested: 0, next: nil, missing: unsure) }
        let request = CancelAllRequest(isTrial: isTrial, filter: filter)
        let (answers, missing) = await changeAll(
            .recall, request, vocabulary: filter.vocabulary, isCommitted: \.isCommitted)
        return CancelAllOutcome(
            cancelled: answers.reduce(0) { $0 + Int(clamping: $1.cancelled) },
            requested: answers.reduce(0) { $0 + Int(clamping: $1.requested) },
            // Others may have gone on to older ones: these are cancelled by then, and are not counted again.
            next: answers.compactMap(\.stoppedAt).max(), missing: missing)
    }

    /// Asks all nodes to change what fits of their own.
    ///
    /// - Returns: what they answer, and whose tasks may have been left out.
    private func changeAll<Request, Reply: LedgerAnswer>(
        _ call: Call<Request, Reply>, _ request: Request, vocabulary: UInt64, isCommitted: (Reply) -> Bool
    ) async -> (answers: [Reply], missing: [NodeName]) {
        let (answers, missing) = await callAll(call, request, within: .seconds(10), vocabulary: vocabulary)
        let moved = await uncovered(by: answers)
        let unsettled = answers.filter { !isCommitted($0.value) }.map(\.key)
        return (Array(answers.values), Set(missing + moved + unsettled).sorted())
    }

    func letterGroups(_ query: TaskQuery) async -> DeadLetterOverview {
        let request = ListRequest(query, limit: 0)
        let (answers, missing) = await lookEverywhere(
            .groups, request, within: .seconds(5), vocabulary: request.vocabulary)
        return DeadLetterOverview(
            groups: answers.values.reduce(into: DeadLetterGroups()) { $0.add($1.groups) }, missing: missing)
    }

    // MARK: Histories

    func story(of id: TaskID) async throws(Untold) -> TaskStory {
        let (inspection, _, owner) = try await ownersWord(on: id) { await inspect(id, at: $1) }
        let record = inspection.record
        let snapshot = TaskSnapshot(
            record, owner: owner, in: node.view, at: node.now, timestamp: node.timestamp)
        var explanation = await explain(inspection, snapshot, owner)
        explanation.waiting = await waitReason(inspection.cause, of: snapshot)
        return TaskStory(
            task: snapshot, transitions: record.transitions(acceptedBy: inspection.accepter),
            cut: Int(record.history.cut), explanation: explanation)
    }

    /// The history comes from its owner; what does not change, and the result, with the task itself.
    func task(_ id: TaskID, at time: Timestamp) async throws(Untold) -> EarlierLookup {
        let (inspection, present, _) = try await ownersWord(on: id) { await inspect(id, at: $1) }
        let (now, wallClock) = (node.now, node.timestamp.milliseconds)
        let then = inspection.record.state(at: time) {
            Timestamp(milliseconds: wallClock + ($0 - now).milliseconds)
        }
        switch then {
        case .found(let state): return .found(present.as(state))
        case .notAccepted: return .notAccepted(at: id.createdAt)
        case .notKept(let since): return .notKept(since: since)
        }
    }

    func inspect(_ id: TaskID, at owner: NodeName) async -> Inspection? {
        node.value(
            of: await node.call(.inspect, id, at: owner, within: .seconds(2)), at: .question,
            Self.incompleteExplanation) ?? nil
    }
}

extension TaskChange {
    /// Nil unless this is a retry.
    fileprivate var newPayloads: [NewPayload]? {
        switch self {
        case .retry: []
        case .mend(let payloads): payloads
        case .change, .purge, .answer: nil
        }
    }
}

extension TaskSnapshot {
    /// The same task in an earlier state.
    fileprivate func `as`(_ state: EarlierState) -> TaskSnapshot {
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
