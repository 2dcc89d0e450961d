import ApusPrimitives

/// Decides which finished tasks of the ledger have to stay. `TaskOwner+Retention.swift` evicts the others.
extension OwnedLedger {
    /// Adds a finished task to the indexes that decide when it is evicted.
    mutating func addOutcome(of record: TaskRecord) {
        retention.addOutcome(of: record)
        if record.isStoredValue { addToTaskFiles(record) }
        // The request of the task that collects the results could arrive after an eviction.
        if !hasRegistry, record.status == .completed, record.spec.startingTask != nil, let end = record.finishedAt {
            retention.keptResults.keep(record.id, until: end + Limits.keptResultPeriod)
        }
    }

    /// Returns whether a dependent task needs this result. Without a registry, a kept workflow needs its steps too.
    mutating func keepsResult(of id: TaskID) -> Bool {
        guard !retention.keptResults.isEmpty else { return false }
        if !hasRegistry, let root = primary.state.tasks.withRecord(id, { $0.spec.workflow?.workflow }) ?? nil {
            retention.keptResults.keep(id, withWorkflow: root)
        }
        return retention.keptResults.contains(id)
    }

    /// Returns whether a finished task's lifetime is over. That of a task's file ends with the task.
    func hasExpired(_ record: TaskRecord, by time: Timestamp) -> Bool {
        guard let end = record.retainedUntil else { return false }
        guard record.isStoredValue, let owner = record.spec.owningTask?.id else { return end <= time }
        return !primary.state.contains(owner) && (end <= time || primary.state.evictions.contains(owner))
    }

    /// Returns when to check an expired task again, or nil if no dependent task can need its result.
    func timeToReconsiderExpiry(ofKeptResult record: TaskRecord, at time: Timestamp) -> Timestamp? {
        if retention.keptResults.contains(record.id) { return time + .seconds(1) }
        // A smaller result is omitted from a dependent task only in the rare case that its total is nearly full.
        guard let end = retention.keptResults.inheritedUntil, time < end,
            record.result?.byteCount ?? 0 > Limits.parentResultsBytes / Limits.dependencies
                || record.spec.startingTask != nil,
            record.finishedAt.map({ $0 + Limits.keptResultPeriod <= end }) == true
        else { return nil }
        return end
    }

    /// Makes the results evictable again that no dependent task has asked for lately.
    mutating func releaseKeptResults(by time: Timestamp, upTo limit: Int) {
        if retention.keptResults.inheritedUntil == nil {
            retention.keptResults.inheritedUntil = time + Limits.keptResultPeriod
        }
        for _ in 0..<limit {
            guard let id = retention.keptResults.popReleasedTask(by: time) else { break }
            if retention.keptResults.setAside.remove(id) != nil, let record = primary.state[id] {
                retention.markEvictable(record)
            }
        }
    }

    mutating func makeKeptResultsEvictable() {
        retention.putBackEvictable(retention.keptResults.setAside.indexSorted())
        retention.keptResults.setAside = []
    }

    /// Records that the Redis registry has stored a task's outcome. Returns whether the retention state changed, so
    /// that the caller should check for tasks to evict.
    mutating func markOutcomeStored(_ record: TaskRecord) -> Bool {
        if record.spec.kind == .workflow {
            workflows.markOutcomeStored(ofWorkflow: record.id)
            if record.stepCount == 0 {
                retention.releaseSteps(ofWorkflow: record.id, in: primary.state)
            } else if retention.tryRetainForRetry(workflow: record) {
                return true
            }
        }
        guard retention.removeFromUnwrittenIfListed(record) else { return false }
        if let root = record.spec.workflow?.workflow, isRetainedByWorkflow(record) || isRetainedForRetry(workflow: root)
        {
            retention.retainStep(record.id, ofWorkflow: root)
        } else {
            retention.markEvictable(record)
            if hasRegistry { retention.largePayloads.addIfLarge(record) }
        }
        return true
    }

    /// Queues all retained outcomes to be written to the Redis registry again.
    mutating func queueOutcomesForRegistryRewrite() {
        for id in retention.markAllNotInRegistry(in: primary.state) { primary.whenCommitted(.ended(id)) }
    }

    /// Makes a batch of steps evictable that their workflows no longer need.
    mutating func markReleasedStepsEvictable() {
        if retention.hasReleasedSteps { retention.markReleasedStepsEvictable(in: primary.state) }
    }

    /// Makes a failed workflow evictable, so that it can no longer be retried.
    mutating func releaseFailedWorkflow(_ root: TaskID) {
        guard isRetainedForRetry(workflow: root), !retention.isUnwritten(root) else { return }
        retention.stopRetainingForRetry(workflow: root, in: primary.state)
    }

    /// Returns whether a finished task's record must not be evicted yet, because its workflow or its webhook still
    /// needs it.
    @inline(__always)
    func mustRetain(_ record: TaskRecord) -> Bool {
        isRetainedByWorkflow(record) || record.hasPendingCallback
    }

    /// Returns whether a workflow's task must not be evicted, because the workflow is unfinished or its outcome is not
    /// yet stored in the Redis registry.
    @inline(__always)
    func isRetainedByWorkflow(_ record: TaskRecord) -> Bool {
        guard let part = record.spec.workflow, part.workflow != record.id,
            let status = primary.state.status(of: part.workflow)
        else { return false }
        return !status.isFinal || hasRegistry && !workflows.isOutcomeStored(ofWorkflow: part.workflow)
    }

    /// Returns why a step cannot be retried or purged on its own yet, or nil if its workflow no longer needs it. A finished
    /// workflow needs it only until the registry has the outcome, so the client should try again.
    func rejectionWhileRetainedByWorkflow(_ record: TaskRecord) -> TaskChangeDecision? {
        guard isRetainedByWorkflow(record), let root = record.spec.workflow?.workflow else { return nil }
        return primary.state.status(of: root)?.isFinal == true ? .unsettled : .inWorkflow
    }

    /// Returns whether a workflow's own record is in the ledger, and is needed neither for the registry nor for a retry.
    func isEvictable(workflow root: TaskID) -> Bool {
        guard let record = primary.state[root], record.status.isFinal, !recovery.awaitsScan(record) else {
            return false
        }
        return !retention.isUnwritten(root) && !isRetainedForRetry(workflow: root)
    }

    /// Returns whether the workflow has failed and its steps are kept so that it can be retried.
    func isRetainedForRetry(workflow root: TaskID) -> Bool {
        retention.isRetainedForRetry(workflow: root, in: primary.state.tasks)
    }

    /// Returns whether the ledger's dead letters exceed a size or an amount of memory. Dead letters that a workflow still
    /// needs are not counted, because one large step group would otherwise displace all other dead letters.
    func deadLettersExceed(bytes: Int, orMemory memory: Int) -> Bool {
        let (count, retainedCount) = (primary.state.usage.deadLetterCount, retention.retainedDeadLetterCount)
        guard count > retainedCount else { return false }
        func unretained(_ total: Int) -> Int { total - total / count * retainedCount }
        return unretained(primary.state.usage.deadLetterCost) > bytes
            || unretained(primary.state.usage.memory.deadLetters) > memory
    }
}
