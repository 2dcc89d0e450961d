import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Raises the cluster to `Limits.featureLevel` if pinned shards would otherwise leave a node without its
/// share of the idempotency keys. The level prevents a rollback, so a few pinned shards are no reason to raise it.
final class PinnedShardMonitor {
    private let node: NodeContext
    /// When to raise the level. Nil while it is not needed.
    private var due: Instant?

    init(_ node: NodeContext) { self.node = node }

    func check(on queue: isolated OwnedQueue) {
        guard queue.owner.hasShardsPinnedByTwins, queue.view?.hasTooFewLedgersWithKeys == true else { return due = nil }
        if let due {
            guard node.now >= due else { return }
            node.views.onLoop { $0.raiseFeatureLevel(to: Limits.featureLevel) }
        }
        due = node.now + Limits.pinnedShardCheckInterval
    }
}

extension View {
    /// Whether there are more members than ledgers that have at least half of a member's share of the idempotency keys.
    fileprivate var hasTooFewLedgersWithKeys: Bool {
        let memberCount = members.count(where: \.isInService)
        let owners = KeyShard.all(isOrdering: false).map { shards[$0.rawValue] }
        let sizes = Dictionary(grouping: owners) { $0 }.values.map(\.count)
        return memberCount > 1 && sizes.count { 2 * $0 * memberCount >= owners.count } < memberCount
    }
}

extension Limits {
    /// How long shards must stay pinned before the feature level is raised, and the interval between attempts.
    fileprivate static let pinnedShardCheckInterval = Duration.seconds(3)
}
