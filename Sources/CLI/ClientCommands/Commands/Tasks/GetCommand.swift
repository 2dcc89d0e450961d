import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct GetCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(commandName: "get", abstract: "Show a task and its result.")

    @Argument(help: .taskID)
    var id: String

    @Flag(help: "Wait until the task finishes.")
    var wait = false

    @Flag(help: "Wait, and print only the result. Exits with 1 if the task does not complete.")
    var result = false

    @Option(
        help: .timeHelp("Show the task as it was at this time: 5m (ago), '2030-01-31 09:00' (local time) or RFC 3339."),
        transform: OptionValue.parseTimeOrAgeAllowingBareSeconds)
    var at: Timestamp?

    @OptionGroup var options: CommonOptions

    func validate() throws {
        if wait || result, at != nil { throw ValidationError("--at cannot be combined with --wait or --result") }
    }

    func run() async throws {
        let client = try options.cluster.makeClient()
        let id = try await client.resolveTaskID(fullOrShort: id)
        if result { return try await client.waitAndPrintResult(of: id, printsWholeTask: options.json) }
        if wait {
            let (task, body) = try await client.waitForOutcome(of: id)
            return options.printTask(task, responseBody: body)
        }
        let target = requestTarget(path: "/api/tasks/\(id)", query: queryItems([("at", at?.rfc3339)]))
        let (task, response) = try await client.request(.get, target, as: TaskDocument.self)
        options.printTask(
            task, responseBody: response.body, queueName: await client.queueDisplayNames(for: [task])[task.queue])
    }
}

extension CommonOptions {
    func printTask(_ task: TaskDocument, responseBody: [UInt8], queueName: String? = nil) {
        guard !json else { return ApusClientCommands.printJSON(responseBody) }
        ApusClientCommands.printOutput(TaskReport(task: task, queueName: queueName).renderLines(terminal: .output))
    }
}

extension ClusterClient {
    /// Waits for a task and prints its result. Throws unless the task completes.
    ///
    /// - Parameter printsWholeTask: If true, prints the whole task document instead, even if the task did not complete.
    func waitAndPrintResult(of id: TaskID, printsWholeTask: Bool) async throws {
        let (task, body) = try await waitForOutcome(of: id)
        if printsWholeTask { printJSON(body) }
        guard task.status == "completed" else {
            let outcome = task.status == "cancelled" ? "was cancelled" : task.status
            throw CommandFailure("task \(id) \(outcome)" + (task.error.map { ": \($0.summaryLine)" } ?? ""))
        }
        // The API returns null for a result that is unavailable, and also for a result that really is `null`. The size
        // distinguishes them, because the JSON text `null` is exactly 4 bytes.
        if task.result == nil, let bytes = task.resultBytes, bytes != 4 {
            throw CommandFailure("task \(id) completed, but its result is unavailable; see `\(programName) get \(id)`")
        }
        if !printsWholeTask { printJSON(task.result?.bytes ?? Array("null".utf8)) }
    }
}
