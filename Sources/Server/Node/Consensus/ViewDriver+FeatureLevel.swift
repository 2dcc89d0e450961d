import ApusPrimitives
import ApusViews
import ApusWire

/// Raises the cluster's feature level, and keeps nodes below that level out of the cluster.
///
/// A cluster that an earlier release created may be below `Limits.baseFeatureLevel`. In such a cluster, this node votes
/// and replicates, but neither accepts nor starts tasks (`isConfirmed`) until it has raised the level. No other code
/// therefore needs to ask whether the members can read an entry or a message.
extension ViewDriver {
    /// Asks the voters to raise the cluster to `level`, provided that every member has announced support for it. The
    /// request may be lost, so callers repeat it.
    func raiseFeatureLevel(to level: UInt64) {
        guard !isStopped, let view, view.settings.featureLevel < level,
            view.members.allSatisfy({ node.featureLevel(of: $0.id) ?? 0 >= level })
        else { return }
        // With the level as their ID, the requests of all nodes count as one change.
        let change = SettingsChange(id: level, view: view.number, operation: .featureLevel(level))
        node.rpc.notifyVoters(of: view, about: .change(change))
    }

    /// Raises an older cluster to the base level. If a member is too old for that, stops this node instead, because the
    /// other members can still serve the cluster.
    func requireBaseFeatureLevel() {
        guard let view = lastInstalled, view.settings.featureLevel < Limits.baseFeatureLevel else { return }
        guard let member = view.members.first(where: { node.isTooOld($0.id) }) else {
            return raiseFeatureLevel(to: Limits.baseFeatureLevel)
        }
        node.core.requestStop(
            reason: "\(member.id.name) runs Apus 1.3 or earlier, which cannot share a cluster with this release; "
                + "upgrade all nodes to 1.4 first, or stop all nodes and start them with this release")
    }
}

extension NodeContext {
    /// Returns the feature level that a process has announced, or nil if its announcement has not arrived.
    func featureLevel(of process: NodeID) -> UInt64? {
        process.name == name ? Limits.featureLevel : capabilities.featureLevel(of: process)
    }

    /// Returns whether a process has announced that it cannot read this cluster's data.
    func isTooOld(_ process: NodeID) -> Bool {
        featureLevel(of: process).map { $0 < max(Limits.baseFeatureLevel, settings?.featureLevel ?? 0) } ?? false
    }

    var oldReleaseWarnings: [String] {
        links.peers.values.indexSorted().filter(isTooOld).map {
            "\($0.name) cannot join, because its version of Apus cannot read this cluster's data; "
                + "stop it, and start it with the version that the other nodes run"
        }
    }
}
