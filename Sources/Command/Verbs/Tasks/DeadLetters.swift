import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ArgumentParser
import Foundation

struct DeadLetters: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "dlq",
        abstract:
            "Dead letters: tasks that have failed for good. Shows their errors, lists them, runs them again, purges them.",
        subcommands: [GroupLetters.self, ListLetters.self, RetryLetters.self, PurgeLetters.self],
        defaultSubcommand: GroupLetters.self)
}

/// Which dead letters are meant: all that is given has to fit.
struct DeadLetterFilter: ParsableArguments {
    @Option(help: "Only those of this queue.")
    var queue: String?

    @Option(help: "Only those of this task type.")
    var type: String?

    @Option(help: "Only those that failed so many seconds ago, or earlier.")
    var age: Double?

    @Option(help: "Only those whose error is of this type, or has this in its message.")
    var error: String?

    @Option(help: "Only those of this group of errors.")
    var group: String?

    var isEmpty: Bool { query.isEmpty }

    var query: [URLQueryItem] {
        [("queue", queue), ("task_type", type), ("age", age.map { String($0) }), ("error", error), ("group", group)]
            .compactMap {
                name, value in value.map { URLQueryItem(name: name, value: $0) }
            }
    }

    var body: [UInt8] {
        var fields: [String: JSONValue] = [:]
        if let queue { fields["queue"] = .string(queue) }
        if let type { fields["task_type"] = .string(type) }
        if let age { fields["age"] = .number(age) }
        if let error { fields["error"] = .string(error) }
        if let group { fields["group"] = .string(group) }
        return JSONWriter.bytes(of: JSONValue.object(fields))
    }
}

extension DeadLetters {
    struct ListLetters: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "Lists dead letters of the whole cluster, newest first.")

        @OptionGroup var filter: DeadLetterFilter

        @Option(help: "How many at most (1...1000).")
        var limit = 50

        @Flag(help: "Prints the answer of `GET /api/dead-letters` as it is.")
        var json = false

        @OptionGroup var client: ClientOptions

        func run() async throws {
            var parts = URLComponents()
            parts.path = "/api/dead-letters"
            parts.queryItems = filter.query + [URLQueryItem(name: "limit", value: String(limit))]
            let (page, answer) = try await client.client().ask(
                .get, parts.target, as: TaskListDocument.self)
            if json { return say(json: answer.body) }
            say(Self.lines(of: page, terminal: .output))
        }

        static func lines(of page: TaskListDocument, terminal: Terminal, now: Date = .now) -> [String] {
            guard !page.tasks.isEmpty || !page.missing.isEmpty else { return ["no dead letter"] }
            var table = Table(columns: [
                .init(title: "id"), .init(title: "type"), .init(title: "queue", rank: 2),
                .init(title: "attempt", isRightAligned: true, rank: 1), .init(title: "failed", isRightAligned: true),
                .init(title: "error"),
            ])
            table.rows = page.tasks.map { task in
                let seconds = task.finishedAt.map { now.timeIntervalSince1970 - Double($0.milliseconds) / 1000 }
                let error = task.error?.line ?? ""
                return [
                    Table.Cell(task.id.description), Table.Cell(clipped(task.taskType, 20)),
                    Table.Cell(clipped(task.queue, 16)), Table.Cell(String(task.attempt)),
                    Table.Cell(seconds.map { age($0) + " ago" } ?? "-"),
                    Table.Cell(terminal.columns == nil ? clipped(error, 60) : error),
                ]
            }
            var lines = table.lines(width: terminal.columns, terminal: terminal)
            if page.nextCursor != nil { lines.append("there are more: --limit") }
            if !page.missing.isEmpty {
                lines.append("not listed, since they did not answer: \(page.missing.joined(separator: ", "))")
            }
            return lines
        }
    }

    struct RetryLetters: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "retry", abstract: "Runs dead letters again: one by its id, a group, or all that fit.")

        @OptionGroup var sweep: Sweep

        @Flag(help: "Waits until they have ended, and says how. Exit code 1 unless all have completed.")
        var wait = false

        func validate() throws {
            guard wait, sweep.task != nil else { return }
            throw ValidationError("--wait is for a group or a filter. `get ID --wait` waits for one task.")
        }

        func run() async throws {
            let id = try await sweep.run(verb: "retry")
            guard wait else { return }
            guard let id else {
                throw CommandFailure("this node is of a version that does not tell the outcome of a retry")
            }
            var silences = 0
            while true {
                let (outcome, _) = try await sweep.client.client().ask(
                    .get, "/api/dead-letters/retries/\(id)", as: RetryDocument.self)
                // A node that is only slow may answer the next time. One of an earlier version never does.
                silences = outcome.unknown > 0 && !outcome.missing.isEmpty ? silences + 1 : 0
                guard outcome.open == 0, silences == 0 || silences > 25 else {
                    try await Task.sleep(for: .milliseconds(200))
                    continue
                }
                say(outcome.text)
                if outcome.completed < outcome.count { throw ExitCode(1) }
                return
            }
        }
    }

    struct PurgeLetters: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "purge", abstract: "Forgets dead letters: one by its id, a group, or all that fit.")

        @OptionGroup var sweep: Sweep

        func run() async throws { try await sweep.run(verb: "purge") }
    }

    struct Sweep: ParsableArguments {
        @Argument(help: "The id of one dead letter, or of a group.")
        var id: String?

        @OptionGroup var filter: DeadLetterFilter

        @Flag(help: "All dead letters, of whatever queue and type.")
        var all = false

        @OptionGroup var client: ClientOptions

        func validate() throws {
            let given = (id == nil ? 0 : 1) + (filter.isEmpty ? 0 : 1) + (all ? 1 : 0)
            guard given == 1 else {
                throw ValidationError(
                    "Say which: an id, a group, a filter (--queue, --type, --age, --error), or --all.")
            }
        }

        /// The argument, unless it names a group.
        var task: String? { id?.count == 8 && id?.allSatisfy(\.isHexDigit) == true ? nil : id }

        /// - Returns: what to ask for the outcome with.
        @discardableResult
        func run(verb: String) async throws -> String? {
            let client = try client.client()
            var filter = filter
            if task == nil, let id { filter.group = id }
            if let id = task {
                let id = try taskID(id)
                let path = "/api/dead-letters/\(id)/\(verb)"
                let answer = try await ClusterClient.send(
                    .post, path, to: try await client.living(), limit: .seconds(10))
                guard answer.status == 200 else { throw answer.problem }
                say(verb == "retry" ? "\(id) is pending again" : "\(id) is forgotten")
                return nil
            }
            let (swept, _) = try await client.ask(
                .post, "/api/dead-letters/\(verb)", body: filter.body, limit: .seconds(20),
                as: DeadLetterChangeDocument.self)
            say("\(swept.count) dead letters \(swept.action)")
            if swept.left > 0 { say("\(swept.left) more match, but the cluster is full or busy: try again later") }
            if let rejected = swept.rejected, rejected > 0 {
                say(
                    "\(rejected) more match, but are obsolete or held by a workflow: `apus dlq \(verb) ID` gives the reason"
                )
            }
            if !swept.missing.isEmpty {
                say(
                    "some may have been left out: try again. These did not answer in time, or their tasks changed owners: "
                        + swept.missing.joined(separator: ", "))
                throw ExitCode(1)
            }
            return swept.id
        }
    }
}
