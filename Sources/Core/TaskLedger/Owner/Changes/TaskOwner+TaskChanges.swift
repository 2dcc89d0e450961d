public import ApusPrimitives
import DequeModule

/// A change that a client requests for a task that is not running.
public enum TaskChange: Hashable, Sendable {
    /// Changes a waiting task's priority, or its delay in milliseconds from now (0 starts it immediately). Nil leaves a
    /// value unchanged.
    case change(priority: Priority?, delay: UInt64?)
    /// Starts a new run of a task that finished unsuccessfully.
    case retry
    /// Deletes a dead letter.
    case purge
    /// Finishes a task that waits for a client. See `TaskOwner+ExternalCompletion.swift`.
    case completeExternally(ExternalCompletion, FencingToken)
    /// Starts a new run with new payloads. Each payload names a workflow step by its ref, or has an empty ref for a
    /// single task.
    case retryWithPayloads([NewPayload])
}

/// The result of a `TaskChange`.
public enum TaskChangeDecision: UInt8, Hashable, Sendable, CaseIterable {
    case done = 1
    case unknown
    /// The task is leased to an executor.
    case running
    /// The task has finished and can no longer be changed.
    case ended
    /// The task has not finished, so it can be neither retried nor purged.
    case notEnded
    /// The task has completed. To run it again, the client must submit it again.
    case completed
    /// The task finished without failing, so it is not a dead letter.
    case notDeadLetter
    /// The task would expire before its new start time.
    case wouldExpire
    /// The node has no capacity for another unfinished task.
    case full
    /// The task's outcome is not committed yet, or its former executor may still start it. The request can be retried
    /// shortly.
    case unsettled
    /// The task is a workflow, or belongs to an unfinished workflow.
    case inWorkflow
    /// The task is completed by a handler, not by a client.
    case notExternallyCompletable
    /// The task's dependencies have not finished.
    case dependenciesPending
    /// The workflow cannot be retried, because some of its steps were evicted or it has reached its retry limit.
    case notRetryable
    /// A new payload names a step that does not exist or has not failed.
    case noSuchFailedStep
    /// The step's workflow may have run compensations, and cannot be retried through this step.
    case compensated
    /// A newer task has replaced this task: a later `replace` submission, signal or run of its workflow.
    case superseded
    /// The capacity for signals and files is used up.
    case storageFull
}

/// Applies clients' changes to tasks that are not running.
///
/// | Change | Waiting | Leased | Completed | Failed | Cancelled or expired |
/// | --- | --- | --- | --- | --- | --- |
/// | change | entry `changed` | running | ended | ended | ended |
/// | retry | notEnded | notEnded | completed | entry `retried` | entry `retried` |
/// | purge | notEnded | notEnded | notDeadLetter | entry `evicted` | notDeadLetter |
///
/// `TaskOwner+ManualRetry.swift` has the further rules for a retry.
extension TaskOwner {
    /// Applies a client's change to a task, or returns why the change was rejected.
    ///
    /// - Parameter request: If the result is `done`, the effect `accepted(request)` follows once the change is
    ///   committed.
    public mutating func applyChange(
        _ requestedChange: TaskChange, for id: TaskID, request: UInt64, at now: Instant, timestamp: Timestamp
    ) -> TaskChangeDecision {
        guard let index = ledgerIndex(of: id) else { return .unknown }
        ensureRecovered(id, in: index)
        guard let record = ledgers[index].primary.state[id] else { return .unknown }
        guard isVisible(record), !record.hasPendingCallback else { return .unsettled }
        let decision =
            switch requestedChange {
            case .change(let priority, let delay):
                changePriorityOrDelay(record, priority, delay, in: index, at: now, timestamp)
            case .retry where record.spec.isWorkflow: TaskChangeDecision.inWorkflow
            case .retry: retry(record, with: [], in: index, at: now, timestamp)
            case .retryWithPayloads(let payloads): retry(record, with: payloads, in: index, at: now, timestamp)
            case .purge: purge(record, in: index)
            case .completeExternally(let completion, let token):
                completeExternally(completion, under: token, for: record, in: index, at: now, timestamp)
            }
        if decision == .done { ledgers[index].deferUntilVisible(.accepted(request: request)) }
        return decision
    }

    private func taskChangeRejection(for record: TaskRecord, delay: UInt64?, at now: Instant) -> TaskChangeDecision? {
        if record.spec.isWorkflow { return .inWorkflow }
        if record.status == .processing { return .running }
        if record.status.isFinal { return .ended }
        if leases.revoked[record.id] != nil { return .unsettled }
        if record.isSuspended, delay == nil { return nil }
        let due = delay.map { now + .milliseconds(Int64($0)) } ?? record.due
        if let due, let expires = record.expires, due >= expires { return .wouldExpire }
        return nil
    }

    private mutating func changePriorityOrDelay(
        _ record: TaskRecord, _ priority: Priority?, _ delay: UInt64?, in index: Int, at now: Instant,
        _ timestamp: Timestamp
    ) -> TaskChangeDecision {
        if let rejection = taskChangeRejection(for: record, delay: delay, at: now) { return rejection }
        let due = delay.map { $0 == 0 && !record.isSuspended ? nil : now + .milliseconds(Int64($0)) } ?? record.due
        self.appendEvent(
            .changed(record.id, priority ?? record.spec.priority, due: due, at: timestamp), in: index)
        guard let changed = ledgers[index].primary.state[record.id], changed.status == record.status else {
            return .done
        }
        switch changed.status {
        case .pending:
            decrementReadyCount(for: record, in: index)
            scheduler.ready.remove(readyItem(for: record, in: ledgers[index].primary.id))
            addToReadyQueue(changed, in: index)
        case .scheduled:
            if let due { ledgers[index].setTimer(at: due, for: record.id) }
        case .blocked:
            if let end = changed.waitDeadline { ledgers[index].setTimer(at: end, for: record.id) }
        case .processing, .completed, .failed, .cancelled, .expired:
            break
        }
        return .done
    }
}
