public import ApusPrimitives

/// Records which tasks may have been lost in a forced failover, because the nodes that held them were absent.
///
/// Normally, a ledger does not take back a task that is older than a task it has purged. After purging any newer task,
/// the new primary would therefore reject the tasks that the absent nodes bring back.
///
/// To prevent that, the new primary records a time range, from the end of its replica to the failover. For 30 days, it
/// takes back each task from that range once. The range is stored like an idempotency key, so that every replica and
/// snapshot has it.
extension OwnedLedger {
    mutating func recordPossiblyLostTaskRange(at now: Instant, timestamp: Timestamp) {
        let ledger = primary.id
        let newest = [primary.state.tasks.newest, primary.state.evictions.highestID].compactMap(\.self).max()
        let marker = KeyBinding(
            name: OrphanedCopy.possiblyLostTasksMarkerKey(of: ledger),
            body: BodyDigest(high: UInt64(clamping: timestamp.milliseconds), low: 0),
            task: newest ?? TaskID(high: 0, low: 0), expiresAt: now + Limits.adoptionMarkerRetention)
        bindKeys([marker])
    }
}

extension LedgerState {
    /// Returns whether the task may have been lost in the ledger's last forced failover, because it was created after
    /// this replica's newest task and before the failover.
    func mayHaveLostTask(_ id: TaskID, in ledger: LedgerID, at now: Instant) -> Bool {
        guard let marker = keys[OrphanedCopy.possiblyLostTasksMarkerKey(of: ledger)], marker.expiresAt > now else {
            return false
        }
        return id > marker.task && UInt64(clamping: id.createdAt.milliseconds) <= marker.body.high
    }
}

extension Limits {
    /// The minimum jump in a ledger's term that identifies a forced failover. An ordinary failover raises the term by
    /// much less.
    public static let forcedFailoverTermGap: UInt64 = 10_000
}
