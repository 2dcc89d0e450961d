import ApusPrimitives

/// What all ways of leasing a task share: local slots, work stealing and workers.
extension TaskOwner {
    /// Records a task's lease, and counts it toward the limits of the task's queue and key.
    mutating func appendLease(
        _ lease: Lease, of record: TaskRecord, inLedgerAt index: Int, at now: Instant, afterCommit: CommitAction? = nil
    ) {
        appendEvent(.leased(record.id, lease), inLedgerAt: index, afterCommit: afterCommit)
        chargeLimits(forStartOf: record, inLedgerAt: index, at: now)
    }

    /// Returns whether a local slot may start the task only once its lease is committed. Stolen tasks and the tasks of
    /// workers always wait for that.
    ///
    /// An earlier start is safe only if a failover that loses the uncommitted entries does no more than repeat the task.
    /// A committed lease also proves that all earlier entries of the ledger are committed.
    func mustCommitLeaseBeforeStarting(_ record: TaskRecord, inLedgerAt index: Int) -> Bool {
        // The next owner must know of the attempt: to not repeat it, to count it as interrupted, or to count it toward a limit.
        let mustBeRemembered =
            record.spec.delivery == .atMostOnce || record.interruptions > 0
            || ledgers[index].recovery.isInherited(record.id) || limitedKey(of: record.spec) != nil
        return mustBeRemembered || record.isReleasedByEarlierEntries
    }
}

extension TaskRecord {
    /// Whether the task may run only because of other entries of its ledger, which must not be lost once it has started.
    fileprivate var isReleasedByEarlierEntries: Bool {
        // The binding of its key, or the outcome of the previous task with the key.
        if spec.homeShard != nil || spec.keyClaim != nil { return true }
        // The outcomes of the tasks that it has waited for, or reports on.
        if !spec.dependencies.isEmpty || !awaited.isEmpty || awaitsAny || spec.isDelivery { return true }
        // The state of its workflow: a group's steps, or a retry.
        return spec.workflow != nil && (spec.group != nil || spec.join != nil || run > 1 || spec.round > 0)
    }
}
