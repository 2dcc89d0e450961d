import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct WorkflowsCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "workflows", abstract: "Submit and manage workflows.",
        discussion: "A workflow is a set of tasks, called steps, that depend on each other.",
        subcommands: [
            ListWorkflowsCommand.self, GetWorkflowCommand.self, SubmitWorkflowCommand.self,
            AddWorkflowStepsCommand.self, RetryWorkflowCommand.self,
            CancelWorkflowCommand.self,
        ], defaultSubcommand: ListWorkflowsCommand.self, aliases: ["workflow"])

    /// Reads a workflow file. `@FILE` is accepted as well, since that is how other commands take a file.
    static func readRequestBody(from file: String) throws -> [UInt8] {
        let isPrefixed = file.hasPrefix("@") && !FileManager.default.fileExists(atPath: file)
        return try TextFile.readJSON(at: isPrefixed ? String(file.dropFirst()) : file)
    }
}

struct AddWorkflowStepsCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "add", abstract: "Add steps to an unfinished workflow.")

    @Argument(help: .workflowID)
    var id: String

    @Argument(help: "A JSON file with the body of `POST /api/workflows/ID/tasks`, or - for standard input.")
    var file: String

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let id = try await options.cluster.makeClient().resolveWorkflowID(fullOrShort: id)
        let body = try WorkflowsCommand.readRequestBody(from: file)
        let (workflow, response) = try await options.cluster.makeClient().request(
            .post, "/api/workflows/\(id)/tasks", body: body, as: ExtendedWorkflowDocument.self)
        if options.json { return printJSON(response.body) }
        // This list of steps may be incomplete. The response includes steps that belong to a group only if the request
        // named those steps.
        let refs = workflow.tasks.map(\.ref)
        guard refs.count <= 50 else {
            return printOutput("Steps added. Run `\(programName) workflows get \(id)` to see them.")
        }
        printOutput("Workflow \(id) now has \(pluralize(refs.count, "step")): \(refs.joined(separator: ", ")).")
    }
}

struct RetryWorkflowCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "retry", abstract: "Retry a failed or paused workflow.",
        discussion: "Steps that did not complete, or that were compensated, run again.", aliases: ["resume"])

    @Argument(help: .workflowID)
    var id: String

    @Option(
        help: ArgumentHelp(
            "A new payload for a failed step, as REF=JSON or REF=@FILE. Can be repeated.", valueName: "ref=json"))
    var payload: [String] = []

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let id = try await options.cluster.makeClient().resolveWorkflowID(fullOrShort: id)
        let (workflow, response) = try await options.cluster.makeClient().request(
            .post, "/api/workflows/\(id)/retry", body: try requestBody(), timeout: .seconds(30),
            as: WorkflowDocument.self)
        let progress = workflow.progress
        options.printResponse(
            response,
            orMessage:
                "Workflow \(id) is \(WorkflowText(workflow: workflow).status); \(progress.completed) of \(pluralize(progress.total, "step")) completed."
        )
    }

    func requestBody() throws -> [UInt8] {
        var steps = JSONFields()
        for text in payload {
            guard let sign = text.firstIndex(of: "=") else {
                throw CommandFailure(
                    "--payload `\(truncateText(text, to: 100))` does not name a step; expected REF=JSON, such as pay='{\"amount\": 13}'"
                )
            }
            let (ref, value) = (String(text[..<sign]), String(text[sign...].dropFirst()))
            steps.add(
                ref, JSONFields("payload", try readJSONArgument(value, describedAs: "the payload for step \(ref)")))
        }
        return JSONFields("tasks", steps).bytes
    }
}

struct CancelWorkflowCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cancel", abstract: "Cancel a workflow.",
        discussion: """
            Waiting steps are cancelled, running steps are allowed to finish, and completed steps are compensated. If no step was \
            waiting and the running steps complete, the workflow still ends as completed.
            """)

    @Argument(help: .workflowID)
    var id: String

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let id = try await options.cluster.makeClient().resolveWorkflowID(fullOrShort: id)
        let (workflow, response) = try await options.cluster.makeClient().request(
            .delete, "/api/workflows/\(id)", as: WorkflowDocument.self)
        if options.json { return printJSON(response.body) }
        let running = workflow.progress.running
        if isFinalStatus(workflow.status) {
            printOutput(
                workflow.status == "cancelled" ? "Workflow \(id) cancelled." : "Workflow \(id) has \(workflow.status).")
        } else {
            printOutput(
                "Workflow \(id) is cancelling"
                    + (running > 0 ? "; \(pluralize(running, "running step")) will finish first." : "."))
        }
    }
}

struct SubmitWorkflowCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "submit", abstract: "Submit a workflow and print its ID.", aliases: ["create"])

    @Argument(help: "A JSON file with the body of `POST /api/workflows`, or - for standard input.")
    var file: String

    @OptionGroup var options: CommonOptions

    /// The response to submitting a workflow, reduced to the ID. The ID is present both for a new workflow and for one
    /// that was accepted earlier under the same idempotency key.
    private struct SubmitResponse: Decodable { var id: TaskID }

    func run() async throws {
        let body = try WorkflowsCommand.readRequestBody(from: file)
        let (workflow, response) = try await options.cluster.makeClient().request(
            .post, "/api/workflows", body: body, as: SubmitResponse.self)
        if options.json { printJSON(response.body) } else { printOutput("\(workflow.id)") }
    }
}

struct GetWorkflowCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "get", abstract: "Show a workflow and the status of each step.")

    @Argument(help: .workflowID)
    var id: String

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let id = try await options.cluster.makeClient().resolveWorkflowID(fullOrShort: id)
        let (workflow, response) = try await options.cluster.makeClient().request(
            .get, "/api/workflows/\(id)", as: WorkflowDocument.self)
        if options.json { return printJSON(response.body) }
        printOutput(WorkflowText(workflow: workflow).renderLines(terminal: .output))
    }
}

/// Formats the output of `apus workflows get ID`.
struct WorkflowText {
    var workflow: WorkflowDocument

    /// The status for display. The API reports a workflow that is being cancelled as `failing`.
    var status: String {
        workflow.status == "failing" && workflow.isCancelRequested
            ? "cancelling" : workflow.status == "calling_back" ? "running its callback" : workflow.status
    }

    func renderLines(terminal: Terminal) -> [String] {
        var lines = [
            "Workflow \(workflow.id)" + (workflow.name.map { " (\($0))" } ?? "") + ": "
                + terminal.colorize(status, TaskReport.color(forStatus: workflow.status))
                + ", " + Self.progressSummary(workflow.progress)
        ]
        if workflow.status == "paused" {
            lines.append(
                "A step failed. Resume with `\(programName) workflows retry \(workflow.id)`, or cancel the workflow.")
        }
        for group in workflow.groups ?? [] {
            let shown = workflow.tasks.count { $0.group == group.name }
            lines.append(
                "Group \(group.name): \(Self.progressSummary(group.steps))"
                    + (shown < group.steps.total ? " (\(shown) listed below)" : ""))
        }
        if let error = workflow.error { lines.append(terminal.colorize("\(error.type): \(error.message)", .red)) }
        var table = TextTable(columns: [
            .init(title: "step"), .init(title: "role"), .init(title: "type"),
            .init(title: "status", isNeverTruncated: true),
            .init(title: "depends on"), .init(title: "worker", dropPriority: 1), .init(title: "id", dropPriority: 2),
        ])
        table.rows = workflow.tasks.map { task in
            let awaited = task.dependsOn + (task.afterGroup.map { ["group \($0)"] } ?? [])
            return [
                TextTable.Cell(task.ref), TextTable.Cell(task.role), TextTable.Cell(task.taskType),
                TextTable.Cell(statusDisplayText(task.status), TaskReport.color(forStatus: task.status)),
                TextTable.Cell(awaited.isEmpty ? "-" : awaited.joined(separator: ", ")),
                TextTable.Cell(task.worker ?? "-"), TextTable.Cell(task.id.description),
            ]
        }
        return lines + table.renderLines(width: terminal.columns, terminal: terminal)
    }

    private static func progressSummary(_ steps: WorkflowDocument.Progress) -> String {
        let others = [
            (steps.failed, "failed"), (steps.cancelled, "cancelled"), (steps.running, "running"),
            (steps.waiting, "waiting"),
        ]
        return "\(steps.completed) of \(pluralize(steps.total, "step")) completed"
            + others.filter { $0.0 > 0 }.map { ", \($0.0) \($0.1)" }.joined()
    }
}
