import ApusPrimitives

/// Manual retries. Every route (one task, a list of IDs, a filter, a workflow) calls `retry`.
///
/// | Task | Result of a retry |
/// | --- | --- |
/// | a workflow, or a step of a failed or paused workflow | retries the workflow (see `TaskOwner+WorkflowRetry.swift`) |
/// | a step of a running workflow | rejected |
/// | any other step that a compensation may have made obsolete | rejected |
/// | replaced by a newer task | rejected |
/// | any other task that finished unsuccessfully | starts a new run of this task alone |
///
/// `RunTiming` lists what a new run keeps and resets. The new run's tokens are greater than those of all earlier runs.
extension TaskOwner {
    /// Starts a new run of a task or of its workflow, or returns why the retry was rejected.
    ///
    /// - Parameter payloads: Replacement payloads. For a workflow, each payload's `ref` names a step. For any other
    ///   task, there is at most one payload, and its `ref` is empty.
    mutating func retry(
        _ record: TaskRecord, with payloads: [NewPayload], inLedgerAt index: Int, at now: Instant, timestamp: Timestamp
    ) -> TaskChangeDecision {
        guard isVisible(record), !record.hasPendingCallback else { return .unsettled }
        if record.spec.kind == .workflow {
            return retryWorkflow(record, with: payloads, inLedgerAt: index, at: now, timestamp: timestamp)
        }
        if let root = ledgers[index].workflowToRetry(for: record) {
            let named = payloads.map { NewPayload(ref: record.spec.workflow?.ref ?? "", payload: $0.payload) }
            let decision = retry(root, with: named, inLedgerAt: index, at: now, timestamp: timestamp)
            guard decision == .notRetryable || decision == .notEnded else { return decision }
        }
        if let rejection = singleTaskRetryRejection(
            for: record, hasNewPayload: !payloads.isEmpty, inLedgerAt: index, at: now)
        {
            return rejection
        }
        for new in payloads { amendTask(record.id, Amendment(payload: .replaced(new.payload)), inLedgerAt: index) }
        startNewRun(of: record, inLedgerAt: index, at: now, timestamp: timestamp)
        return .done
    }

    private func singleTaskRetryRejection(
        for record: TaskRecord, hasNewPayload: Bool, inLedgerAt index: Int, at now: Instant
    ) -> TaskChangeDecision? {
        if let rejection = ledgers[index].rejectionWhileRetainedByWorkflow(record) { return rejection }
        guard record.status.isFinal else { return .notEnded }
        guard record.status != .completed else { return .completed }
        if let part = record.spec.workflow {
            let root = ledgers[index].primary.state[part.workflow]
            if part.isStep, ledgers[index].mayBeCompensated(record, inWorkflow: root) { return .compensated }
            // A step that waits for a step group cannot be retried alone, because only a running workflow unblocks it.
            if record.spec.join?.group != nil { return .inWorkflow }
            if !part.isStep, let root, record.spec.round != root.run - 1 { return .superseded }
        }
        if record.spec.kind == .signal || !hasNewPayload, ledgers[index].wouldRetryOverrideNewerTask(record, at: now) {
            return .superseded
        }
        return remainingCapacity() > 0 && !ledgers[index].primary.isCongested ? nil : .full
    }

    mutating func startNewRun(
        of record: TaskRecord, timing: RunTiming = RunTiming(), inLedgerAt index: Int, at now: Instant,
        timestamp: Timestamp
    ) {
        ledgers[index].retention.removeForNewRun(record)
        self.appendEvent(
            .retried(record.id, run: record.run + 1, enqueuedAt: now, at: timestamp, timing: timing), inLedgerAt: index)
        // Record the new start and expiry times as an amendment too, which sets their timers and counts as a change.
        let expiry = timing.expires.map { Amendment.Expiry(at: $0, afterSubmission: timing.expiry ?? 0) }
        if timing.due != nil || expiry != nil {
            amendTask(record.id, Amendment(start: timing.due.map { .at($0) }, expiry: expiry), inLedgerAt: index)
        }
    }
}
