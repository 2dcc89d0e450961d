public import ApusPrimitives

/// The result of a request to cancel a task.
public enum CancelDecision: Hashable, Sendable {
    /// The task was cancelled and will not run.
    case cancelled
    /// The executor was requested to stop. The task still completes if the attempt succeeds first.
    case requested
    /// The task had already finished.
    case finished
    case unknown
}

extension TaskOwner {
    /// Cancels a task, or requests that its executor stop it.
    ///
    /// - Parameter requestID: Identifies the `accepted` effect that is emitted once the change is committed. No effect
    ///   is emitted if the result is `finished` or `unknown`.
    public mutating func cancel(
        _ id: TaskID, requestID: UInt64, timestamp: Timestamp, into effects: inout [OwnerEffect]
    ) -> CancelDecision {
        guard let index = ledgerIndex(of: id) else { return .unknown }
        recoverTaskIfNotYetScanned(id, inLedgerAt: index)
        guard let record = clientTask(id) else { return .unknown }
        guard !record.status.isFinal else { return .finished }
        defer { ledgers[index].deferUntilVisibleToClients(.accepted(request: requestID)) }
        return cancelOrRequestStop(record, inLedgerAt: index, timestamp: timestamp, into: &effects)
    }

    /// Returns whether a bulk cancellation applies to the task. Bulk cancellations skip workflows, finished tasks and
    /// tasks whose cancellation is already requested.
    public func isBulkCancellable(_ record: TaskRecord) -> Bool {
        !record.status.isFinal && !record.isCancelRequested && record.spec.kind.isCounted
    }

    enum Termination {
        case cancelled
        case expired
    }

    /// Finishes a task as cancelled or expired. Every cancellation and expiry goes through this method, whether it is
    /// caused by a client, a schedule's `replace` policy, a failing workflow or a deadline. Dependent tasks and waiting
    /// clients are updated once the outcome is committed. A task that waits for its nested workflow finishes later.
    mutating func cancelOrExpire(
        _ task: TaskRecord, as reason: Termination, inLedgerAt index: Int, timestamp: Timestamp
    ) {
        guard !task.awaitsNestedWorkflow else {
            return stopNestedWorkflow(of: task, as: reason, inLedgerAt: index, timestamp: timestamp)
        }
        let at = ledgers[index].orderedEndTime(of: task, timestamp: timestamp)
        appendEvent(
            reason == .expired ? .expired(task.id, at: at) : .cancelled(task.id, at: at), inLedgerAt: index,
            afterCommit: .ended(task.id))
    }

    mutating func cancelWorkflow(_ root: TaskRecord, inLedgerAt index: Int, timestamp: Timestamp) {
        if !root.isCancelRequested { appendEvent(.cancelRequested(root.id, at: timestamp), inLedgerAt: index) }
        dirtyWorkflows.insert(root.id)
    }

    /// Cancels an unfinished task immediately if no executor holds it. For a leased task or a workflow, only requests
    /// the cancellation.
    mutating func cancelOrRequestStop(
        _ record: TaskRecord, inLedgerAt index: Int, timestamp: Timestamp, into effects: inout [OwnerEffect]
    ) -> CancelDecision {
        let id = record.id
        if record.spec.kind == .workflow {
            cancelWorkflow(record, inLedgerAt: index, timestamp: timestamp)
            return .requested
        }
        if record.awaitsNestedWorkflow {
            stopNestedWorkflow(of: record, as: .cancelled, inLedgerAt: index, timestamp: timestamp)
            return .requested
        }
        guard record.cancelDecision == .requested, let lease = record.lease else {
            cancelOrExpire(record, as: .cancelled, inLedgerAt: index, timestamp: timestamp)
            return .cancelled
        }
        if !record.isCancelRequested { self.appendEvent(.cancelRequested(id, at: timestamp), inLedgerAt: index) }
        leases.workers.queueWorkerNotification(about: id)
        effects.append(
            .stop(AttemptID(ledger: ledgers[index].primary.id, id: id, token: lease.token), at: lease.holder))
        return .requested
    }
}

extension TaskRecord {
    /// What a cancellation does to this unfinished task. The holder of a fixed lease cannot be contacted, so there is no
    /// report to wait for.
    public var cancelDecision: CancelDecision {
        spec.kind == .workflow || awaitsNestedWorkflow || lease.map { $0.deadline == nil } == true
            ? .requested : .cancelled
    }
}
