import ApusAPIModel
import ArgumentParser
import Foundation

struct RetryCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "retry", abstract: "Retry a failed, cancelled or expired task.")

    @Argument(help: .taskID)
    var id: String

    @Option(help: .jsonHelp(describing: "A new payload", default: "unchanged"))
    var payload: String?

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let body = try payload.map { JSONFields("payload", try readJSONArgument($0, describedAs: "the payload")).bytes }
        let client = try options.cluster.makeClient()
        let id = try await client.resolveTaskID(fullOrShort: id)
        let (task, response) = try await client.request(
            .post, "/api/tasks/\(id)/retry", body: body, as: TaskDocument.self)
        options.printResponse(
            response, orMessage: "Task \(id) is \(statusDisplayText(task.status)) again (run \(task.run)).")
    }
}
