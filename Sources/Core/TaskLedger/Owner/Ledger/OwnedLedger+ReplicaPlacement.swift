import ApusPrimitives

/// Chooses the nodes that hold the ledger's secondaries.
extension OwnedLedger {
    /// Starts copying the ledger to another node (a learner) if the ledger needs another replica. Also requests the
    /// removal of a slow replica that has been replaced.
    ///
    /// - Parameters:
    ///   - me: This node, which already holds the primary's copy.
    ///   - incoming: The node to which the ledger or one of its replicas is moving, if any.
    mutating func adjustSecondaries(
        localNode me: NodeName, candidates: [StoreHolder], suspects: [StoreHolder], incoming: StoreHolder?,
        targetCopyCount: Int,
        at now: Instant, isLinked: (NodeName) -> Bool, rank: (LedgerID, [StoreHolder]) -> [StoreHolder],
        into effects: inout [ReplicationEffect]
    ) {
        let secondaries = primary.secondaries
        let liveSecondaries = secondaries.filter { candidates.contains($0) || suspects.contains($0) }
        func isSlow(_ replica: StoreHolder) -> Bool { primary.slowSecondaries.isMarkedSlow(replica.name, at: now) }
        if liveSecondaries.count + 1 > targetCopyCount,
            let slow = liveSecondaries.first(where: { isSlow($0) && $0 != incoming })
        {
            primary.requestRemoval(ofSecondary: slow, into: &effects)
        }
        guard primary.learner == nil else { return }
        if let incoming, candidates.contains(incoming), isLinked(incoming.name), !secondaries.contains(incoming) {
            return primary.addLearner(incoming)
        }
        // A removed replica is deleted once the ledger has enough others.
        if secondaries.count + 1 >= targetCopyCount { primary.removedSecondaries = [] }
        guard liveSecondaries.count(where: { !isSlow($0) }) + 1 < targetCopyCount else { return }
        let eligible = candidates.filter { candidate in
            candidate.name != me && isLinked(candidate.name) && !secondaries.contains { $0.name == candidate.name }
        }
        let fast = eligible.filter { !primary.slowSecondaries.isAvoided($0.name, at: now) }
        let choices = fast.isEmpty && liveSecondaries.count + 1 < targetCopyCount ? eligible : fast
        guard !choices.isEmpty, let learner = nextReplicaCandidate(among: rank(primary.id, choices)) else { return }
        primary.addLearner(learner)
    }

    private func nextReplicaCandidate(among eligible: [StoreHolder]) -> StoreHolder? {
        let failed = primary.failedLearners
        // Prefer nodes on which copying the ledger has not failed before. Among those, prefer a node that recently held
        // a replica, because it has few entries to catch up on.
        let untried = eligible.filter { !failed.contains($0.name) }
        return untried.first { primary.removedSecondaries.contains($0) } ?? untried.first
            ?? eligible.min { failed.firstIndex(of: $0.name) ?? 0 < failed.firstIndex(of: $1.name) ?? 0 }
    }
}
