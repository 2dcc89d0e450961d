import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// Cancellations and changes, which this node forwards to the owners of the tasks.
extension NodeTaskService {
    func cancel(_ id: TaskID) async throws(TaskLookupError) -> CancelOutcome {
        try await node.taskFinder.retryWhileMoving { () async throws(TaskLookupError) in try await cancelAtOwner(id) }
    }

    private func cancelAtOwner(_ id: TaskID) async throws(TaskLookupError) -> CancelOutcome {
        let task = try await node.taskFinder.findTask(id, wait: .zero).requireSnapshot()
        guard !task.status.isFinal else { return .finished(task) }
        let owner = task.owner ?? node.name
        let reply: CancelReply
        switch await node.rpc.call(.cancel, id, at: owner, within: .seconds(5)) {
        case .success(let received): reply = received
        case .failure(let error) where error.mayHaveArrived:
            throw .unconfirmed("the task's owner, \(owner), did not respond in time; the task may have been cancelled")
        case .failure(let error):
            throw .unavailable("cannot reach the task's owner, \(owner) (\(error.explanation)); nothing was changed")
        }
        guard let record = reply.record else {
            // The owner has written the cancellation, so the next primary may commit it even if this owner could not.
            if reply.decision == .cancelled || reply.decision == .requested {
                throw .unconfirmed("\(owner) has not confirmed the cancellation; the task may have been cancelled")
            }
            throw .movingTask
        }
        let snapshot = TaskSnapshot(
            record, owner: owner, in: node.view, at: node.now, timestamp: node.timestamp)
        switch reply.decision {
        case .cancelled: return .cancelled(snapshot)
        case .requested: return .requested(snapshot)
        case .finished: return .finished(snapshot)
        case .unknown: throw .unknown
        }
    }

    func applyChange(_ change: TaskChange, to id: TaskID) async throws(TaskLookupError) -> TaskChangeOutcome {
        let outcome = try await node.taskFinder.retryWhileMoving { () async throws(TaskLookupError) in
            try await applyAtOwner(change, to: id)
        }
        if change.newPayloads != nil, case .applied(let task?) = outcome { await waitForPlaceInOrder(of: task) }
        return outcome
    }

    /// Waits until a retried task's claim has reached its key's home, so that the caller's next retry cannot overtake it.
    private func waitForPlaceInOrder(of task: TaskSnapshot) async {
        guard let claim = task.awaitedClaim, claim.unique == nil, let owner = task.owner else { return }
        let (deadline, reservation) = (node.now + Limits.retryPlacementTimeout, claim.reservationID(of: task.id))
        while node.now < deadline, let view = node.view, let home = view.ledger(view.shards[claim.shard.rawValue]),
            await node.taskFinder.inspectTask(reservation, at: home.primary.name) == nil,
            await node.taskFinder.inspectTask(task.id, at: owner)?.record.isClaimingKey == true
        {
            await node.scheduler.sleep(for: .milliseconds(2))
        }
    }

    private func applyAtOwner(_ change: TaskChange, to id: TaskID) async throws(TaskLookupError) -> TaskChangeOutcome {
        let task = try await node.taskFinder.findTask(id, wait: .zero).requireSnapshot()
        let owner = task.owner ?? node.name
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
            // The retry succeeded, but removed this task. Another step had added this task to the workflow, and the
            // retry undid that step.
            case .done where task.spec.addedBy != nil && change.newPayloads != nil: return .applied(task)
            // An owner that could not commit the change sends no record, so a record proves that it changed nothing.
            case .unsettled where snapshot != nil:
                throw .unavailable("\(owner) cannot change the task yet, so nothing was changed; try again")
            case .done, .unsettled:
                throw .unconfirmed(
                    "\(owner) has not confirmed the change; check the task, and try again if it is unchanged")
            // The lookup above found the task on this owner, but the owner no longer has it. The task must be moving to
            // another node.
            case .unknown: throw .movingTask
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

    func cancelAll(_ query: TaskQuery, isDryRun: Bool) async -> CancelledDocument {
        let (filter, uncertainNodes) = await node.waitReasons.makeListRequest(for: query, limit: 0)
        // Cancel nothing if the task types that some nodes serve (`uncertainNodes`) are unknown, because the filter
        // cannot be evaluated without them.
        guard uncertainNodes.isEmpty else {
            return CancelledDocument(
                isDryRun: isDryRun, cancelled: 0, stopping: 0, nextCursor: nil, missing: uncertainNodes)
        }
        let request = CancelAllRequest(isDryRun: isDryRun, filter: filter)
        let (responses, missing) = await node.fanOut.broadcastChange(
            .cancelAll, request, requiredFeatureLevel: filter.requiredFeatureLevel, isCommitted: \.isCommitted)
        return CancelledDocument(
            isDryRun: isDryRun, cancelled: responses.values.reduce(0) { $0 + Int(clamping: $1.cancelled) },
            stopping: responses.values.reduce(0) { $0 + Int(clamping: $1.requested) },
            // Each owner may stop scanning at a different task. Return the newest of these cursors, so that the next
            // request skips no task. That request may rescan tasks that are already cancelled, but does not count them
            // again.
            nextCursor: responses.values.compactMap(\.stoppedAt).max(), missing: missing)
    }
}

extension TaskChange {
    /// The payloads that a retry replaces, which may be none. Nil if the change is not a retry.
    fileprivate var newPayloads: [NewPayload]? {
        switch self {
        case .retry: []
        case .retryWithPayloads(let payloads): payloads
        case .change, .purge, .completeExternally: nil
        }
    }
}

extension Limits {
    /// How long the response to a retry waits for the home of the task's ordering key.
    fileprivate static let retryPlacementTimeout = Duration.seconds(2)
}
