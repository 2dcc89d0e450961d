import ApusAPIModel
import ApusPrimitives
import ApusService
import ArgumentParser
import Foundation

struct CancelCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cancel", abstract: "Cancel a task, or all tasks that match a filter.",
        discussion: "A waiting task will not run. A running task is asked to stop, and may still complete.")

    @Argument(help: .taskID)
    var id: String?

    @OptionGroup(title: "Filters") var filter: TaskFilterOptions

    @Flag(help: "Cancel all unfinished tasks.")
    var all = false

    @Flag(help: "Count the matching tasks without cancelling them.")
    var dryRun = false

    @OptionGroup var options: CommonOptions

    func validate() throws {
        guard [id != nil, !filter.isEmpty, all].count(where: \.self) == 1 else {
            throw ValidationError("specify exactly one of a task ID, a filter (such as --queue or --type), or --all")
        }
        if dryRun, id != nil { throw ValidationError("--dry-run requires a filter or --all, not a task ID") }
    }

    func run() async throws {
        let client = try options.cluster.makeClient()
        guard let id else { return try await cancelMatchingTasks(using: client) }
        let task = try await client.resolveTaskID(fullOrShort: id)
        let (document, response) = try await client.request(.delete, "/api/tasks/\(task)", as: TaskDocument.self)
        let worker = document.worker.map { " on \($0)" } ?? ""
        options.printResponse(
            response,
            orMessage: document.status == "cancelled"
                ? "Task \(task) cancelled."
                : "Task \(task) is \(statusDisplayText(document.status))\(worker) and was asked to stop.")
    }

    /// Cancels all tasks that match the filter. A node examines a limited number of tasks per request, so the request
    /// is repeated with each new cursor until none remains.
    private func cancelMatchingTasks(using client: ClusterClient) async throws {
        let selection =
            all
            ? [URLQueryItem(name: "all", value: "true")] : try await filter.resolvedQuery(using: client)
        var total: CancelledDocument?
        var cursor: TaskID?
        repeat {
            let query = selection + queryItems([("dry_run", dryRun ? "true" : nil), ("cursor", cursor?.description)])
            let part = try await client.request(
                .delete, requestTarget(path: "/api/tasks", query: query), timeout: .seconds(20),
                as: CancelledDocument.self
            ).document
            total = total?.adding(part) ?? part
            cursor = part.nextCursor
        } while cursor != nil
        guard let total else { return }
        if options.json { return printJSON(JSONWriter.encodedBytes(of: total)) }
        let (waiting, running) = (pluralize(total.cancelled, "task"), pluralize(total.stopping, "running task"))
        printOutput(dryRun ? "Would cancel \(waiting)." : "Cancelled \(waiting).")
        if total.stopping > 0 { printOutput(dryRun ? "Would ask \(running) to stop." : "Asked \(running) to stop.") }
        guard total.missing.isEmpty else { throw CommandFailure(partialOn: total.missing) }
    }
}

extension CommandFailure {
    /// Creates the error for a bulk action that did not cover every node.
    init(partialOn nodes: [String]) {
        self.init(
            "some tasks may have been skipped because of a timeout or failover on \(nodes.joined(separator: ", ")); "
                + "run the command again, or upgrade the node if its version does not support the filter")
    }
}
