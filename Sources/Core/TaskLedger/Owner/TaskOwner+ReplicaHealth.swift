public import ApusPrimitives

/// Tracks which nodes are unsuitable for the replicas of this node's ledgers.
extension TaskOwner {
    /// Records that a replica has acknowledged a request that was sent at `sentAt`.
    public mutating func recordResponseTime(
        ofReplica name: NodeName, of ledger: LedgerID, sentAt: Instant, at now: Instant
    ) {
        guard let index = ledgerIndex(of: ledger) else { return }
        ledgers[index].primary.recordResponseTime(of: name, sentAt: sentAt, at: now)
    }

    /// Returns whether the node was recently slow or failed as a replica of the ledger.
    public func isAvoided(_ name: NodeName, asReplicaOf ledger: LedgerID, at now: Instant) -> Bool {
        ledgerIndex(of: ledger).map { ledgers[$0].primary.slowSecondaries.isAvoided(name, at: now) } ?? false
    }

    /// Stops copying the ledger to a node, unless that node is a secondary or is about to become one.
    public mutating func cancelLearner(_ name: NodeName, of ledger: LedgerID) {
        if let index = ledgerIndex(of: ledger) { ledgers[index].primary.removeLearner(name) }
    }
}
