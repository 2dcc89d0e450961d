import ApusAPIModel
import ApusAPIReports
import ApusTaskLedger
import ArgumentParser
import Foundation

struct EventsCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "events", abstract: "Show a task's history of state changes.")

    @Argument(help: .taskID)
    var id: String

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let client = try options.cluster.makeClient()
        let id = try await client.resolveTaskID(fullOrShort: id)
        let (history, response) = try await client.request(
            .get, "/api/tasks/\(id)/events", as: TaskEventsDocument.self)
        if options.json { return printJSON(response.body) }
        printOutput(EventsText(history: history).renderLines(terminal: .output))
    }
}

/// Formats the output of `events ID`.
struct EventsText {
    var history: TaskEventsDocument

    func renderLines(terminal: Terminal) -> [String] {
        var table = TextTable(columns: [
            .init(title: LocalTime.columnTitle("time", withZoneOf: history.events.first?.at)), .init(title: "event"),
            .init(title: "node"),
            .init(title: "run", isRightAligned: true), .init(title: "attempt", isRightAligned: true),
        ])
        table.rows = history.events.map { event in
            [
                TextTable.Cell(LocalTime.formatWithoutZone(event.at)),
                TextTable.Cell(event.event, TaskReport.color(forStatus: event.event)),
                TextTable.Cell(event.node ?? "-"), TextTable.Cell(String(event.run)),
                TextTable.Cell(event.attempt.map(String.init) ?? "-"),
            ]
        }
        let rows = table.renderLines(width: nil, terminal: terminal)
        let width =
            table.renderLines(width: nil, terminal: Terminal(usesColor: false, isInteractive: false)).first?.count ?? 0
        var lines = [rows[0]]
        for (row, event) in zip(rows.dropFirst(), history.events) {
            let detail = detailText(for: event)
            if width + 2 + detail.count <= terminal.columns ?? .max {
                lines.append(detail.isEmpty ? row : "\(row)  \(detail)")
            } else {
                lines +=
                    [row]
                    + wordWrap(detail, width: terminal.columns.map { $0 - 2 }).enumerated().map {
                        $0.offset == 0 ? "  " + $0.element : $0.element
                    }
            }
            lines += (event.error?.logs?.displayLines ?? []).map { "  | " + $0 }
        }
        if history.droppedCount > 0 {
            lines.append(
                "The history no longer includes \(pluralize(history.droppedCount, "earlier attempt or change", plural: "earlier attempts or changes"))."
            )
        }
        return lines
    }

    private func detailText(for event: TaskEventsDocument.Event) -> String {
        if let error = event.error {
            let parsed = ErrorCause(of: TaskFailure(type: error.type, message: error.message, isRetryable: false))
            // If the error has a stack trace, show only its cause and source location, because the full trace would
            // hide the other events. The cause may be missing, because the task's event history stores only the start
            // of a trace.
            guard let location = parsed.location, !parsed.cause.isEmpty || parsed.trace != error.message else {
                return "\(error.type): \(error.message)"
            }
            return error.type + (parsed.cause.isEmpty ? "" : ": \(parsed.cause)") + ", at \(location.text)"
        }
        if let priority = event.priority { return "priority \(priority)" }
        if event.counts == true { return "counts toward the poison task limit" }
        return ""
    }
}
