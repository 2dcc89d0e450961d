import ApusPrimitives

/// Chooses the nodes that hold the ledger's backup replicas.
extension OwnedLedger {
    /// Starts copying the ledger to another node (a learner) if the ledger needs another replica. Also requests the
    /// removal of a slow replica that has been replaced.
    ///
    /// - Parameters:
    ///   - me: This node, which already holds the primary's copy.
    ///   - nextPrimary: The node that should become the ledger's next primary and therefore needs a replica, if any.
    mutating func adjustBackupReplicas(
        localNode me: NodeName, candidates: [StoreHolder], suspects: [StoreHolder], nextPrimary: StoreHolder?,
        targetCopyCount: Int,
        at now: Instant, isLinked: (NodeName) -> Bool, into effects: inout [ReplicationEffect]
    ) {
        let backups = primary.backups
        let liveBackups = backups.filter { candidates.contains($0) || suspects.contains($0) }
        func isSlow(_ replica: StoreHolder) -> Bool { primary.slowBackups.isMarkedSlow(replica.name, at: now) }
        if liveBackups.count + 1 > targetCopyCount,
            let slow = liveBackups.first(where: { isSlow($0) && $0 != nextPrimary })
        {
            primary.requestRemoval(ofBackup: slow, into: &effects)
        }
        guard primary.learner == nil else { return }
        if let nextPrimary, candidates.contains(nextPrimary), isLinked(nextPrimary.name), !backups.contains(nextPrimary)
        {
            return primary.addLearner(nextPrimary)
        }
        let eligible = candidates.filter { candidate in
            candidate.name != me && isLinked(candidate.name) && !backups.contains { $0.name == candidate.name }
        }
        let fast = eligible.filter { !isSlow($0) }
        if liveBackups.count + 1 < targetCopyCount {
            if let learner = nextReplicaCandidate(among: fast.isEmpty ? eligible : fast) { primary.addLearner(learner) }
        } else if liveBackups.count(where: { !isSlow($0) }) + 1 < targetCopyCount {
            if let learner = nextReplicaCandidate(among: fast) { primary.addLearner(learner) }
        }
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
