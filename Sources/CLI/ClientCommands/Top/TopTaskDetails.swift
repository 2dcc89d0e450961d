import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation

/// The page of `top` that shows the details of one task.
enum TopTaskDetails {
    static func fetchAndRenderLines(using client: WatchClient, taskID id: TaskID) async throws -> [String] {
        async let diagnosis = client.fetchDocument(at: "/api/tasks/\(id)/why", as: TaskExplanationDocument.self)
        async let events = client.fetchDocument(at: "/api/tasks/\(id)/events", as: TaskEventsDocument.self)
        let task = try await client.fetchDocument(at: "/api/tasks/\(id)", as: TaskDocument.self)
        return renderLines(
            // Dropped: errors from fetching the diagnosis and events, because the page is still useful without them.
            task: task, diagnosis: try? await diagnosis, events: try? await events,
            terminal: Terminal(descriptor: STDOUT_FILENO))
    }

    /// Renders the page. `diagnosis` and `events` are nil if the task's owner is unreachable.
    static func renderLines(
        task: TaskDocument, diagnosis: TaskExplanationDocument?, events: TaskEventsDocument?, terminal: Terminal
    )
        -> [String]
    {
        // Colors are off, because errors and names are untrusted and may contain anything.
        let plain = Terminal(usesColor: false, isInteractive: true, columns: terminal.columns.map { $0 - 1 })
        var lines: [String] = []
        if let diagnosis, !isFinalStatus(task.status) {
            lines += wordWrap(diagnosis.detail, width: plain.columns) + [""]
        }
        // Truncate each line, because a payload can be a megabyte long.
        lines += TaskReport(task: task).renderLines(terminal: plain).map { truncateText($0, to: 2000) }
        if let events { lines += [""] + EventsText(history: events).renderLines(terminal: plain) }
        return lines.map { escapeControlCharacters($0, newlineReplacement: " ") }
    }
}
