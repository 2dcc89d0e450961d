import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct ListCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(commandName: "list", abstract: "List tasks, newest first.")

    @OptionGroup(title: "Filters") var filter: TaskFilterOptions

    @Flag(help: "List only the apus.wait tasks that can be approved or rejected now.")
    var awaitingApproval = false

    @Option(help: "The maximum number of tasks to list, up to \(Limits.pageTasks).")
    var limit = 50

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let client = try options.cluster.makeClient()
        var query = try await filter.resolvedQuery(using: client)
        if awaitingApproval { query.append(URLQueryItem(name: "awaiting_approval", value: "true")) }
        let (page, json) = try await client.fetchAndMergePages(
            "/api/tasks", filter: query, limit: limit, as: TaskListDocument.self)
        if options.json { return printJSON(json) }

        var table = TextTable(columns: [
            .init(title: "id"), .init(title: "status"), .init(title: "type"), .init(title: "queue", dropPriority: 1),
            .init(title: "priority", isRightAligned: true, dropPriority: 2), .init(title: "worker", dropPriority: 3),
            .init(title: "age", isRightAligned: true), .init(title: "reason", dropPriority: 1),
        ])
        let queueNames = await client.queueDisplayNames(for: page.tasks)
        let now = Date.now.timeIntervalSince1970
        table.rows = page.tasks.map { task in
            let seconds = now - Double(task.createdAt.milliseconds) / 1000
            let reason =
                awaitingApproval ? "awaiting approval" : task.waiting.flatMap { WaitReason(name: $0)?.displayName }
            return [
                TextTable.Cell(task.id.description),
                TextTable.Cell(statusDisplayText(task.status), TaskReport.color(forStatus: task.status)),
                TextTable.Cell(truncateText(task.taskType, to: 20)),
                TextTable.Cell(truncateText(queueNames[task.queue] ?? task.queue, to: 16)),
                TextTable.Cell(task.priority),
                TextTable.Cell(truncateText(task.worker ?? "", to: 16)), TextTable.Cell(formatAge(seconds: seconds)),
                TextTable.Cell(reason ?? truncateText(task.error?.summaryLine ?? "", to: 24)),
            ]
        }
        table.insertColumn("fairness key", at: 4, ifAnyOf: page.tasks.map(\.fairnessKey))
        let rows = table.renderLines(width: Terminal.output.columns ?? 140, terminal: .output)
        printOutput((page.tasks.isEmpty ? ["No tasks found."] : rows) + page.footerLines(pluralNoun: "tasks"))
    }
}
