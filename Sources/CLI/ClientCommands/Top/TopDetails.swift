import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation

/// The page of one task.
enum TopDetails {
    static func fetch(_ client: WatchClient, _ id: TaskID) async throws -> [String] {
        async let why = client.get("/api/tasks/\(id)/why", as: WhyDocument.self)
        async let events = client.get("/api/tasks/\(id)/events", as: EventsDocument.self)
        let task = try await client.get("/api/tasks/\(id)", as: TaskDocument.self)
        // Dropped: the page says that its owner cannot be asked.
        return lines(task, try? await why, try? await events, terminal: Terminal(descriptor: STDOUT_FILENO))
    }

    /// - Parameters:
    ///   - why, events: nil: its owner cannot be asked.
    static func lines(_ task: TaskDocument, _ why: WhyDocument?, _ events: EventsDocument?, terminal: Terminal)
        -> [String]
    {
        // Without colours, since errors and names are of others, and may hold anything.
        let plain = Terminal(isColoured: false, isInteractive: true, columns: terminal.columns.map { $0 - 1 })
        var lines: [String] = []
        if let why, !isFinal(task.status) { lines += wrapped(why.detail, width: plain.columns) + [""] }
        // A payload may be a megabyte.
        lines += TaskReport(task: task).lines(terminal: plain).map { clipped($0, 2000) }
        if let events { lines += [""] + EventsText(history: events).lines(terminal: plain) }
        return lines.map { printable($0, lineEnd: " ") }
    }
}
