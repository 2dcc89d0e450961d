import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct Workflow: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Submits workflows: tasks that depend on each other; and shows what has become of them.",
        subcommands: [
            WorkflowSubmit.self, WorkflowGet.self, WorkflowList.self, WorkflowAdd.self, WorkflowCancel.self,
        ])

    /// - Parameter file: - is the standard input.
    static func body(of file: String) throws -> [UInt8] {
        if file == "-" { return Array(FileHandle.standardInput.readDataToEndOfFile()) }
        do {
            return Array(try Data(contentsOf: URL(filePath: file)))
        } catch {
            throw ValidationError("\(file) cannot be read: \(error.localizedDescription)")
        }
    }
}

struct WorkflowAdd: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "add", abstract: "Adds tasks to a workflow that has not ended.")

    @Argument(help: "The workflow's id.")
    var id: String

    @Argument(help: "A file with the JSON of `POST /api/workflows/ID/tasks`; - is the standard input.")
    var file: String

    @Flag(help: "Prints the answer as it is.")
    var json = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        let id = try taskID(id)
        let (workflow, answer) = try await client.client().ask(
            .post, "/api/workflows/\(id)/tasks", body: try Workflow.body(of: file), as: ExtendedWorkflowDocument.self)
        if json { return say(String(decoding: answer.body, as: UTF8.self)) }
        say("\(id) has \(workflow.tasks.count) tasks now: \(workflow.tasks.map(\.ref).joined(separator: ", "))")
    }
}

struct WorkflowCancel: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cancel", abstract: "Begins nothing more of a workflow, and asks what runs to stop.")

    @Argument(help: "The workflow's id.")
    var id: String

    @Flag(help: "Prints the answer of `DELETE /api/workflows/ID` as it is.")
    var json = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        let id = try taskID(id)
        let (workflow, answer) = try await client.client().ask(
            .delete, "/api/workflows/\(id)", as: WorkflowDocument.self)
        if json { return say(String(decoding: answer.body, as: UTF8.self)) }
        say("\(id) is \(workflow.status), \(workflow.progress.running) of its tasks still run")
    }
}

struct WorkflowSubmit: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "submit", abstract: "Submits a workflow, and prints its id.")

    @Argument(help: "A file with the JSON of `POST /api/workflows`; - is the standard input.")
    var file: String

    @Flag(help: "Prints the answer as it is.")
    var json = false

    @OptionGroup var client: ClientOptions

    /// Of one that was accepted now, and of one that was accepted before under the same key.
    private struct Submitted: Decodable { var id: TaskID }

    func run() async throws {
        let (workflow, answer) = try await client.client().ask(
            .post, "/api/workflows", body: try Workflow.body(of: file), as: Submitted.self)
        say(json ? String(decoding: answer.body, as: UTF8.self) : "\(workflow.id)")
    }
}

struct WorkflowGet: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "get", abstract: "Shows a workflow, with the state of every task.")

    @Argument(help: "The workflow's id.")
    var id: String

    @Flag(help: "Prints the answer of `GET /api/workflows/ID` as it is.")
    var json = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        let id = try taskID(id)
        let (workflow, answer) = try await client.client().ask(
            .get, "/api/workflows/\(id)", as: WorkflowDocument.self)
        if json { return say(String(decoding: answer.body, as: UTF8.self)) }
        say(WorkflowText(workflow: workflow).lines(terminal: .output).joined(separator: "\n"))
    }
}

/// What `workflow get ID` prints.
struct WorkflowText {
    var workflow: WorkflowDocument

    func lines(terminal: Terminal) -> [String] {
        let progress = workflow.progress
        var lines = [
            "workflow \(workflow.id)" + (workflow.name.map { " (\($0))" } ?? "") + ": "
                + terminal.paint(workflow.status, TaskReport.colour(workflow.status))
                + ", \(progress.completed) of \(progress.total) tasks completed"
                + (progress.failed > 0 ? ", \(progress.failed) failed" : "")
                + (progress.cancelled > 0 ? ", \(progress.cancelled) cancelled" : "")
                + (progress.running > 0 ? ", \(progress.running) running" : "")
                + (progress.waiting > 0 ? ", \(progress.waiting) waiting" : "")
        ]
        if let error = workflow.error { lines.append(terminal.paint("\(error.type): \(error.message)", .red)) }
        var table = Table(columns: [
            .init(title: "task"), .init(title: "role"), .init(title: "type"), .init(title: "status", isWhole: true),
            .init(title: "waits for"), .init(title: "worker", rank: 1), .init(title: "id", rank: 2),
        ])
        table.rows = workflow.tasks.map { task in
            [
                Table.Cell(task.ref), Table.Cell(task.role), Table.Cell(task.taskType),
                Table.Cell(task.status, TaskReport.colour(task.status)),
                Table.Cell(task.dependsOn.isEmpty ? "-" : task.dependsOn.joined(separator: ", ")),
                Table.Cell(task.worker ?? "-"), Table.Cell(task.id.description),
            ]
        }
        return lines + table.lines(width: terminal.columns, terminal: terminal)
    }
}
