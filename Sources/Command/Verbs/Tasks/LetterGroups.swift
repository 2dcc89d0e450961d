import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ArgumentParser
import Foundation

extension DeadLetters {
    struct GroupLetters: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "groups", abstract: "Shows errors by their cause: of dead letters, and of tasks that retry.",
            discussion: "With --json, --age, --error or --group it lists the dead letters, as `list` does.")

        @OptionGroup var list: ListLetters

        func run() async throws {
            let filter = list.filter
            guard !list.json, filter.age == nil, filter.error == nil, filter.group == nil else {
                return try await list.run()
            }
            var parts = URLComponents()
            parts.path = "/api/errors"
            parts.queryItems = filter.query
            let answer = try await ClusterClient.send(
                .get, parts.target, to: try await list.client.client().living(), limit: .seconds(10))
            // Nodes of an earlier version have no groups.
            guard answer.status != 404 else { return try await list.run() }
            let errors = try answer.document(as: ErrorsDocument.self)
            guard errors.missing.isEmpty else { return try await list.run() }
            say(Self.lines(of: errors, limit: list.limit, terminal: .output))
        }

        static func lines(of errors: ErrorsDocument, limit: Int, terminal: Terminal, now: Date = .now) -> [String] {
            let groups = errors.errors.filter { $0.failed > 0 || $0.retrying > 0 }
            guard !groups.isEmpty else { return ["no dead letter"] }
            var table = Table(columns: [
                .init(title: "group"), .init(title: "failed", isRightAligned: true),
                .init(title: "retrying", isRightAligned: true, rank: 1),
                .init(title: "since", isRightAligned: true, rank: 2), .init(title: "type"), .init(title: "error"),
            ])
            table.rows = groups.prefix(max(1, limit)).map { group in
                let error =
                    group.type + (group.cause.isEmpty ? "" : ": \(group.cause)") + (group.place.map { ", \($0)" } ?? "")
                return [
                    Table.Cell(group.id), Table.Cell(group.failed), Table.Cell(group.retrying),
                    Table.Cell(age(max(0, now.timeIntervalSince1970 - Double(group.first.milliseconds) / 1000))),
                    Table.Cell(clipped(group.taskType, 20)), Table.Cell(clipped(error, 400)),
                ]
            }
            var lines = table.lines(width: terminal.columns, terminal: terminal)
            if groups.count > table.rows.count { lines.append("there are more: --limit") }
            if errors.unseen > 0 { lines.append("\(errors.unseen) more tasks are in no group") }
            return lines
                + wrapped("`\(calledAs) dlq retry GROUP` runs the dead letters of one again", width: terminal.columns)
        }
    }
}

extension RetryDocument {
    /// `37 begun again: 35 completed, 2 failed again`
    var text: String {
        let rest = [("failed again", failed), ("cancelled", cancelled), ("open", open), ("not known", unknown)]
        let parts = [("completed", completed)] + rest.filter { $0.1 > 0 }
        return "\(count) begun again: " + parts.map { "\($0.1) \($0.0)" }.joined(separator: ", ")
    }
}
