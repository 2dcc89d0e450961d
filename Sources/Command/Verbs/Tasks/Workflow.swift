import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct Workflow: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Submits workflows: tasks that depend on each other; and shows what has become of them.",
        subcommands: [
            WorkflowSubmit.self, WorkflowGet.self, WorkflowList.self, WorkflowAdd.self, WorkflowRetry.self,
            WorkflowCancel.self,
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
        let body = try TextFile.json(at: file)
        let (workflow, answer) = try await client.client().ask(
            .post, "/api/workflows/\(id)/tasks", body: body, as: ExtendedWorkflowDocument.self)
        if json { return say(json: answer.body) }
        // Of the steps of groups the answer has only those that were named.
        let refs = workflow.tasks.map(\.ref)
        guard refs.count <= 50 else {
            return say("\(id) has them now: `\(calledAs) workflow get \(id)` counts its tasks")
        }
        say("\(id) has \(refs.count) tasks now: \(refs.joined(separator: ", "))")
    }
}

struct WorkflowRetry: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "retry", abstract: "Runs again what has not completed of a workflow that has failed, or is paused."
    )

    @Argument(help: "The workflow's id.")
    var id: String

    @Option(help: ArgumentHelp("Another payload for a step that has failed; may be repeated.", valueName: "ref=json"))
    var payload: [String] = []

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        let id = try taskID(id)
        let (workflow, answer) = try await options.cluster.client().ask(
            .post, "/api/workflows/\(id)/retry", body: try body(), limit: .seconds(30), as: WorkflowDocument.self)
        let progress = workflow.progress
        options.say(answer, "\(id) is \(workflow.status), \(progress.completed) of \(progress.total) tasks completed")
    }

    func body() throws -> [UInt8] {
        let steps = try payload.map { text in
            guard let sign = text.firstIndex(of: "=") else {
                throw CommandFailure("--payload \(clipped(text, 100)): expected REF=JSON, such as pay=13")
            }
            let (ref, value) = (String(text[..<sign]), String(text[sign...].dropFirst()))
            return (ref, jsonObject([("payload", try givenJSON(value, as: "the payload of \(ref)"))]))
        }
        return jsonObject([("tasks", jsonObject(steps))])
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
        if json { return say(json: answer.body) }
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
        let body = try TextFile.json(at: file)
        let (workflow, answer) = try await client.client().ask(
            .post, "/api/workflows", body: body, as: Submitted.self)
        if json { say(json: answer.body) } else { say("\(workflow.id)") }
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
        if json { return say(json: answer.body) }
        say(WorkflowText(workflow: workflow).lines(terminal: .output))
    }
}

/// What `workflow get ID` prints.
struct WorkflowText {
    var workflow: WorkflowDocument

    func lines(terminal: Terminal) -> [String] {
        var lines = [
            "workflow \(workflow.id)" + (workflow.name.map { " (\($0))" } ?? "") + ": "
                + terminal.paint(workflow.status, TaskReport.colour(workflow.status))
                + ", " + Self.counts(workflow.progress)
        ]
        if workflow.status == "paused" {
            lines.append("it goes on after `\(calledAs) workflow retry \(workflow.id)`; `workflow cancel` ends it")
        }
        for group in workflow.groups ?? [] {
            let shown = workflow.tasks.count { $0.group == group.name }
            lines.append(
                "group \(group.name): \(Self.counts(group.steps))"
                    + (shown < group.steps.total ? "; \(shown) are listed" : ""))
        }
        if let error = workflow.error { lines.append(terminal.paint("\(error.type): \(error.message)", .red)) }
        var table = Table(columns: [
            .init(title: "task"), .init(title: "role"), .init(title: "type"), .init(title: "status", isWhole: true),
            .init(title: "waits for"), .init(title: "worker", rank: 1), .init(title: "id", rank: 2),
        ])
        table.rows = workflow.tasks.map { task in
            let awaited = task.dependsOn + (task.afterGroup.map { ["group \($0)"] } ?? [])
            return [
                Table.Cell(task.ref), Table.Cell(task.role), Table.Cell(task.taskType),
                Table.Cell(task.status, TaskReport.colour(task.status)),
                Table.Cell(awaited.isEmpty ? "-" : awaited.joined(separator: ", ")),
                Table.Cell(task.worker ?? "-"), Table.Cell(task.id.description),
            ]
        }
        return lines + table.lines(width: terminal.columns, terminal: terminal)
    }

    private static func counts(_ steps: WorkflowDocument.Progress) -> String {
        let others = [
            (steps.failed, "failed"), (steps.cancelled, "cancelled"), (steps.running, "running"),
            (steps.waiting, "waiting"),
        ]
        return "\(steps.completed) of \(steps.total) tasks completed"
            + others.filter { $0.0 > 0 }.map { ", \($0.0) \($0.1)" }.joined()
    }
}
