import ApusAPIModel
import ArgumentParser
import Foundation

struct Retry: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Begins a new run of a task that has failed, was cancelled, or has expired.")

    @Argument(help: "The task's id.")
    var id: String

    @Option(help: ArgumentHelp("Instead of the payload that it had.", valueName: "json"))
    var payload: String?

    @Flag(help: "Prints the answer of `POST /api/tasks/ID/retry` as it is.")
    var json = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        let id = try taskID(id)
        let body = try payload.map { jsonObject([("payload", try givenJSON($0, as: "the payload"))]) }
        let (task, answer) = try await client.client().ask(
            .post, "/api/tasks/\(id)/retry", body: body, as: TaskDocument.self)
        if json { return say(json: answer.body) }
        say("\(id): run \(task.run) has begun, it is \(task.status) now\(task.node.map { ", owner \($0)" } ?? "")")
    }
}
