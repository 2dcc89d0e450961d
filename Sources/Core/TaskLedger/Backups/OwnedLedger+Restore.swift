import ApusPrimitives

/// Checks backup entries against the ledger's tasks and keys. `TaskOwner+Restore.swift` describes the rules.
extension OwnedLedger {
    func isRestorableBinding(_ binding: KeyBinding, at now: Instant) -> Bool {
        binding.expiresAt > now && primary.state.keys[binding.name].map { $0.expiresAt <= now } ?? true
    }

    func isUnknownTask(_ id: TaskID) -> Bool {
        !primary.state.contains(id) && !primary.state.evictions.contains(id)
    }

    func awaitsRestoredSteps(ofWorkflow root: TaskID?) -> Bool {
        root.flatMap { primary.state.tasks.withRecord($0) { $0.awaitsSteps } } ?? false
    }

    /// Returns the failure for an unfinished restored task that must not run, or nil if the task may run.
    func failureForRestoredTask(_ task: TaskRecord, at now: Instant, timestamp: Timestamp)
        -> TaskFailure?
    {
        if let other = otherTaskHoldingIdempotencyKey(of: task, at: now, timestamp: timestamp) {
            return TaskFailure(
                type: "replaced",
                message: "the task was restored from a backup, but its idempotency key now belongs to task \(other)",
                isRetryable: false)
        }
        // A task whose start time is still ahead cannot have started since the backup.
        guard task.spec.delivery == .atMostOnce, task.due.map({ $0 <= now }) ?? true else { return nil }
        return TaskFailure(
            type: "interrupted",
            message: "this at-most-once task was restored from a backup and may already have run", isRetryable: false)
    }

    /// Returns the other task to which this task's idempotency key is bound, or nil if there is no conflict. Two tasks
    /// conflict only if their idempotency windows overlap, because a key may be reused after its window.
    func otherTaskHoldingIdempotencyKey(of task: TaskRecord, at now: Instant, timestamp: Timestamp) -> TaskID? {
        guard let name = task.spec.keyName, let window = task.spec.idempotency?.window,
            let bound = primary.state.keys[name], bound.task != task.id
        else { return nil }
        let end = task.id.createdAt + .milliseconds(Int64(clamping: task.spec.delay + window))
        return bound.task.createdAt < end && task.id.createdAt < timestamp + (bound.expiresAt - now) ? bound.task : nil
    }

    /// Records that a restore is in progress, so that tasks whose parents are still missing keep waiting for them. The
    /// marker is stored like an idempotency key, so it survives a failover.
    mutating func recordThatParentsMayBeRestored(at now: Instant) {
        let mark = KeyBinding(
            name: OrphanedCopy.restoreInProgressMarkerKey(of: primary.id), body: BodyDigest(high: 0, low: 0),
            task: TaskID(high: 0, low: 0), expiresAt: now + Limits.restoreGracePeriod)
        bindKeys([mark])
    }
}
