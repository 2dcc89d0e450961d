import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ArgumentParser
import Foundation

extension DeadLetters {
    struct GroupLetters: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "groups", abstract: "Show dead letters and retrying tasks by error.",
            discussion: """
                Groups can be filtered by --queue and --type. With any other filter, or with --json but without --grouped, the \
                command lists individual dead letters, like `apus dlq list`.
                """)

        @OptionGroup var listing: Listing

        @Flag(help: "With --json, print the error groups instead of individual tasks.")
        var grouped = false

        func validate() throws {
            guard grouped, !listing.filter.appliesToGroups else { return }
            throw ValidationError("--grouped supports only the filters --queue and --type")
        }

        func run() async throws {
            // Scripts depend on `dlq --json` printing tasks.
            guard grouped || !listing.options.json, listing.filter.appliesToGroups else {
                return try await listing.printTasks()
            }
            let answer = try await ClusterClient.send(
                .get, requestTarget("/api/errors", listing.filter.query),
                to: try await listing.options.cluster.client().living(), limit: .seconds(10))
            // Nodes of an earlier version have no groups.
            guard grouped || answer.status != 404 else { return try await listing.printTasks() }
            let errors = try answer.document(as: ErrorsDocument.self)
            guard grouped || errors.missing.isEmpty else { return try await listing.printTasks() }
            let lines = Self.lines(of: errors, limit: listing.limit, terminal: .output)
            listing.options.say(answer, lines: lines + incompleteNote(errors.missing))
        }

        static func lines(of errors: ErrorsDocument, limit: Int, terminal: Terminal, now: Date = .now) -> [String] {
            let groups = errors.errors.filter { $0.failed > 0 || $0.retrying > 0 }
            guard !groups.isEmpty else { return ["No dead letters found."] }
            var table = Table(columns: [
                .init(title: "group"), .init(title: "failed", isRightAligned: true),
                .init(title: "retrying", isRightAligned: true, rank: 1),
                .init(title: "first seen", isRightAligned: true, rank: 2), .init(title: "type"), .init(title: "error"),
            ])
            table.rows = groups.prefix(max(1, limit)).map { group in
                let error =
                    group.type + (group.cause.isEmpty ? "" : ": \(group.cause)") + (group.place.map { ", \($0)" } ?? "")
                return [
                    Table.Cell(group.id), Table.Cell(group.failed), Table.Cell(group.retrying),
                    Table.Cell(
                        age(max(0, now.timeIntervalSince1970 - Double(group.first.milliseconds) / 1000)) + " ago"),
                    Table.Cell(clipped(group.taskType, 20)), Table.Cell(clipped(error, 400)),
                ]
            }
            var lines = table.lines(width: terminal.columns, terminal: terminal)
            if groups.count > table.rows.count {
                lines.append("More groups match. Raise --limit or narrow the filter.")
            }
            if errors.unseen > 0 {
                lines.append("Not counted in the error groups above: \(counted(errors.unseen, "task")).")
            }
            return lines
                + wrapped(
                    "To retry a group's dead letters, run `\(calledAs) dlq retry GROUP`.", width: terminal.columns)
        }
    }
}

extension RetryDocument {
    /// `Of 37 retried tasks: 35 completed, 2 failed again.`
    var text: String {
        let rest = [("failed again", failed), ("cancelled", cancelled), ("unfinished", open), ("unknown", unknown)]
        let parts = [("completed", completed)] + rest.filter { $0.1 > 0 }
        return "Of \(counted(count, "retried task")): \(parts.map { "\($0.1) \($0.0)" }.joined(separator: ", "))."
    }
}
