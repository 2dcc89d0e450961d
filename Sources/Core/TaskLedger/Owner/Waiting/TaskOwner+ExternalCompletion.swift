import ApusPrimitives

/// The value or failure with which a client finishes a task that waits for external completion.
public enum ExternalCompletion: Hashable, Sendable {
    case value(TaskResult)
    case failure(TaskFailure)
}

/// Tasks that a client completes: approvals, signals and files. They have the type `TaskSpec.waitType`.
///
/// Such a task is `blocked` until it finishes, and has no lease. The node that receives the client's request generates
/// a token for the completion. A large value is stored under that token, and the node recognizes its own completion by
/// the token if it has to repeat the request to the owner.
///
/// - Only the first completion takes effect. A completion is rejected until the task's dependencies have finished.
/// - The expiry timer also starts when the dependencies have finished, and the owner then writes the expiry time.
/// - A signal is such a task with a deduplication key. Once the signal has a value, the key points to that task for as
///   long as the result is kept. The key is stored before the value, so the ledger never holds a value without its key.
extension TaskOwner {
    private func externalCompletionRejection(token: FencingToken, for record: TaskRecord, inLedgerAt index: Int)
        -> TaskChangeDecision?
    {
        guard record.spec.kind.isCompletedExternally else { return .notExternallyCompletable }
        guard !record.status.isFinal else { return .ended }
        // Reject a token from another run. Also reject a workflow step while the ledger is being scanned after a
        // failover: the step's end time must follow those of earlier steps, which are unknown until the scan completes.
        guard token.run == record.run, !ledgers[index].recovery.isScanning || record.spec.workflow == nil else {
            return .unsettled
        }
        guard record.dependencyState == .satisfied else { return .dependenciesPending }
        return ledgers[index].primary.isCongested ? .full : nil
    }

    mutating func completeExternally(
        _ completion: ExternalCompletion, token: FencingToken, for record: TaskRecord, inLedgerAt index: Int,
        at now: Instant,
        timestamp: Timestamp
    ) -> TaskChangeDecision {
        if let rejection = externalCompletionRejection(token: token, for: record, inLedgerAt: index) {
            return rejection
        }
        if case .value(let result) = completion {
            guard !record.spec.kind.storesValue || canStore(result, for: record, inLedgerAt: index) else {
                return .storageFull
            }
            ledgers[index].bindSignalKey(of: record, at: now)
        }
        appendOutcome(completion, token: token, of: record, inLedgerAt: index, timestamp: timestamp)
        return .done
    }

    /// Finishes a task with an outcome that no attempt has produced.
    mutating func appendOutcome(
        _ completion: ExternalCompletion, token: FencingToken, of record: TaskRecord, inLedgerAt index: Int,
        timestamp: Timestamp
    ) {
        let (id, end) = (record.id, ledgers[index].orderedEndTime(of: record, timestamp: timestamp))
        let event: LedgerEvent =
            switch completion {
            case .value(let result): .completed(id, token, result: result, by: me.name, at: end)
            case .failure(let failure): .failed(id, token, failure, by: nil, at: end)
            }
        appendEvent(event, inLedgerAt: index, afterCommit: .ended(id))
    }

    /// Returns whether the value of a signal or an uploaded file fits the storage limits. Such values are never evicted
    /// early, so a new value is rejected at the limit. Together they may use three quarters of the quota for result
    /// files, which leaves the rest for task results.
    private func canStore(_ value: TaskResult, for record: TaskRecord, inLedgerAt index: Int) -> Bool {
        let cost = ledgers[index].primary.state.usage.storedValues.cost + record.cost + value.cost
        guard cost <= settings.retention.storedValueBytes else { return false }
        guard value.cost <= max(remainingMemoryBytes(forContinuation: true), record.cost) else { return false }
        guard value.detached != nil else { return true }
        let stored = ledgers.map(\.primary.state.usage.storedValues)
        return stored.reduce(value.byteCount) { $0 + $1.fileBytes } <= fileQuota.bytes / 4 * 3
            && stored.reduce(1) { $0 + $1.files } <= fileQuota.count / 4 * 3
    }
}
