import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation

/// The page of one task.
enum TopTaskDetails {
    static func fetch(_ client: WatchClient, _ id: TaskID) async throws -> [String] {
        async let diagnosis = client.get("/api/tasks/\(id)/why", as: TaskExplanationDocument.self)
        async let events = client.get("/api/tasks/\(id)/events", as: TaskEventsDocument.self)
        let task = try await client.get("/api/tasks/\(id)", as: TaskDocument.self)
        // Dropped: the page says that its owner cannot be asked.
        return lines(task, try? await diagnosis, try? await events, terminal: Terminal(descriptor: STDOUT_FILENO))
    }

    /// - Parameters:
    ///   - why, events: nil: its owner cannot be asked.
    static func lines(
        _ task: TaskDocument, _ diagnosis: TaskExplanationDocument?, _ events: TaskEventsDocument?, terminal: Terminal
    )
        -> [String]
    {
        // Without colours, since errors and names are of others, and may hold anything.
        let plain = Terminal(usesColor: false, isInteractive: true, columns: terminal.columns.map { $0 - 1 })
        var lines: [String] = []
        if let diagnosis, !isFinalStatus(task.status) {
            lines += wordWrap(diagnosis.detail, width: plain.columns) + [""]
        }
        // A payload may be a megabyte.
        lines += TaskReport(task: task).lines(terminal: plain).map { truncateText($0, to: 2000) }
        if let events { lines += [""] + EventsText(history: events).lines(terminal: plain) }
        return lines.map { escapeControlCharacters($0, lineEnd: " ") }
    }
}
