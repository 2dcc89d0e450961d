import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Tracks the large results of this node's tasks that have too few replicas, and the nodes that stored such results but
/// have left the cluster.
extension ResultRepairer {
    /// Returns warnings about under-replicated or unavailable results, which an operator must see before removing
    /// another node.
    func replicationWarnings() -> [String] {
        var warnings: [String] = []
        if underReplicatedCount > 0 {
            warnings.append(
                "\(node.name) is re-replicating \(MessageText.formatCount(underReplicatedCount, "large result")); do not remove another node "
                    + "until this finishes")
        }
        let awaited = stranded.holders.filter { !isPermanentlyLost($0) }.map(\.name.rawValue).indexSorted()
        if !awaited.isEmpty {
            warnings.append(
                "\(node.name) has \(MessageText.formatCount(stranded.count, "large result")) stored only on nodes that are down (\(awaited.joined(separator: ", "))); restart "
                    + "those nodes with their data directories within \(Limits.resultHolderTimeout.components.seconds / 60) minutes, or the "
                    + "results are considered lost")
        }
        return warnings
    }

    func install(_ view: View, after previousView: View?) {
        if absences.count >= Limits.members { absences = [:] }
        for member in previousView?.members ?? [] where view.member(member.id.name)?.replica != member.replica {
            absences[member.replica] = node.now
        }
        verifyResultsOfRestartedNodes(in: view, after: previousView)
    }

    /// Verifies the results on nodes that have restarted, because a disk may lose files while its node is down. After a
    /// failover, verifies all results, because the previous primary may not have finished.
    private func verifyResultsOfRestartedNodes(in view: View, after previousView: View?) {
        // Compared by name, because a node with a new store ID may still have a file that the repair lists again.
        let restarted = view.members.filter { previousView?.member($0.id) == nil }.map(\.id.name)
        let hasFailedOver = view.ledgers.contains {
            $0.primary.name == node.name && previousView?.ledger($0.id)?.term != $0.term
        }
        guard hasFailedOver || !restarted.isEmpty else { return }
        let results = node.queue.onLoop { $0.owner.inspector.detachedResults }
        func hasRestarted(_ holder: StoreHolder) -> Bool { restarted.contains(holder.name) }
        verifySoon(results.filter { hasFailedOver || $0.result.holders.contains(where: hasRestarted) }.map(\.id))
    }

    /// Returns whether an unresponsive node that stores results counts as permanently lost, because its store has been
    /// absent from the cluster view for longer than `Limits.resultHolderTimeout`.
    func isPermanentlyLost(_ holder: StoreHolder) -> Bool {
        let (view, isAuthoritative) = node.queue.onLoop { ($0.view, $0.isAuthoritative) }
        guard let view, isAuthoritative, view.member(holder.name)?.replica != holder else {
            absences[holder] = nil
            return false
        }
        let since = absences[holder] ?? node.now
        absences[holder] = since
        return node.now - since > Limits.resultHolderTimeout
    }
}

extension Limits {
    /// How long a node that stores a result may be absent from the cluster view before its replica counts as lost.
    fileprivate static let resultHolderTimeout = Duration.seconds(600)
}
