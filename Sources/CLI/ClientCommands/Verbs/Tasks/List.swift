import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct List: AsyncParsableCommand {
    static let configuration = CommandConfiguration(abstract: "List tasks, newest first.")

    @OptionGroup(title: "Filters") var filter: TaskFilter

    @Flag(help: "List only the apus.wait tasks that can be approved or rejected now.")
    var awaitingApproval = false

    @Option(help: "The maximum number of tasks to list, up to \(Limits.pageTasks).")
    var limit = 50

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        let client = try options.cluster.client()
        var query = try await filter.resolvedQuery(client)
        if awaitingApproval { query.append(URLQueryItem(name: "awaiting_approval", value: "true")) }
        let (page, json) = try await client.list("/api/tasks", query, limit: limit, as: TaskListDocument.self)
        if options.json { return say(json: json) }

        var table = Table(columns: [
            .init(title: "id"), .init(title: "status"), .init(title: "type"), .init(title: "queue", rank: 1),
            .init(title: "priority", isRightAligned: true, rank: 2), .init(title: "worker", rank: 3),
            .init(title: "age", isRightAligned: true), .init(title: "reason", rank: 1),
        ])
        let now = Date.now.timeIntervalSince1970
        table.rows = page.tasks.map { task in
            let seconds = now - Double(task.createdAt.milliseconds) / 1000
            let reason = awaitingApproval ? "awaiting approval" : task.waiting.flatMap { WaitReason(name: $0)?.words }
            return [
                Table.Cell(task.id.description), Table.Cell(statusText(task.status), TaskReport.colour(task.status)),
                Table.Cell(clipped(task.taskType, 20)), Table.Cell(clipped(task.queue, 16)), Table.Cell(task.priority),
                Table.Cell(clipped(task.worker ?? "", 16)), Table.Cell(age(seconds)),
                Table.Cell(reason ?? clipped(task.error?.line ?? "", 24)),
            ]
        }
        let rows = table.lines(width: Terminal.output.columns ?? 140, terminal: .output)
        say((page.tasks.isEmpty ? ["No tasks found."] : rows) + page.footer("tasks"))
    }
}
