import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct ListWorkflowsCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(commandName: "list", abstract: "List workflows, newest first.")

    @Option(
        help:
            "Filter by status: running (all unfinished), paused, completed, failed or cancelled. Separate several with commas."
    )
    var status: String?

    @Option(help: "Search for text in the name, ID, error and idempotency key.")
    var text: String?

    @Option(
        help: .timeHelp(
            "Match workflows submitted since this time: 15m (ago), '2030-01-31 09:00' (local time) or RFC 3339."),
        transform: OptionValue.parseTimeOrAgeAllowingBareSeconds)
    var since: Timestamp?

    @Option(help: .timeHelp("Match workflows submitted before this time."), transform: OptionValue.parseTimeOrAge)
    var until: Timestamp?

    @Flag(
        inversion: .prefixedNo,
        help: "List only, or exclude, the workflows created by publishing to a topic. (default: list all)")
    var messages: Bool?

    @Option(help: "The maximum number of workflows to list, up to \(Limits.pageTasks).")
    var limit = 50

    @OptionGroup var options: CommonOptions

    func validate() throws { try validateTimeRange(since: since, until: until) }

    func run() async throws {
        let query = queryItems([
            ("status", status), ("text", text), ("messages", messages.map { "\($0)" }),
            ("created_after", since?.rfc3339), ("created_before", until?.rfc3339),
        ])
        let (page, json) = try await options.cluster.makeClient().fetchAndMergePages(
            "/api/workflows", filter: query, limit: limit, as: WorkflowListDocument.self)
        if options.json { return printJSON(json) }
        printOutput(Self.renderLines(of: page, at: .now, terminal: .output))
    }

    /// Renders the table of workflows. On a terminal, the step that a workflow is waiting on gets its own line below
    /// the workflow's row, because the long IDs leave no space for another column. Piped output has exactly one line
    /// per workflow.
    static func renderLines(of page: WorkflowListDocument, at now: Timestamp, terminal: Terminal) -> [String] {
        guard !page.workflows.isEmpty else {
            return ["No workflows found."] + page.footerLines(pluralNoun: "workflows")
        }
        let isScreen = terminal.columns != nil
        var table = TextTable(columns: [
            .init(title: "id"), .init(title: "status", isNeverTruncated: true),
            .init(title: "age", isRightAligned: true, dropPriority: 2), .init(title: "node", dropPriority: 3),
            .init(title: "name"),
            .init(title: "steps", isRightAligned: true, dropPriority: 1),
        ])
        if !isScreen { table.columns.append(.init(title: "waiting on")) }
        let blockers = page.workflows.map { workflow in workflow.heldBy.map { "\($0.name): \($0.text)" } }
        table.rows = zip(page.workflows, blockers).map { workflow, blocker in
            let name = workflow.name ?? "-"
            return [
                TextTable.Cell(workflow.id.description),
                TextTable.Cell(workflow.status, TaskReport.color(forStatus: workflow.status)),
                TextTable.Cell(formatAge(seconds: (now - workflow.createdAt).secondsValue)),
                TextTable.Cell(workflow.node ?? "-"),
                TextTable.Cell(isScreen ? truncateText(name, to: 24) : name),
                TextTable.Cell(workflow.steps.map { "\($0.completed)/\($0.total)" } ?? "-"),
                TextTable.Cell(blocker ?? "-"),
            ]
        }
        let rows = table.renderLines(width: terminal.columns, terminal: terminal)
        var lines = [rows[0]]
        for (row, blocker) in zip(rows.dropFirst(), blockers) {
            lines.append(row)
            guard let blocker, let width = terminal.columns else { continue }
            lines += wordWrap(blocker, width: width - 2).map { "  " + $0 }
        }
        return lines + page.footerLines(pluralNoun: "workflows")
    }
}
