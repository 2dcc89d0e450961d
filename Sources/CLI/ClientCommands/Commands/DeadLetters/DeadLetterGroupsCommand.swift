import ApusAPIReports
import ApusPrimitives
import ArgumentParser
import Foundation

extension DeadLettersCommand {
    struct DeadLetterGroupsCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "groups", abstract: "Show dead letters and retrying tasks by error.",
            discussion: """
                Groups can be filtered by --queue and --type. With any other filter, or with --json but without --grouped, the \
                command lists individual dead letters, like `apus dlq list`.
                """)

        @OptionGroup var listing: ListOptions

        @Flag(help: "With --json, print the error groups instead of individual tasks.")
        var grouped = false

        func validate() throws {
            guard grouped, !listing.filter.appliesToGroups else { return }
            throw ValidationError("--grouped supports only the filters --queue and --type")
        }

        func run() async throws {
            // Without `--grouped`, `dlq --json` prints individual tasks instead of groups, because existing scripts
            // rely on that output.
            guard grouped || !listing.options.json, listing.filter.appliesToGroups else {
                return try await listing.printTasks()
            }
            let client = try listing.options.cluster.makeClient()
            let response = try await ClusterClient.send(
                .get, requestTarget(path: "/api/errors", query: listing.filter.resolved(using: client).query),
                to: try await client.findReachableNodeURL(), timeout: .seconds(10))
            // Nodes of earlier versions do not support error groups.
            guard grouped || response.status != 404 else { return try await listing.printTasks() }
            let errors = try response.decodeSuccessBody(as: ErrorsDocument.self)
            guard grouped || errors.missing.isEmpty else { return try await listing.printTasks() }
            let lines = Self.renderLines(of: errors, limit: listing.limit, terminal: .output)
            listing.options.printResponse(response, orLines: lines + incompleteOutputNote(missingNodes: errors.missing))
        }

        static func renderLines(of errors: ErrorsDocument, limit: Int, terminal: Terminal, now: Date = .now) -> [String]
        {
            let groups = errors.errors.filter { $0.failed > 0 || $0.retrying > 0 }
            guard !groups.isEmpty else { return ["No dead letters found."] }
            var table = TextTable(columns: [
                .init(title: "group"), .init(title: "failed", isRightAligned: true),
                .init(title: "retrying", isRightAligned: true, dropPriority: 1),
                .init(title: "first seen", isRightAligned: true, dropPriority: 2), .init(title: "type"),
                .init(title: "error"),
            ])
            table.rows = groups.prefix(max(1, limit)).map { group in
                let error =
                    group.type + (group.cause.isEmpty ? "" : ": \(group.cause)")
                    + (group.codeLocation.map { ", \($0)" } ?? "")
                return [
                    TextTable.Cell(group.id), TextTable.Cell(group.failed), TextTable.Cell(group.retrying),
                    TextTable.Cell(
                        formatAge(seconds: max(0, now.timeIntervalSince1970 - Double(group.first.milliseconds) / 1000))
                            + " ago"),
                    TextTable.Cell(truncateText(group.taskType, to: 20)), TextTable.Cell(truncateText(error, to: 400)),
                ]
            }
            let versions = groups.prefix(table.rows.count).map { $0.versions.joined(separator: ", ") }
            table.insertColumn("version", at: 5, ifAnyOf: versions.map { $0.isEmpty ? nil : $0 })
            var lines = table.renderLines(width: terminal.columns, terminal: terminal)
            if groups.count > table.rows.count {
                lines.append("More groups match. Raise --limit or narrow the filter.")
            }
            if errors.ungrouped > 0 {
                lines.append("Not counted in the error groups above: \(pluralize(errors.ungrouped, "task")).")
            }
            return lines
                + wordWrap(
                    "To retry a group's dead letters, run `\(programName) dlq retry GROUP`.", width: terminal.columns)
        }
    }
}

extension RetryProgressDocument {
    /// A summary such as `Of 37 retried tasks: 35 completed, 2 failed again.`
    var text: String {
        let rest = [("failed again", failed), ("cancelled", cancelled), ("unfinished", open), ("unknown", unknown)]
        let parts = [("completed", completed)] + rest.filter { $0.1 > 0 }
        return "Of \(pluralize(count, "retried task")): \(parts.map { "\($0.1) \($0.0)" }.joined(separator: ", "))."
    }
}
