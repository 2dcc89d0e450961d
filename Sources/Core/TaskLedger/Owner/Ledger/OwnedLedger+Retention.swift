import ApusPrimitives

/// Decides which finished tasks of the ledger have to stay. `TaskOwner+Retention.swift` evicts the others.
extension OwnedLedger {
    /// Records that the registry has stored a task's outcome, and returns whether that may allow an eviction.
    mutating func markOutcomeStored(_ record: TaskRecord) -> Bool {
        if record.spec.isWorkflow {
            workflows.markOutcomeStored(record.id)
            if record.stepCount == 0 {
                retention.releaseSteps(of: record.id, in: primary.state)
            } else if retention.retainForRetry(record) {
                return true
            }
        }
        guard retention.markWritten(record) else { return false }
        if let root = record.spec.workflow?.workflow, isRetainedByWorkflow(record) || isRetainedForRetry(root) {
            retention.retainStep(record.id, of: root)
        } else {
            retention.markEvictable(record)
        }
        return true
    }

    /// Marks all stored outcomes as unwritten, and queues them to be written again.
    mutating func rewriteOutcomes() {
        for id in retention.markAllUnwritten(in: primary.state) { primary.whenCommitted(.ended(id)) }
    }

    /// Makes a batch of released steps evictable, and releases the oldest failed workflows that exceed the limits.
    ///
    /// - Parameter budget: The number of workflows that may still be released in this step.
    mutating func releaseExcessWorkflows(limits: Retention, budget: inout Int) {
        if retention.hasReleasedSteps { retention.processReleasedSteps(in: primary.state) }
        // When over the byte limit, failed workflows keep no more tasks than there are other evictable outcomes.
        while budget > 0, let oldest = retention.oldestRetryableWorkflow,
            retention.retryableTaskCount > limits.retryableWorkflowTasks
                || primary.state.usage.outcomeCost > limits.outcomeBytes
                    && retention.retryableTaskCount > retention.evictableCount && !retention.hasReleasedSteps
        {
            budget -= 1
            retention.stopRetainingForRetry(oldest, in: primary.state)
        }
    }

    /// Returns whether a finished task's record must not be evicted yet, because its workflow or its webhook still
    /// needs it.
    @inline(__always)
    func mustRetain(_ record: TaskRecord) -> Bool {
        isRetainedByWorkflow(record) || record.hasPendingCallback
    }

    /// Returns whether the record must not be evicted, because its workflow is unfinished or not yet stored in the
    /// registry.
    @inline(__always)
    func isRetainedByWorkflow(_ record: TaskRecord) -> Bool {
        guard let part = record.spec.workflow, part.workflow != record.id,
            let status = primary.state.status(of: part.workflow)
        else { return false }
        return !status.isFinal || hasRegistry && !workflows.isOutcomeStored(part.workflow)
    }

    /// Returns whether the workflow has failed and its steps are exempt from eviction.
    func isRetainedForRetry(_ root: TaskID) -> Bool { retention.isRetainedForRetry(root, in: primary.state.tasks) }

    /// Returns whether a ledger has too many dead letters or bytes. Dead letters retained for workflows are excluded,
    /// because one large step group would otherwise displace all others.
    func exceedsDeadLetterLimits(_ limits: Retention) -> Bool {
        let count = primary.state.usage.deadLetterCount
        let retainedCount = retention.retainedDeadLetterCount
        guard count > retainedCount else { return false }
        let cost = primary.state.usage.deadLetterCost
        return count - retainedCount > limits.deadLetters
            || cost - cost / count * retainedCount > limits.deadLetterBytes
    }
}
