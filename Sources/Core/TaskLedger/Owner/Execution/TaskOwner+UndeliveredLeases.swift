public import ApusPrimitives

/// Revokes leases whose attempts are known not to have started. Such a lease is no attempt: it uses no retry, does not
/// fail an at-most-once task, and does not count as a receive of a message.
extension TaskOwner {
    /// Revokes leases that never reached their worker and never will.
    public mutating func revokeUndeliveredLeases(_ attempts: [AttemptID], timestamp: Timestamp) {
        for attempt in attempts {
            guard let index = ledgerIndex(of: attempt.ledger), let record = ledgers[index].primary.state[attempt.id],
                let lease = record.lease, lease.token == attempt.token
            else { continue }
            stopTrackingLease(of: attempt.id, inLedgerAt: index)
            revokeUnstartedLease(of: record, lease: lease, inLedgerAt: index, timestamp: timestamp)
        }
    }

    /// Revokes the leases of a grant that never reached the node that requested it.
    ///
    /// - Returns: False if this node does not know all leases of the given ledgers, because it does not own one of them
    ///   or is still scanning it after a failover.
    public mutating func revokeUndeliveredGrant(to holder: NodeID, in ids: [LedgerID], timestamp: Timestamp) -> Bool {
        revokeUndeliveredLeases(leases.workers.attempts(grantedTo: holder), timestamp: timestamp)
        return ids.allSatisfy { ledgerIndex(of: $0).map { !ledgers[$0].recovery.isScanning } ?? false }
    }

    /// - Parameter isReturned: False if the attempt is only presumed not to have started, so that it keeps its number.
    mutating func revokeUnstartedLease(
        of record: TaskRecord, lease: Lease, isReturned: Bool = true, inLedgerAt index: Int, timestamp: Timestamp
    ) {
        guard !record.isCancellationDue else {
            return interruptAttempt(
                of: record, lease: lease, countsAgainstTask: false, inLedgerAt: index, timestamp: timestamp)
        }
        appendEvent(
            .interrupted(record.id, lease.token, isBlamed: false, at: timestamp, isReturned: isReturned),
            inLedgerAt: index)
    }
}

extension Limits {
    /// The time for which a new owner lets no fixed lease expire. An expired lease counts as a receive, so the node that
    /// requested it must first have had time to notice a missing response and revoke it.
    static let revocationGracePeriod = Duration.seconds(4)
}
