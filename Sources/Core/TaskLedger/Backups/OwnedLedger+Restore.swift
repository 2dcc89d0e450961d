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

    /// Checks whether an unfinished task from a backup can safely run. Returns nil if so, or else the error with which
    /// the task must fail.
    func failureForRestoredTask(_ task: TaskRecord, at now: Instant, timestamp: Timestamp)
        -> TaskFailure?
    {
        if let other = otherTaskHoldingIdempotencyKey(of: task, at: now, timestamp: timestamp) {
            return TaskFailure(
                type: "replaced",
                message: "the task was restored from a backup, but its idempotency key now belongs to task \(other)",
                isRetryable: false)
        }
        // An at-most-once task must fail, because it may have run since the backup was made. The exception is a task
        // whose start time is still in the future.
        guard task.spec.delivery == .atMostOnce, task.due.map({ $0 <= now }) ?? true else { return nil }
        return TaskFailure(
            type: "interrupted",
            message: "this at-most-once task was restored from a backup and may already have run", isRetryable: false)
    }

    /// Returns the ID of a different task that holds the idempotency key of `task`, or nil if there is no conflict. Two
    /// tasks conflict only if the periods for which they reserve the key overlap, because a key may be reused after it
    /// expires.
    func otherTaskHoldingIdempotencyKey(of task: TaskRecord, at now: Instant, timestamp: Timestamp) -> TaskID? {
        guard let name = task.spec.keyName, let window = task.spec.idempotency?.window,
            let bound = primary.state.keys[name], bound.task != task.id
        else { return nil }
        let end =
            task.id.createdAt + .milliseconds(Int64(clamping: (task.spec.isFIFOMessage ? 0 : task.spec.delay) + window))
        return bound.task.createdAt < end && task.id.createdAt < timestamp + (bound.expiresAt - now) ? bound.task : nil
    }

    /// Records that a restore is in progress, so that restored tasks keep waiting for dependencies (parent tasks) that
    /// are not restored yet. The record is stored like an idempotency key, so it survives a failover.
    mutating func recordThatParentsMayBeRestored(at now: Instant) {
        let mark = KeyBinding(
            name: OrphanedCopy.restoreInProgressMarkerKey(of: primary.id), body: BodyDigest(high: 0, low: 0),
            task: TaskID(high: 0, low: 0), expiresAt: now + Limits.restoreGracePeriod)
        bindKeys([mark])
    }
}
