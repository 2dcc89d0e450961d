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
    /// - Parameter request: The effect `accepted(request)` follows once the decision is committed, except for
    ///   `finished` and `unknown`.
    public mutating func cancel(
        _ id: TaskID, request: UInt64, timestamp: Timestamp, into effects: inout [OwnerEffect]
    ) -> CancelDecision {
        guard let index = ledgerIndex(of: id) else { return .unknown }
        ensureRecovered(id, in: index)
        guard let record = ledgers[index].primary.state[id] else { return .unknown }
        guard !record.status.isFinal else { return .finished }
        defer { ledgers[index].deferUntilVisible(.accepted(request: request)) }
        return cancelOrStop(record, in: index, timestamp: timestamp, into: &effects)
    }

    /// Returns whether a bulk cancel applies to the task. It skips workflows, finished tasks and tasks whose
    /// cancellation is already requested.
    public func isBulkCancellable(_ record: TaskRecord) -> Bool {
        !record.status.isFinal && !record.isCancelRequested && !record.spec.isWorkflow
    }

    enum Termination {
        case cancelled
        case expired
    }

    /// Cancels or expires a task. Every cancellation and expiry goes through this method: by ID, by filter, by a
    /// schedule's `replace` policy, by a failing workflow, or by a deadline. All consequences follow from the committed
    /// outcome.
    mutating func cancelOrExpire(_ task: TaskRecord, as reason: Termination, in index: Int, _ timestamp: Timestamp) {
        let at = ledgers[index].endTime(of: task, timestamp)
        appendEvent(
            reason == .expired ? .expired(task.id, at: at) : .cancelled(task.id, at: at), in: index,
            then: .ended(task.id))
    }

    mutating func cancelWorkflow(_ root: TaskRecord, in index: Int, timestamp: Timestamp) {
        if !root.isCancelRequested { appendEvent(.cancelRequested(root.id, at: timestamp), in: index) }
        dirtyWorkflows.insert(root.id)
    }

    /// Cancels an unfinished task without a lease, or requests cancellation of a leased task or a workflow.
    mutating func cancelOrStop(
        _ record: TaskRecord, in index: Int, timestamp: Timestamp, into effects: inout [OwnerEffect]
    ) -> CancelDecision {
        let id = record.id
        if record.spec.isWorkflow {
            cancelWorkflow(record, in: index, timestamp: timestamp)
            return .requested
        }
        guard let lease = record.lease else {
            cancelOrExpire(record, as: .cancelled, in: index, timestamp)
            return .cancelled
        }
        if !record.isCancelRequested { self.appendEvent(.cancelRequested(id, at: timestamp), in: index) }
        leases.workers.queueNotification(id)
        effects.append(
            .stop(AttemptID(ledger: ledgers[index].primary.id, id: id, token: lease.token), at: lease.holder))
        return .requested
    }
}
