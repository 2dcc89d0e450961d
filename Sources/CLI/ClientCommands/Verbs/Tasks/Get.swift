import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct Get: AsyncParsableCommand {
    static let configuration = CommandConfiguration(abstract: "Show a task and its result.")

    @Argument(help: .taskID)
    var id: String

    @Flag(help: "Wait until the task finishes.")
    var wait = false

    @Flag(help: "Wait, and print only the result. Exits with 1 if the task does not complete.")
    var result = false

    @Option(
        help: .time("Show the task as it was at this time: 5m (ago), '2030-01-31 09:00' (local time) or RFC 3339."),
        transform: OptionValue.pastTimeOrSeconds)
    var at: Timestamp?

    @OptionGroup var options: ChangeOptions

    func validate() throws {
        if wait || result, at != nil { throw ValidationError("--at cannot be combined with --wait or --result") }
    }

    func run() async throws {
        let client = try options.cluster.client()
        let id = try await client.resolveTask(id)
        if result { return try await client.printResult(of: id, asTask: options.json) }
        if wait {
            let (task, body) = try await client.outcome(of: id)
            return options.show(task, body: body)
        }
        let target = requestTarget("/api/tasks/\(id)", queryItems([("at", at?.rfc3339)]))
        let (task, answer) = try await client.ask(.get, target, as: TaskDocument.self)
        options.show(task, body: answer.body)
    }
}

extension ChangeOptions {
    func show(_ task: TaskDocument, body: [UInt8]) {
        guard !json else { return ApusClientCommands.say(json: body) }
        ApusClientCommands.say(TaskReport(task: task).lines(terminal: .output))
    }
}

extension ClusterClient {
    /// Waits for a task and prints its result. Throws unless the task completes.
    ///
    /// - Parameter asTask: prints the whole task document instead, even if the task did not complete.
    func printResult(of id: TaskID, asTask: Bool) async throws {
        let (task, body) = try await outcome(of: id)
        if asTask { say(json: body) }
        guard task.status == "completed" else {
            let verb = task.status == "cancelled" ? "was cancelled" : task.status
            throw CommandFailure("task \(id) \(verb)" + (task.error.map { ": \($0.line)" } ?? ""))
        }
        // The API reports both a null result and an unavailable one as null, but only the former is 4 bytes long.
        if task.result == nil, let bytes = task.resultBytes, bytes != 4 {
            throw CommandFailure("task \(id) completed, but its result is unavailable; see `\(calledAs) get \(id)`")
        }
        if !asTask { say(json: task.result?.bytes ?? Array("null".utf8)) }
    }
}
