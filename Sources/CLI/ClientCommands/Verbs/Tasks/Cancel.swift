import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ArgumentParser
import Foundation

struct Cancel: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Cancel a task, or all tasks that match a filter.",
        discussion: "A waiting task will not run. A running task is asked to stop, and may still complete.")

    @Argument(help: .taskID)
    var id: String?

    @OptionGroup(title: "Filters") var filter: TaskFilter

    @Flag(help: "Cancel all unfinished tasks.")
    var all = false

    @Flag(help: "Count the matching tasks without cancelling them.")
    var dryRun = false

    @OptionGroup var options: ChangeOptions

    func validate() throws {
        guard [id != nil, !filter.isEmpty, all].count(where: \.self) == 1 else {
            throw ValidationError("specify exactly one of a task ID, a filter (such as --queue or --type), or --all")
        }
        if dryRun, id != nil { throw ValidationError("--dry-run requires a filter or --all, not a task ID") }
    }

    func run() async throws {
        let client = try options.cluster.client()
        guard let id else { return try await cancelAll(client) }
        let task = try await client.resolveTask(id)
        let (document, answer) = try await client.ask(.delete, "/api/tasks/\(task)", as: TaskDocument.self)
        let worker = document.worker.map { " on \($0)" } ?? ""
        options.say(
            answer,
            document.status == "cancelled"
                ? "Task \(task) cancelled."
                : "Task \(task) is \(statusText(document.status))\(worker) and was asked to stop.")
    }

    /// A node examines a limited number of tasks per request, so this follows the cursor to the end.
    private func cancelAll(_ client: ClusterClient) async throws {
        let choice = all ? [URLQueryItem(name: "all", value: "true")] : try await filter.resolvedQuery(client)
        var sum: CancelledDocument?
        var cursor: TaskID?
        repeat {
            let query = choice + queryItems([("dry_run", dryRun ? "true" : nil), ("cursor", cursor?.description)])
            let part = try await client.ask(
                .delete, requestTarget("/api/tasks", query), limit: .seconds(20), as: CancelledDocument.self
            ).document
            sum = sum?.adding(part) ?? part
            cursor = part.nextCursor
        } while cursor != nil
        guard let sum else { return }
        if options.json { return say(json: JSONWriter.bytes(of: sum)) }
        let (waiting, running) = (counted(sum.cancelled, "task"), counted(sum.stopping, "running task"))
        say(dryRun ? "Would cancel \(waiting)." : "Cancelled \(waiting).")
        if sum.stopping > 0 { say(dryRun ? "Would ask \(running) to stop." : "Asked \(running) to stop.") }
        guard sum.missing.isEmpty else { throw CommandFailure(partialOn: sum.missing) }
    }
}

extension CommandFailure {
    /// The error for a bulk action that did not cover every node.
    init(partialOn nodes: [String]) {
        self.init(
            "some tasks may have been skipped because of a timeout or failover on \(nodes.joined(separator: ", ")); "
                + "run the command again, or upgrade the node if its version does not support the filter")
    }
}
