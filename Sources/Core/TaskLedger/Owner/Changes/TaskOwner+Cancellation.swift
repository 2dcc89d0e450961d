public import ApusPrimitives

/// What came of a wish to cancel.
public enum CancelDecision: Hashable, Sendable {
    /// It will not run.
    case cancelled
    /// Its executor was asked to stop; a success that comes earlier wins.
    case requested
    /// It had ended before.
    case finished
    case unknown
}

extension TaskOwner {
    /// - Parameter request: `accepted(request)` follows once the decision is committed; not for `finished` and `unknown`.
    public mutating func cancel(
        _ id: TaskID, request: UInt64, timestamp: Timestamp, into effects: inout [OwnerEffect]
    ) -> CancelDecision {
        guard let index = index(of: id) else { return .unknown }
        ensureRecovered(id, in: index)
        guard let record = ledgers[index].primary.state[id] else { return .unknown }
        guard !record.status.isFinal else { return .finished }
        defer { deferUntilVisible(.accepted(request: request), in: index) }
        return cancelOrStop(record, in: index, timestamp: timestamp, into: &effects)
    }

    /// Whether a task may be cancelled together with others: workflows are not, nor what was asked to stop before.
    public func isBulkCancellable(_ record: TaskRecord) -> Bool {
        !record.status.isFinal && !record.isCancelRequested && !record.spec.isWorkflow
    }

    enum Termination {
        case cancelled
        case expired
    }

    /// Ends a task without an outcome of its own. Every cancellation and expiry goes through here: by id, by filter, by a
    /// schedule's `replace`, by a failing workflow, or by a deadline. Its consequences follow from the committed end.
    mutating func terminate(_ task: TaskRecord, as reason: Termination, in index: Int, _ timestamp: Timestamp) {
        let at = endTime(of: task, in: index, timestamp)
        record(
            reason == .expired ? .expired(task.id, at: at) : .cancelled(task.id, at: at), in: index,
            then: .ended(task.id))
    }

    mutating func cancelWorkflow(_ root: TaskRecord, in index: Int, timestamp: Timestamp) {
        if !root.isCancelRequested { record(.cancelRequested(root.id, at: timestamp), in: index) }
        dirtyWorkflows.insert(root.id)
    }

    /// Cancels an open task, or has it stopped.
    mutating func cancelOrStop(
        _ record: TaskRecord, in index: Int, timestamp: Timestamp, into effects: inout [OwnerEffect]
    ) -> CancelDecision {
        let id = record.id
        if record.spec.isWorkflow {
            cancelWorkflow(record, in: index, timestamp: timestamp)
            return .requested
        }
        guard let lease = record.lease else {
            terminate(record, as: .cancelled, in: index, timestamp)
            return .cancelled
        }
        if !record.isCancelRequested { self.record(.cancelRequested(id, at: timestamp), in: index) }
        leases.workers.queueNotification(id)
        effects.append(
            .stop(AttemptID(ledger: ledgers[index].primary.id, id: id, token: lease.token), at: lease.holder))
        return .requested
    }
}
