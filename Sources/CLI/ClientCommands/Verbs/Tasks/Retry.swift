import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct Retry: AsyncParsableCommand {
    static let configuration = CommandConfiguration(abstract: "Retry a failed, cancelled or expired task.")

    @Argument(help: .taskID)
    var id: String

    @Option(help: .json("A new payload", default: "unchanged"))
    var payload: String?

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        let body = try payload.map { JSONFields("payload", try givenJSON($0, as: "the payload")).bytes }
        let client = try options.cluster.client()
        let id = try await client.resolveTask(id)
        let (task, answer) = try await client.ask(.post, "/api/tasks/\(id)/retry", body: body, as: TaskDocument.self)
        options.say(answer, "Task \(id) is \(statusText(task.status)) again (run \(task.run)).")
    }
}
