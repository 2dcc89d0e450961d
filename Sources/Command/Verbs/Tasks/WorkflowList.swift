import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct WorkflowList: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "Lists workflows of the whole cluster, newest first, and what holds each up.")

    @Option(help: "Only these: running, completed, failed, cancelled (separated by commas).")
    var status: String?

    @Option(help: "Only those with this in their name, id, error or idempotency key.")
    var text: String?

    @Option(help: "Only those that were accepted within this time: 15m, 2h.")
    var since: String?

    @Flag(inversion: .prefixedNo, help: "Only messages of topics, or none of them. (default: both)")
    var messages: Bool?

    @Option(help: "How many at most (1...1000).")
    var limit = 50

    @Flag(help: "Prints the answer of `GET /api/workflows` as it is.")
    var json = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        let now = Timestamp.now
        let (page, answer) = try await client.client().ask(.get, try target(at: now), as: WorkflowListDocument.self)
        if json { return say(json: answer.body) }
        say(Self.lines(of: page, at: now, terminal: .output))
    }

    /// Only what is given is asked for: nodes of earlier versions know no filters.
    func target(at now: Timestamp) throws -> String {
        let after = try since.map { text in
            guard let span = Duration(argument: text), span.milliseconds <= now.milliseconds else {
                throw ValidationError("--since takes a time such as 90s, 15m or 2h, got \"\(text)\".")
            }
            return (now - span).rfc3339
        }
        let fields = [
            ("status", status), ("text", text), ("messages", messages.map { "\($0)" }), ("created_after", after),
            ("limit", String(limit)),
        ]
        var parts = URLComponents()
        parts.path = "/api/workflows"
        parts.queryItems = fields.compactMap { name, value in value.map { URLQueryItem(name: name, value: $0) } }
        return parts.target
    }

    /// On a screen, what holds a workflow up stands below it, since an id leaves no room. In a pipe each has one line.
    static func lines(of page: WorkflowListDocument, at now: Timestamp, terminal: Terminal) -> [String] {
        let isScreen = terminal.columns != nil
        var table = Table(columns: [
            .init(title: "id"), .init(title: "status", isWhole: true),
            .init(title: "age", isRightAligned: true, rank: 2), .init(title: "node", rank: 3), .init(title: "name"),
            .init(title: "steps", isRightAligned: true, rank: 1),
        ])
        if !isScreen { table.columns.append(.init(title: "held up by")) }
        let holds = page.workflows.map { workflow in workflow.heldBy.map { "\($0.name): \($0.text)" } }
        table.rows = zip(page.workflows, holds).map { workflow, hold in
            let name = workflow.name ?? "-"
            return [
                Table.Cell(workflow.id.description), Table.Cell(workflow.status, TaskReport.colour(workflow.status)),
                Table.Cell(age((now - workflow.createdAt).secondsValue)), Table.Cell(workflow.node ?? "-"),
                Table.Cell(isScreen ? clipped(name, 24) : name),
                Table.Cell(workflow.steps.map { "\($0.completed)/\($0.total)" } ?? "-"), Table.Cell(hold ?? "-"),
            ]
        }
        let rows = table.lines(width: terminal.columns, terminal: terminal)
        var lines = [rows[0]]
        for (row, hold) in zip(rows.dropFirst(), holds) {
            lines.append(row)
            guard let hold, let width = terminal.columns else { continue }
            lines += wrapped(hold, width: width - 2).map { "  " + $0 }
        }
        if page.workflows.isEmpty { lines.append("no workflow") }
        if page.next != nil { lines.append("there are more: --limit") }
        if !page.missing.isEmpty {
            lines.append("not listed, since they did not answer: \(page.missing.joined(separator: ", "))")
        }
        return lines
    }
}
