import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusTaskLedger
import ArgumentParser
import Foundation

struct Events: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Show a task's history of state changes.")

    @Argument(help: .taskID)
    var id: String

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        let client = try options.cluster.client()
        let id = try await client.resolveTask(id)
        let (history, answer) = try await client.ask(
            .get, "/api/tasks/\(id)/events", as: EventsDocument.self)
        if options.json { return say(json: answer.body) }
        say(EventsText(history: history).lines(terminal: .output))
    }
}

/// What `events ID` prints.
struct EventsText {
    var history: EventsDocument

    func lines(terminal: Terminal) -> [String] {
        var table = Table(columns: [
            .init(title: LocalTime.title("time", history.events.first?.at)), .init(title: "event"),
            .init(title: "node"),
            .init(title: "run", isRightAligned: true), .init(title: "attempt", isRightAligned: true),
        ])
        table.rows = history.events.map { event in
            [
                Table.Cell(LocalTime.cell(event.at)), Table.Cell(event.event, TaskReport.colour(event.event)),
                Table.Cell(event.node ?? "-"), Table.Cell(String(event.run)),
                Table.Cell(event.attempt.map(String.init) ?? "-"),
            ]
        }
        let rows = table.lines(width: nil, terminal: terminal)
        let width =
            table.lines(width: nil, terminal: Terminal(isColoured: false, isInteractive: false)).first?.count ?? 0
        var lines = [rows[0]]
        for (row, event) in zip(rows.dropFirst(), history.events) {
            let remark = remark(event)
            if width + 2 + remark.count <= terminal.columns ?? .max {
                lines.append(remark.isEmpty ? row : "\(row)  \(remark)")
            } else {
                lines +=
                    [row]
                    + wrapped(remark, width: terminal.columns.map { $0 - 2 }).enumerated().map {
                        $0.offset == 0 ? "  " + $0.element : $0.element
                    }
            }
        }
        if history.cut > 0 {
            lines.append(
                "The history no longer includes \(counted(history.cut, "earlier attempt or change", plural: "earlier attempts or changes"))."
            )
        }
        return lines
    }

    private func remark(_ event: EventsDocument.Event) -> String {
        if let error = event.error {
            let read = ErrorCause(of: TaskFailure(type: error.type, message: error.message, isRetryable: false))
            // A history keeps only the beginning of a trace, which would bury the events. A bare traceback may lack its end.
            guard let place = read.place, !read.cause.isEmpty || read.trace != error.message else {
                return "\(error.type): \(error.message)"
            }
            return error.type + (read.cause.isEmpty ? "" : ": \(read.cause)") + ", at \(place.text)"
        }
        if let priority = event.priority { return "priority \(priority)" }
        if event.counts == true { return "counts toward the poison task limit" }
        return ""
    }
}
