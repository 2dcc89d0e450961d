import ApusPrimitives
import ApusSecurity
import ApusViews

/// Statistics for the node's size-limited internal tables, which can fill up through clients, peers or long uptime. The
/// manual's `Metrics.md` describes the tables.
struct TableReport {
    /// All tables, sorted by name.
    let tables: [TableStats]
    /// The names of the tables that are identical on all nodes.
    private let clusterWide: Set<String>

    init(of queue: isolated OwnedQueue) {
        let node = queue.node
        let meter = node.meters.onLoop.tasks
        let own = [
            TableStats(
                "queues_with_metrics", entries: meter.queues.count - 1, limit: node.configuration.metricsQueues),
            queue.replication.tableStats, node.workerPresence.tableStats(at: node.now),
            node.membership.onLoop { $0.tableStats },
            node.results.onLoop { $0.tableStats }, node.tokenless.tableStats(at: node.now),
            queue.workers.notifier.quickWorkers.tableStats,
        ]
        let cluster = Self.clusterWideTableStats(in: queue.view?.settings ?? ClusterSettings(), of: node)
        let others =
            node.workerRequests.onLoop { $0.tableStats } + node.tableStats + cluster
            + node.authenticator.policy.tableStats(at: node.now)
        tables = (own + others).indexSorted { $0.name < $1.name }
        clusterWide = Set(cluster.map(\.name))
    }

    /// Returns warnings about full tables that reject entries. A cluster-wide table produces the same text on every
    /// node.
    func warnings(for node: NodeName) -> [String] {
        tables.compactMap {
            $0.capacityWarning(ownerName: clusterWide.contains($0.name) ? "the cluster" : node.rawValue)
        }
    }

    private static func clusterWideTableStats(in settings: ClusterSettings, of node: NodeContext) -> [TableStats] {
        [
            node.workerRequests.onLoop { $0.typeTableStats },
            TableStats(
                "queue_settings", entries: settings.queues.count, limit: Limits.configuredQueues,
                remedy: "reset the settings of unused queues (PATCH /api/queues/NAME)"),
            TableStats(
                "apps", entries: settings.apps.count, limit: Limits.apps,
                remedy: "delete unused apps (DELETE /api/apps/NAME)"),
            TableStats(
                "schedules", entries: settings.schedules.count, limit: Limits.schedules,
                remedy: "delete unused schedules (DELETE /api/schedules/NAME)"),
            TableStats(
                "subscriptions", entries: settings.subscriptions.count, limit: Limits.subscriptions,
                remedy: "delete unused subscriptions (DELETE /api/subscriptions/NAME)"),
            TableStats(
                "tokens", entries: settings.tokens.count { !$0.hasExpired(at: node.timestamp) }, limit: Limits.tokens,
                remedy: "delete unused tokens (`apus tokens delete NAME`)"),
            TableStats(
                "task_type_settings", entries: settings.types.count, limit: Limits.configuredTypes,
                remedy: "reset the settings of unused task types (PATCH /api/task-types/NAME)"),
        ]
    }
}
