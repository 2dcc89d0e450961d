import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Tracks under-replicated results of this node's tasks, and holders that have left the cluster.
extension ResultStore {
    /// Returns warnings about under-replicated or unavailable results, which an operator must see before removing
    /// another node.
    func replicationWarnings() -> [String] {
        var warnings: [String] = []
        if underReplicatedCount > 0 {
            warnings.append(
                "\(node.name) is re-replicating \(MessageText.formatCount(underReplicatedCount, "large result")); do not remove another node "
                    + "until this finishes")
        }
        let awaited = stranded.holders.filter { !isPermanentlyLost($0) }.map(\.name.rawValue).sorted()
        if !awaited.isEmpty {
            warnings.append(
                "\(node.name) has \(MessageText.formatCount(stranded.count, "large result")) stored only on nodes that are down (\(awaited.joined(separator: ", "))); restart "
                    + "those nodes with their data directories within \(Limits.resultHolderTimeout.components.seconds / 60) minutes, or the "
                    + "results are considered lost")
        }
        return warnings
    }

    func install(_ view: View, after previous: View?) {
        if absences.count >= Limits.members { absences = [:] }
        for member in previous?.members ?? [] where view.member(member.id.name)?.replica != member.replica {
            absences[member.replica] = node.now
        }
    }

    /// Returns whether an unresponsive holder counts as permanently lost, because no view has listed its store for
    /// `Limits.resultHolderTimeout`.
    func isPermanentlyLost(_ holder: StoreHolder) -> Bool {
        let (view, isAuthoritative) = node.components.queue.onLoop { ($0.view, $0.isAuthoritative) }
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
    /// How long a result's holder may be absent from the view before it counts as lost.
    fileprivate static let resultHolderTimeout = Duration.seconds(600)
}
