import ApusPrimitives
import ApusViews
import ApusWire

/// Raises the cluster to `Limits.featureLevel` once it is unlikely to need the previous release. That release cannot read
/// the cheaper formats in which results are stored from then on.
///
/// - An upgraded cluster can be rolled back for `NodeConfiguration.rollbackPeriod` after its last node was upgraded.
/// - A new cluster has nothing to roll back to. Its founder waits only for the first task, or for
///   `Limits.newClusterPeriod`, so that nodes of both releases can still be started together.
final class RollbackPeriod {
    private let node: NodeContext
    private var endsAt: Instant
    private var isNewCluster = false

    init(_ node: NodeContext) {
        self.node = node
        endsAt = node.now + node.configuration.rollbackPeriod
    }

    func recordNewCluster() { (isNewCluster, endsAt) = (true, node.now + Limits.newClusterPeriod) }

    func recordSubmission() {
        guard isNewCluster else { return }
        (isNewCluster, endsAt) = (false, node.now)
        node.scheduler.executeLater { [self] in raiseLevelIfOver() }
    }

    /// Called periodically, because the request to the voters may be lost.
    func raiseLevelIfOver() {
        guard let view = node.view, view.settings.featureLevel < Limits.featureLevel else { return }
        if view.members.contains(where: { node.featureLevel(of: $0.id) ?? .max < Limits.featureLevel }) {
            (isNewCluster, endsAt) = (false, node.now + node.configuration.rollbackPeriod)
        } else if node.now >= endsAt {
            node.views.onLoop { $0.raiseFeatureLevel(to: Limits.featureLevel) }
        }
    }
}

extension NodeContext {
    /// Whether this node may write data that the previous release cannot read.
    var usesCurrentFormats: Bool { view?.settings.featureLevel ?? 0 >= Limits.featureLevel }
}

extension Limits {
    static let newClusterPeriod = Duration.seconds(10)
}
