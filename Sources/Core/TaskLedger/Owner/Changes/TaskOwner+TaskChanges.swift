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
    /// Finishes a task whose outcome comes from a client instead of a handler. See
    /// `TaskOwner+ExternalCompletion.swift`.
    case completeExternally(ExternalCompletion, FencingToken)
    /// Starts a new run with replacement payloads. For a workflow, each payload's `ref` names a step. For a single
    /// task, the `ref` is empty.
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
    /// The task has completed successfully and cannot be retried. The client must submit a new task instead.
    case completed
    /// The task finished without failing, so it is not a dead letter.
    case notDeadLetter
    /// The task would expire before its new start time.
    case wouldExpire
    /// The node has no capacity for another unfinished task.
    case full
    /// The change cannot be applied yet, because the task's outcome is not committed or a former executor may still
    /// start the task. The client can retry the request shortly.
    case unsettled
    /// The task is a workflow, or belongs to an unfinished workflow.
    case inWorkflow
    /// A client tried to complete the task, but only the task's handler can complete it.
    case notExternallyCompletable
    /// The task's dependencies have not finished.
    case dependenciesPending
    /// The workflow cannot be retried, because some of its steps were evicted or it has reached its retry limit.
    case notRetryable
    /// A replacement payload in the retry request names a workflow step that does not exist or has not failed.
    case noSuchFailedStep
    /// The step cannot be retried, because its workflow may already have run compensations that undid earlier steps.
    case compensated
    /// The task cannot be retried, because it was replaced by a later submission with the deduplication policy
    /// `replace`, by a later signal, or by a later run of its workflow.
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
    /// - Parameter requestID: If the result is `done`, identifies the `accepted` effect that is emitted once the change
    ///   is committed.
    public mutating func applyChange(
        _ requestedChange: TaskChange, for id: TaskID, requestID: UInt64, at now: Instant, timestamp: Timestamp
    ) -> TaskChangeDecision {
        guard let index = ledgerIndex(of: id) else { return .unknown }
        recoverTaskIfNotYetScanned(id, inLedgerAt: index)
        guard let record = clientTask(id) else { return .unknown }
        guard isVisible(record), !record.hasPendingCallback else { return .unsettled }
        let decision =
            switch requestedChange {
            case .change(let priority, let delay):
                changePriorityOrDelay(
                    of: record, priority: priority, delayMilliseconds: delay, inLedgerAt: index, at: now,
                    timestamp: timestamp)
            case .retry where record.spec.kind == .workflow: TaskChangeDecision.inWorkflow
            case .retry: retry(record, with: [], inLedgerAt: index, at: now, timestamp: timestamp)
            case .retryWithPayloads(let payloads):
                retry(record, with: payloads, inLedgerAt: index, at: now, timestamp: timestamp)
            case .purge: purgeDeadLetter(record, inLedgerAt: index)
            case .completeExternally(let completion, let token):
                completeExternally(
                    completion, token: token, for: record, inLedgerAt: index, at: now, timestamp: timestamp)
            }
        if decision == .done { ledgers[index].deferUntilVisibleToClients(.accepted(request: requestID)) }
        return decision
    }

    private func taskChangeRejection(for record: TaskRecord, newDelayMilliseconds: UInt64?, at now: Instant)
        -> TaskChangeDecision?
    {
        if record.spec.kind == .workflow { return .inWorkflow }
        if record.status == .processing { return .running }
        if record.status.isFinal { return .ended }
        if leases.revoked[record.id] != nil { return .unsettled }
        if record.isSuspended, newDelayMilliseconds == nil { return nil }
        let due = newDelayMilliseconds.map { now + .milliseconds(Int64($0)) } ?? record.due
        if let due, let expires = record.expires, due >= expires { return .wouldExpire }
        return nil
    }

    private mutating func changePriorityOrDelay(
        of record: TaskRecord, priority: Priority?, delayMilliseconds delay: UInt64?, inLedgerAt index: Int,
        at now: Instant,
        timestamp: Timestamp
    ) -> TaskChangeDecision {
        if let rejection = taskChangeRejection(for: record, newDelayMilliseconds: delay, at: now) { return rejection }
        let due = delay.map { $0 == 0 && !record.isSuspended ? nil : now + .milliseconds(Int64($0)) } ?? record.due
        self.appendEvent(
            .changed(record.id, priority ?? record.spec.priority, due: due, at: timestamp), inLedgerAt: index)
        guard let changed = ledgers[index].primary.state[record.id], changed.status == record.status else {
            return .done
        }
        switch changed.status {
        case .pending:
            decrementReadyCount(for: record, inLedgerAt: index)
            scheduler.ready.remove(readyQueueItem(for: record, in: ledgers[index].primary.id))
            addToReadyQueue(changed, inLedgerAt: index)
        case .scheduled:
            if let due { ledgers[index].setTimer(at: due, for: record.id) }
        case .blocked:
            if let end = changed.waitDeadline { ledgers[index].setTimer(at: end, for: record.id) }
        case .processing, .completed, .failed, .cancelled, .expired:
            break
        }
        return .done
    }

    /// Appends a ledger entry that changes a waiting task's payload or timing, and updates the task's timers.
    mutating func amendTask(_ id: TaskID, _ change: Amendment, inLedgerAt index: Int) {
        let before = ledgers[index].primary.state[id]?.expires
        appendEvent(.amended(id, change), inLedgerAt: index)
        guard let record = ledgers[index].primary.state[id], !record.status.isFinal, record.spec.kind != .reservation
        else {
            return
        }
        if let before, before != record.expires { removeTimer(at: before, for: id, inLedgerAt: index) }
        if let expires = record.expires { ledgers[index].setTimer(at: expires, for: id) }
        if record.status == .scheduled, let due = record.due { ledgers[index].setTimer(at: due, for: id) }
    }
}
