public import ApusPrimitives

/// Finishes tasks whose claims were merged into a duplicate. Such a task awaits the duplicate like a parent.
///
/// | The duplicate | With `keep`, the task | With `replace` or `append`, the task |
/// | --- | --- | --- |
/// | completes | completes with a copy of its result | the same |
/// | fails | fails with its error | is cancelled, so that one dead letter has the payloads |
/// | is cancelled or expires | claims the key again | is cancelled |
/// | is withdrawn by its workflow | claims the key again | awaits the task that has the payloads now (`CollectedPayloads.swift`) |
/// | has no stored outcome | fails, or completes with `null` within a fixed period | fails |
extension TaskOwner {
    mutating func finishMergedTask(
        _ record: TaskRecord, with outcome: ParentOutcome, inLedgerAt index: Int, timestamp: Timestamp
    ) {
        guard let claim = record.spec.keyClaim, let other = record.mergedInto else { return }
        let token = FencingToken(run: record.run, term: Term(0), attempt: 1)
        switch (outcome.end, claim.mergesPayloads, claim.unique?.until) {
        case (.completed, _, _) where outcome.result == nil && outcome.resultBytes > 0:
            ledgers[index].claims.resultsToCopy.insertIfAbsent(record.id)
        case (.cancelled, true, _): ledgers[index].claims.successorsToFind.insertIfAbsent(record.id)
        case (.completed, _, _), (.lost, _, .period):
            let result = TaskResult.inline(outcome.result ?? Array("null".utf8))
            appendOutcome(.value(result), token: token, of: record, inLedgerAt: index, timestamp: timestamp)
        case (.failed, false, _), (.lost, _, _):
            let lost = TaskFailure(
                type: "dependency_failed",
                message:
                    "this task was merged into task \(other), whose result expired (result_ttl) before it was copied",
                isRetryable: false)
            appendOutcome(
                .failure(outcome.failure ?? lost), token: token, of: record, inLedgerAt: index, timestamp: timestamp)
        case (_, true, _): cancelOrExpire(record, as: .cancelled, inLedgerAt: index, timestamp: timestamp)
        case (_, false, _):
            // The home may have missed the cancellation, and would merge this task again for the rest of a fixed period.
            // No reservation has run 0, so this release cannot end a later run of the duplicate.
            let status = ClaimantStatus(task: other, run: 0, phase: .abandoned)
            ledgers[index].claims.add(KeyRelease(claim: claim, status: status))
            var change = Amendment()
            change.claimState = .waiting
            amendTask(record.id, change, inLedgerAt: index)
        }
    }

    /// Returns the next merged task whose duplicate's result the caller must copy, and pass to `finishResultCopy`.
    public mutating func takeResultToCopy() -> TaskRecord? { takeUnfinishedTask(from: \.resultsToCopy) }

    /// Returns the next merged task whose duplicate was cancelled. The caller must find out whether that has a successor,
    /// and call `finishSuccessorSearch`.
    public mutating func takeTaskSeekingSuccessor() -> TaskRecord? { takeUnfinishedTask(from: \.successorsToFind) }

    private mutating func takeUnfinishedTask(from list: WritableKeyPath<ClaimTracker, SortedChunks<TaskID>>)
        -> TaskRecord?
    {
        for index in ledgers.indices {
            while let id = ledgers[index].claims[keyPath: list].popFirst() {
                guard let record = ledgers[index].primary.state[id], !record.status.isFinal else { continue }
                return record
            }
        }
        return nil
    }

    /// Makes a merged task await its duplicate's successor, or cancels it if there is none. If that is unknown, looks up
    /// the duplicate again.
    public mutating func finishSuccessorSearch(for task: TaskRecord, hasSuccessor: Bool?, timestamp: Timestamp) {
        guard let (index, record) = ledgers.findTask(task.id, extracting: { $0 }), !record.status.isFinal,
            let other = record.mergedInto, other == task.mergedInto
        else { return }
        guard let hasSuccessor, !ledgers[index].recovery.isScanning else {
            return parents.addChildren(CollectionOfOne(record.id), of: other)
        }
        guard hasSuccessor else {
            return cancelOrExpire(record, as: .cancelled, inLedgerAt: index, timestamp: timestamp)
        }
        let successor = TaskID(successorOf: other, run: 1)
        var change = Amendment()
        change.claimState = .merged(into: successor)
        parents.addChildren(CollectionOfOne(record.id), of: successor)
        amendTask(record.id, change, inLedgerAt: index)
    }

    /// Completes a merged task, or looks up its duplicate again if `copy` is nil.
    public mutating func finishResultCopy(
        _ copy: (ExternalCompletion, FencingToken)?, for id: TaskID, timestamp: Timestamp
    ) {
        guard let (index, record) = ledgers.findTask(id, extracting: { $0 }), !record.status.isFinal,
            let other = record.mergedInto
        else { return }
        guard let (result, token) = copy, token.run == record.run, !ledgers[index].recovery.isScanning else {
            return parents.addChildren(CollectionOfOne(id), of: other)
        }
        appendOutcome(result, token: token, of: record, inLedgerAt: index, timestamp: timestamp)
    }
}
