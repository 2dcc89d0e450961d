import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct Workflow: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "workflows", abstract: "Submit and manage workflows.",
        discussion: "A workflow is a set of tasks, called steps, that depend on each other.",
        subcommands: [
            WorkflowList.self, WorkflowGet.self, WorkflowSubmit.self, WorkflowAdd.self, WorkflowRetry.self,
            WorkflowCancel.self,
        ], defaultSubcommand: WorkflowList.self, aliases: ["workflow"])

    /// Reads a workflow file. `@FILE` is accepted as well, since that is how other commands take a file.
    static func body(of file: String) throws -> [UInt8] {
        let isPrefixed = file.hasPrefix("@") && !FileManager.default.fileExists(atPath: file)
        return try TextFile.json(at: isPrefixed ? String(file.dropFirst()) : file)
    }
}

struct WorkflowAdd: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "add", abstract: "Add steps to an unfinished workflow.")

    @Argument(help: .workflowID)
    var id: String

    @Argument(help: "A JSON file with the body of `POST /api/workflows/ID/tasks`, or - for standard input.")
    var file: String

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        let id = try await options.cluster.client().resolveWorkflow(id)
        let body = try Workflow.body(of: file)
        let (workflow, answer) = try await options.cluster.client().ask(
            .post, "/api/workflows/\(id)/tasks", body: body, as: ExtendedWorkflowDocument.self)
        if options.json { return say(json: answer.body) }
        // Of the steps of groups the answer has only those that were named.
        let refs = workflow.tasks.map(\.ref)
        guard refs.count <= 50 else {
            return say("Steps added. Run `\(calledAs) workflows get \(id)` to see them.")
        }
        say("Workflow \(id) now has \(counted(refs.count, "step")): \(refs.joined(separator: ", ")).")
    }
}

struct WorkflowRetry: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "retry", abstract: "Retry a failed or paused workflow.",
        discussion: "Steps that did not complete, or that were compensated, run again.", aliases: ["resume"])

    @Argument(help: .workflowID)
    var id: String

    @Option(
        help: ArgumentHelp(
            "A new payload for a failed step, as REF=JSON or REF=@FILE. Can be repeated.", valueName: "ref=json"))
    var payload: [String] = []

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        let id = try await options.cluster.client().resolveWorkflow(id)
        let (workflow, answer) = try await options.cluster.client().ask(
            .post, "/api/workflows/\(id)/retry", body: try body(), limit: .seconds(30), as: WorkflowDocument.self)
        let progress = workflow.progress
        options.say(
            answer,
            "Workflow \(id) is \(WorkflowText(workflow: workflow).status); \(progress.completed) of \(counted(progress.total, "step")) completed."
        )
    }

    func body() throws -> [UInt8] {
        var steps = JSONFields()
        for text in payload {
            guard let sign = text.firstIndex(of: "=") else {
                throw CommandFailure(
                    "--payload `\(clipped(text, 100))` does not name a step; expected REF=JSON, such as pay='{\"amount\": 13}'"
                )
            }
            let (ref, value) = (String(text[..<sign]), String(text[sign...].dropFirst()))
            steps.add(ref, JSONFields("payload", try givenJSON(value, as: "the payload for step \(ref)")))
        }
        return JSONFields("tasks", steps).bytes
    }
}

struct WorkflowCancel: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cancel", abstract: "Cancel a workflow.",
        discussion: """
            Waiting steps are cancelled, running steps are allowed to finish, and completed steps are compensated. If no step was \
            waiting and the running steps complete, the workflow still ends as completed.
            """)

    @Argument(help: .workflowID)
    var id: String

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        let id = try await options.cluster.client().resolveWorkflow(id)
        let (workflow, answer) = try await options.cluster.client().ask(
            .delete, "/api/workflows/\(id)", as: WorkflowDocument.self)
        if options.json { return say(json: answer.body) }
        let running = workflow.progress.running
        if isFinal(workflow.status) {
            say(workflow.status == "cancelled" ? "Workflow \(id) cancelled." : "Workflow \(id) has \(workflow.status).")
        } else {
            say(
                "Workflow \(id) is cancelling"
                    + (running > 0 ? "; \(counted(running, "running step")) will finish first." : "."))
        }
    }
}

struct WorkflowSubmit: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "submit", abstract: "Submit a workflow and print its ID.", aliases: ["create"])

    @Argument(help: "A JSON file with the body of `POST /api/workflows`, or - for standard input.")
    var file: String

    @OptionGroup var options: ChangeOptions

    /// Of one that was accepted now, and of one that was accepted before under the same key.
    private struct Submitted: Decodable { var id: TaskID }

    func run() async throws {
        let body = try Workflow.body(of: file)
        let (workflow, answer) = try await options.cluster.client().ask(
            .post, "/api/workflows", body: body, as: Submitted.self)
        if options.json { say(json: answer.body) } else { say("\(workflow.id)") }
    }
}

struct WorkflowGet: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "get", abstract: "Show a workflow and the status of each step.")

    @Argument(help: .workflowID)
    var id: String

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        let id = try await options.cluster.client().resolveWorkflow(id)
        let (workflow, answer) = try await options.cluster.client().ask(
            .get, "/api/workflows/\(id)", as: WorkflowDocument.self)
        if options.json { return say(json: answer.body) }
        say(WorkflowText(workflow: workflow).lines(terminal: .output))
    }
}

/// What `workflow get ID` prints.
struct WorkflowText {
    var workflow: WorkflowDocument

    /// The API reports a workflow that is being cancelled as `failing`.
    var status: String {
        workflow.status == "failing" && workflow.isCancelRequested
            ? "cancelling" : workflow.status == "calling_back" ? "running its callback" : workflow.status
    }

    func lines(terminal: Terminal) -> [String] {
        var lines = [
            "Workflow \(workflow.id)" + (workflow.name.map { " (\($0))" } ?? "") + ": "
                + terminal.paint(status, TaskReport.colour(workflow.status))
                + ", " + Self.counts(workflow.progress)
        ]
        if workflow.status == "paused" {
            lines.append(
                "A step failed. Resume with `\(calledAs) workflows retry \(workflow.id)`, or cancel the workflow.")
        }
        for group in workflow.groups ?? [] {
            let shown = workflow.tasks.count { $0.group == group.name }
            lines.append(
                "Group \(group.name): \(Self.counts(group.steps))"
                    + (shown < group.steps.total ? " (\(shown) listed below)" : ""))
        }
        if let error = workflow.error { lines.append(terminal.paint("\(error.type): \(error.message)", .red)) }
        var table = Table(columns: [
            .init(title: "step"), .init(title: "role"), .init(title: "type"), .init(title: "status", isWhole: true),
            .init(title: "depends on"), .init(title: "worker", rank: 1), .init(title: "id", rank: 2),
        ])
        table.rows = workflow.tasks.map { task in
            let awaited = task.dependsOn + (task.afterGroup.map { ["group \($0)"] } ?? [])
            return [
                Table.Cell(task.ref), Table.Cell(task.role), Table.Cell(task.taskType),
                Table.Cell(statusText(task.status), TaskReport.colour(task.status)),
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
        return "\(steps.completed) of \(counted(steps.total, "step")) completed"
            + others.filter { $0.0 > 0 }.map { ", \($0.0) \($0.1)" }.joined()
    }
}
