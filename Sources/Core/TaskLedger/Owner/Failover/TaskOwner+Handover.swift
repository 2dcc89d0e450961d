public import ApusPrimitives

/// Prepares ledgers for a new owner while this node keeps running.
extension TaskOwner {
    /// Starts none of the ledger's tasks before `deadline`, so that its log comes to rest. Returns false if the ledger
    /// is still being taken over.
    public mutating func tryQuiesce(_ ledger: LedgerID, until deadline: Instant) -> Bool {
        guard let index = ledgerIndex(of: ledger), ledgers[index].fencedUntil == nil,
            !ledgers[index].recovery.isScanning
        else { return false }
        scheduler.beginFencingDelay(of: ledger, readyCounts: ledgers[index].readyCountByQueue)
        ledgers[index].quiesce(until: deadline)
        return true
    }

    /// Returns whether every replica has the ledger's whole log, and nothing waits for a commit.
    public func isAtRest(_ ledger: LedgerID, isLinked: (NodeName) -> Bool) -> Bool {
        ledgerIndex(of: ledger).map { ledgers[$0].primary.isIdle(isConnected: isLinked) } ?? false
    }

    /// Revokes the leases of nodes whose attempts still wait for a commit. The secondaries receive these leases even
    /// while this node's disk is stalled, and a new owner would have to assume that an at-most-once task had started.
    public mutating func revokeUncommittedLeases(timestamp: Timestamp) {
        for index in ledgers.indices {
            var attempts: [AttemptID] = []
            var reservations = 0
            ledgers[index].primary.removeUncommittedActions { action in
                if case .start(let assignment) = action {
                    attempts.append(assignment.attempt)
                    reservations += 1
                } else if case .grant(let assignments, _) = action {
                    attempts += assignments.map(\.attempt)
                } else {
                    return false
                }
                return true
            }
            for _ in 0..<reservations { slots.endReservation() }
            for attempt in attempts {
                guard let lease = lease(of: attempt), let record = ledgers[index].primary.state[attempt.id] else {
                    continue
                }
                slots.endIsolation(of: attempt.id)
                revokeUnstartedLease(of: record, lease: lease, inLedgerAt: index, timestamp: timestamp)
            }
        }
    }
}
