import ApusPrimitives

/// Chooses the nodes that hold the ledger's backup replicas.
extension OwnedLedger {
    /// Starts copying the ledger to another node (a learner) if the ledger needs another replica. Also requests the
    /// removal of a slow replica that has been replaced.
    ///
    /// - Parameters:
    ///   - me: This node, which already holds the primary's copy.
    ///   - incoming: The node to which the ledger or one of its replicas is moving, if any.
    mutating func adjustBackupReplicas(
        localNode me: NodeName, candidates: [StoreHolder], suspects: [StoreHolder], incoming: StoreHolder?,
        targetCopyCount: Int,
        at now: Instant, isLinked: (NodeName) -> Bool, rank: (LedgerID, [StoreHolder]) -> [StoreHolder],
        into effects: inout [ReplicationEffect]
    ) {
        let backups = primary.backups
        let liveBackups = backups.filter { candidates.contains($0) || suspects.contains($0) }
        func isSlow(_ replica: StoreHolder) -> Bool { primary.slowBackups.isMarkedSlow(replica.name, at: now) }
        if liveBackups.count + 1 > targetCopyCount,
            let slow = liveBackups.first(where: { isSlow($0) && $0 != incoming })
        {
            primary.requestRemoval(ofBackup: slow, into: &effects)
        }
        guard primary.learner == nil else { return }
        if let incoming, candidates.contains(incoming), isLinked(incoming.name), !backups.contains(incoming) {
            return primary.addLearner(incoming)
        }
        // A removed replica is deleted once the ledger has enough others.
        if backups.count + 1 >= targetCopyCount { primary.removedBackups = [] }
        guard liveBackups.count(where: { !isSlow($0) }) + 1 < targetCopyCount else { return }
        let eligible = candidates.filter { candidate in
            candidate.name != me && isLinked(candidate.name) && !backups.contains { $0.name == candidate.name }
        }
        let fast = eligible.filter { !primary.slowBackups.isAvoided($0.name, at: now) }
        let choices = fast.isEmpty && liveBackups.count + 1 < targetCopyCount ? eligible : fast
        guard !choices.isEmpty, let learner = nextReplicaCandidate(among: rank(primary.id, choices)) else { return }
        primary.addLearner(learner)
    }

    private func nextReplicaCandidate(among eligible: [StoreHolder]) -> StoreHolder? {
        let failed = primary.failedLearners
        // Prefer nodes on which copying the ledger has not failed before. Among those, prefer a node that recently held
        // a replica, because it has few entries to catch up on.
        let untried = eligible.filter { !failed.contains($0.name) }
        return untried.first { primary.removedBackups.contains($0) } ?? untried.first
            ?? eligible.min { failed.firstIndex(of: $0.name) ?? 0 < failed.firstIndex(of: $1.name) ?? 0 }
    }
}
