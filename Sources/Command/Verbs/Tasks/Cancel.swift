import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ArgumentParser
import Foundation

struct Cancel: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Cancels a task, or all that fit: what waits will not run, and what runs is asked to stop.")

    @Argument(help: "The task's id.")
    var id: String?

    @OptionGroup var filter: TaskFilter

    @Flag(help: "All open tasks, of whatever queue and type.")
    var all = false

    @Flag(help: "Only tells how many there are.")
    var dryRun = false

    @Flag(help: "Prints the answer of `DELETE /api/tasks/ID`, or of `DELETE /api/tasks`, as it is.")
    var json = false

    @OptionGroup var client: ClientOptions

    func validate() throws {
        let isFiltered = !filter.query.isEmpty
        guard [id != nil, isFiltered, all].count(where: \.self) == 1 else {
            throw ValidationError(
                "Say which: an id, a filter (--status, --queue, --type, --schedule, --metadata), or --all.")
        }
        if dryRun, id != nil { throw ValidationError("--dry-run is for a filter, or --all.") }
    }

    func run() async throws {
        guard let id else { return try await cancelAll() }
        let task = try taskID(id)
        let (document, answer) = try await client.client().ask(.delete, "/api/tasks/\(task)", as: TaskDocument.self)
        if json { return say(json: answer.body) }
        if document.status == "cancelled" {
            say("\(task) is cancelled: it will not run")
        } else {
            say("\(task) is \(document.status)\(document.worker.map { " at \($0)" } ?? ""); it was asked to stop")
        }
    }

    /// A node goes through a part of many tasks at a time: nobody at a terminal has to ask for the rest.
    private func cancelAll() async throws {
        let client = try client.client()
        var parts = URLComponents()
        parts.path = "/api/tasks"
        let choice = all ? [URLQueryItem(name: "all", value: "true")] : filter.query
        let trial = dryRun ? [URLQueryItem(name: "dry_run", value: "true")] : []
        var sum: CancelledDocument?
        var cursor: TaskID?
        repeat {
            parts.queryItems =
                choice + trial + (cursor.map { [URLQueryItem(name: "cursor", value: $0.description)] } ?? [])
            let part = try await client.ask(
                .delete, parts.target, limit: .seconds(20), as: CancelledDocument.self
            ).0
            sum = sum?.adding(part) ?? part
            cursor = part.nextCursor
        } while cursor != nil
        guard let sum else { return }
        if json { return say(json: JSONWriter.bytes(of: sum)) }
        let count = "\(sum.cancelled) \(sum.cancelled == 1 ? "task" : "tasks")"
        say(dryRun ? "\(count) would be cancelled" : "\(count) cancelled")
        if sum.stopping > 0 { say("\(sum.stopping) that run \(dryRun ? "would be" : "were") asked to stop") }
        guard sum.missing.isEmpty else {
            say(
                "some may have been left out: try again. These did not answer in time, or their tasks changed owners: "
                    + sum.missing.joined(separator: ", "))
            throw ExitCode(1)
        }
    }
}
