import ApusPrimitives
import ApusSecurity
import ApusTaskLedger
import ApusViews

extension OwnedQueue {
    /// All tables of this node that clients, peers or time can fill, ascending by name. `Monitoring.md` of the manual says what they are.
    var tables: [TableFigure] {
        let actors = node.colleagues
        let meter = node.meters.onLoop.tasks
        let own = [
            TableFigure(
                "queues_with_metrics", entries: meter.queues.count - 1, limit: node.configuration.metricsQueues),
            refusals.figure(at: node.now), node.attendance.figure(at: node.now), actors.membership.onLoop { $0.figure },
            node.results.figure, node.tokenless.figure(at: node.now),
        ]
        let others =
            actors.desk.onLoop { $0.figures } + node.tables + tablesOfCluster + node.door.keeper.figures(at: node.now)
        return (own + others).sorted { $0.name < $1.name }
    }

    /// Those that all nodes have alike.
    private var tablesOfCluster: [TableFigure] {
        let settings = view?.settings ?? ClusterSettings()
        return [
            node.colleagues.desk.onLoop { $0.figureOfTypes },
            TableFigure(
                "queue_settings", entries: settings.queues.count, limit: Limits.configuredQueues,
                cure: "reset the settings of unused queues (PATCH /api/queues/NAME)"),
            TableFigure(
                "apps", entries: settings.apps.count, limit: Limits.apps,
                cure: "delete unused apps (DELETE /api/apps/NAME)"),
            TableFigure(
                "schedules", entries: settings.schedules.count, limit: Limits.schedules,
                cure: "delete unused schedules (DELETE /api/schedules/NAME)"),
            TableFigure(
                "subscriptions", entries: settings.subscriptions.count, limit: Limits.subscriptions,
                cure: "delete unused subscriptions (DELETE /api/subscriptions/NAME)"),
            TableFigure(
                "tokens", entries: settings.tokens.count { !$0.hasExpired(at: node.timestamp) }, limit: Limits.tokens,
                cure: "delete unused tokens (`apus tokens delete NAME`)"),
            TableFigure(
                "task_type_settings", entries: settings.types.count, limit: Limits.configuredTypes,
                cure: "reset the settings of unused task types (PATCH /api/task-types/NAME)"),
        ]
    }

    /// What a person should know of tables that refuse. What is the same at all nodes is said in the same words.
    var complaintsOfTables: [String] {
        let shared = Set(tablesOfCluster.map(\.name))
        return tables.compactMap { $0.complaint(of: shared.contains($0.name) ? "the cluster" : node.name.rawValue) }
    }
}
