import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct List: AsyncParsableCommand {
    static let configuration = CommandConfiguration(abstract: "Lists tasks of the whole cluster, newest first.")

    @OptionGroup var filter: TaskFilter

    @Option(help: "How many at most (1...1000).")
    var limit = 50

    @Flag(help: "Prints the answer of `GET /api/tasks` as it is.")
    var json = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        var parts = URLComponents()
        parts.path = "/api/tasks"
        let filters = filter.query + [URLQueryItem(name: "limit", value: String(limit))]
        parts.queryItems = filters
        let client = try client.client()
        var (page, answer) = try await client.ask(.get, parts.target, as: TaskListDocument.self)
        if json { return say(json: answer.body) }
        // A node looks at a part of many tasks at a time: nobody at a terminal has to ask for the rest.
        while let cursor = page.searchedUntil, page.tasks.count < limit {
            parts.queryItems = filters + [URLQueryItem(name: "cursor", value: cursor.description)]
            let found = page.tasks
            (page, answer) = try await client.ask(.get, parts.target, as: TaskListDocument.self)
            page.tasks.insert(contentsOf: found, at: 0)
        }
        page.tasks = Array(page.tasks.prefix(limit))

        var table = Table(columns: [
            .init(title: "id"), .init(title: "status"), .init(title: "type"), .init(title: "queue", rank: 1),
            .init(title: "prio", isRightAligned: true, rank: 2), .init(title: "worker", rank: 3),
            .init(title: "age", isRightAligned: true), .init(title: "why", rank: 1),
        ])
        let now = Date.now.timeIntervalSince1970
        table.rows = page.tasks.map { task in
            let seconds = now - Double(task.createdAt.milliseconds) / 1000
            return [
                Table.Cell(task.id.description), Table.Cell(task.status, TaskReport.colour(task.status)),
                Table.Cell(clipped(task.taskType, 20)), Table.Cell(clipped(task.queue, 16)), Table.Cell(task.priority),
                Table.Cell(clipped(task.worker ?? "", 16)), Table.Cell(age(seconds)),
                Table.Cell(task.waiting.flatMap { WaitReason(name: $0)?.words } ?? clipped(task.error?.line ?? "", 24)),
            ]
        }
        say(table.lines(width: Terminal.output.columns ?? 140, terminal: .output))
        if page.tasks.isEmpty { say("no task") }
        if page.nextCursor != nil { say("there are more: --limit") }
        if !page.missing.isEmpty {
            say("not counted, since they did not answer: \(page.missing.joined(separator: ", "))")
        }
    }
}
