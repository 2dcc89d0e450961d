import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Determines where the large results of owned tasks are stored, and which of them are still needed.
extension OwnedQueue {
    /// The members that can store large results. Nil if this node has no view.
    var resultHolders: ResultHolders? {
        view.map { view in
            let members = placement.replicaCandidates(in: view)
            return ResultHolders(
                // A node with a stalled disk cannot install the view that takes it out of service.
                alive: members.alive.filter { $0.name != node.name || !disk.isStalled }, suspect: members.suspect,
                locations: view.locations { node.zone(of: $0.name) })
        }
    }

    var desiredReplicaCount: Int { max(1, Int(view?.settings.copies ?? 1)) }

    /// The nodes that may store a new large result, and the number of replicas that it needs.
    var resultPlacement: (members: ResultHolders, copies: Int) {
        (resultHolders ?? ResultHolders(alive: [], suspect: [], locations: [:]), desiredReplicaCount)
    }

    /// Returns, for each large result, whether the node `holder` must keep its replica. The decisions are based on the
    /// tasks that this node owns.
    func resultRetentionDecisions(for ids: [ResultID], storedBy holder: StoreHolder) -> [ResultNeed] {
        guard isAuthoritative else { return ids.map { _ in .needed } }
        let repairing = node.resultRepairer.onLoop { $0.repairing }
        // The holder deletes a result that no owner knows, and may have asked a moving ledger's new owner too early.
        let hasLostLedger = mover.isAwaitingSuccessor || failovers.hasRecentlyHandedOverLedger
        return ids.map { id in
            let need = repairing.contains(id) ? .needed : owner.resultRetentionDecision(for: id, heldBy: holder)
            return need == .unknown && hasLostLedger ? .needed : need
        }
    }

}
