public import ApusPrimitives
import DequeModule

/// What a client wants of a task that does not run.
public enum TaskChange: Hashable, Sendable {
    /// Of a task that waits: another priority, or another time from now in milliseconds (0: at once). Nil stays as it
    /// is.
    case change(priority: Priority?, delay: UInt64?)
    /// Of a task that ended without success: a new run.
    case retry
    /// Of a dead letter: to be forgotten.
    case purge
    /// Of a task that waits for a client. See `Answering`.
    case completeExternally(ExternalCompletion, FencingToken)
    /// A new run with other payloads: of a workflow by the refs of its steps, of a task under the empty ref. See `Mending`.
    case retryWithPayloads([NewPayload])
}

/// What came of a wish.
public enum TaskChangeDecision: UInt8, Hashable, Sendable, CaseIterable {
    case done = 1
    case unknown
    /// An executor has it.
    case running
    /// It has ended: nothing is left to be changed.
    case ended
    /// It has not ended: there is nothing to be run again, and no dead letter.
    case notEnded
    /// It has completed: a client that wants it again submits it again.
    case completed
    /// It ended otherwise than by failing: it is no dead letter.
    case notDeadLetter
    /// It would expire before it may start.
    case wouldExpire
    /// There is no room for another open task.
    case full
    /// Its end is not committed yet, or its former executor may still begin it: a moment later it can be told.
    case unsettled
    /// It is a workflow, or belongs to one that is not over.
    case inWorkflow
    /// A handler completes it, and no client.
    case notExternallyCompletable
    /// The tasks that it depends on have not ended.
    case dependenciesPending
    /// Not all steps of the workflow are kept any more, or it was mended as often as may be.
    case notRetryable
    /// A payload is for a step that the workflow does not have, or that has not failed.
    case noSuchFailedStep
    /// Its workflow may have run compensations, and cannot be retried through this step.
    case compensated
    /// A newer task has taken its place: a later `replace` submission, signal or run of its workflow.
    case superseded
    /// The capacity for signals and files is used up.
    case storageFull
}

/// Carrying out what clients want of tasks that do not run.
///
/// | | waits | has a lease | completed | failed | cancelled, expired |
/// | --- | --- | --- | --- | --- | --- |
/// | change | `changed` | running | ended | ended | ended |
/// | retry | notEnded | notEnded | completed | `retried` | `retried` |
/// | purge | notEnded | notEnded | noLetter | `forgotten` | noLetter |
///
/// `Retrying` has the further rules for a retry.
extension TaskOwner {
    /// - Parameter request: `accepted(request)` follows once the decision is committed, if it is `done`.
    public mutating func applyChange(
        _ requestedChange: TaskChange, for id: TaskID, request: UInt64, at now: Instant, timestamp: Timestamp
    ) -> TaskChangeDecision {
        guard let index = index(of: id) else { return .unknown }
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
        if decision == .done { deferUntilVisible(.accepted(request: request), in: index) }
        return decision
    }

    private func rejection(toChange record: TaskRecord, delay: UInt64?, at now: Instant) -> TaskChangeDecision? {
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
        if let rejection = rejection(toChange: record, delay: delay, at: now) { return rejection }
        let due = delay.map { $0 == 0 && !record.isSuspended ? nil : now + .milliseconds(Int64($0)) } ?? record.due
        self.record(
            .changed(record.id, priority ?? record.spec.priority, due: due, at: timestamp), in: index)
        guard let changed = ledgers[index].primary.state[record.id], changed.status == record.status else {
            return .done
        }
        switch changed.status {
        case .pending:
            decrementReadyCount(for: record, in: index)
            ready.remove(readyItem(for: record, in: ledgers[index].primary.id))
            addToReadyQueue(changed, in: index)
        case .scheduled:
            if let due { setTimer(at: due, for: record.id, in: index) }
        case .blocked:
            if let end = changed.waitDeadline { setTimer(at: end, for: record.id, in: index) }
        case .processing, .completed, .failed, .cancelled, .expired:
            break
        }
        return .done
    }
}
