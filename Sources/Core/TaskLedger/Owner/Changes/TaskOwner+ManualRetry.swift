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
    /// - Parameter payloads: New payloads. For a workflow, each names a step by its ref. Any other task takes at most
    ///   one, with an empty ref.
    mutating func retry(
        _ record: TaskRecord, with payloads: [NewPayload], in index: Int, at now: Instant, _ timestamp: Timestamp
    ) -> TaskChangeDecision {
        guard isVisible(record), !record.hasPendingCallback else { return .unsettled }
        if record.spec.isWorkflow { return retryWorkflow(record, with: payloads, in: index, at: now, timestamp) }
        if let root = ledgers[index].workflowToRetry(for: record) {
            guard mayRetryWorkflows else { return .unsettled }
            let named = payloads.map { NewPayload(ref: record.spec.workflow?.ref ?? "", payload: $0.payload) }
            let decision = retry(root, with: named, in: index, at: now, timestamp)
            guard decision == .notRetryable || decision == .notEnded else { return decision }
        }
        if let rejection = singleTaskRetryRejection(for: record, hasNewPayload: !payloads.isEmpty, in: index, at: now) {
            return rejection
        }
        for new in payloads { amendTask(record.id, Amendment(payload: .replaced(new.payload)), in: index) }
        startNewRun(of: record, in: index, at: now, timestamp)
        return .done
    }

    private func singleTaskRetryRejection(
        for record: TaskRecord, hasNewPayload: Bool, in index: Int, at now: Instant
    ) -> TaskChangeDecision? {
        if ledgers[index].isRetainedByWorkflow(record) { return .inWorkflow }
        guard record.status.isFinal else { return .notEnded }
        guard record.status != .completed else { return .completed }
        if let part = record.spec.workflow {
            let root = ledgers[index].primary.state[part.workflow]
            if part.isStep, ledgers[index].mayBeCompensated(record, root) { return .compensated }
            // Only an unfinished workflow releases a step that waits for a group.
            if record.spec.join?.group != nil { return .inWorkflow }
            if !part.isStep, let root, record.spec.round != root.run - 1 { return .superseded }
        }
        if record.spec.isSignal || !hasNewPayload, ledgers[index].isSuperseded(record, at: now) { return .superseded }
        return remainingCapacity > 0 && !ledgers[index].primary.isCongested ? nil : .full
    }

    mutating func startNewRun(
        of record: TaskRecord, timing: RunTiming = RunTiming(), in index: Int, at now: Instant, _ timestamp: Timestamp
    ) {
        ledgers[index].retention.removeForNewRun(record)
        self.appendEvent(
            .retried(record.id, run: record.run + 1, enqueuedAt: now, at: timestamp, timing: timing), in: index)
        // A replica of Apus 1.2 skips `timing`, but applies the same times from an amendment.
        let expiry = timing.expires.map { Amendment.Expiry(at: $0, afterSubmission: timing.expiry ?? 0) }
        if timing.due != nil || expiry != nil {
            amendTask(record.id, Amendment(start: timing.due.map { .at($0) }, expiry: expiry), in: index)
        }
    }
}
