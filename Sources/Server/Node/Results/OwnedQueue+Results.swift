import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Determines where the large results of owned tasks are stored, and which of them are still needed.
extension OwnedQueue {
    /// The members that can store large results. Nil if this node has no view.
    var resultHolders: ResultHolders? {
        view.map { view in
            let members = placement.replicaCandidates(in: view)
            return ResultHolders(alive: members.alive.sorted(), suspect: members.suspect.sorted())
        }
    }

    var desiredReplicaCount: Int { max(1, Int(view?.settings.copies ?? 1)) }

    /// The nodes that may store a new large result, and the number of replicas that it needs.
    var resultPlacement: (alive: [StoreHolder], copies: Int) {
        let me = StoreHolder(name: node.name, store: node.profile.store)
        let alive = resultHolders?.alive ?? []
        // If no live member is available to store the result, fall back to this node, so that the result is not lost.
        return (alive.isEmpty ? [me] : alive, desiredReplicaCount)
    }

    /// Returns, for each large result, whether the node `holder` must keep its replica. The decisions are based on the
    /// tasks that this node owns.
    func resultRetentionDecisions(for ids: [ResultID], storedBy holder: StoreHolder) -> [ResultNeed] {
        guard isAuthoritative else { return ids.map { _ in .needed } }
        let repairing = node.results.repairing
        // The holder deletes a result that no owner knows, and may have asked a moving ledger's new owner too early.
        let hasLostLedger = mover.isAwaitingSuccessor || failovers.hasRecentlyHandedOverLedger
        return ids.map { id in
            let need = repairing.contains(id) ? .needed : owner.resultRetentionDecision(for: id, heldBy: holder)
            return need == .unknown && hasLostLedger ? .needed : need
        }
    }

    var repairStatus: RepairStatus {
        RepairStatus(
            underReplicated: UInt64(node.results.countUnderReplicatedResults()),
            isReady: notReadyReason == nil && node.isStartupWaitOver)
    }
}
