import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ArgumentParser
import Foundation

struct DeadLetters: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "dlq", abstract: "Inspect, retry and purge dead letters.",
        discussion: "A dead letter is a task that has failed permanently.",
        subcommands: [GroupLetters.self, ListLetters.self, GetLetter.self, RetryLetters.self, PurgeLetters.self],
        defaultSubcommand: GroupLetters.self)
}

/// Selects dead letters. A dead letter must match every option that is given.
struct DeadLetterFilter: ParsableArguments {
    @Option(help: "Filter by queue.")
    var queue: String?

    @Option(help: "Filter by task type.")
    var type: String?

    @Option(help: "Filter by error type, or by text in the error message.")
    var error: String?

    @Option(help: "Filter by error group, as shown by `apus dlq`.")
    var group: String?

    @Option(help: .duration("Match tasks that failed at least this long ago."), transform: OptionValue.seconds)
    var age: Double?

    @Option(
        help: .time("Match tasks that failed since this time: 15m (ago), '2030-01-31 09:00' (local time) or RFC 3339."),
        transform: OptionValue.pastTime)
    var since: Timestamp?

    @Option(help: .time("Match tasks that failed before this time."), transform: OptionValue.pastTime)
    var until: Timestamp?

    func validate() throws { try requireOrder(since: since, until: until) }

    var isEmpty: Bool { query.isEmpty }

    /// Whether `/api/errors` supports every option that is given.
    var appliesToGroups: Bool { query.allSatisfy { $0.name == "queue" || $0.name == "task_type" } }

    var query: [URLQueryItem] { queryItems(strings + [("age", age.map { String($0) })]) }

    var body: [UInt8] {
        var fields = JSONFields("age", age)
        for (name, value) in strings { fields.add(name, value) }
        return fields.bytes
    }

    private var strings: [(name: String, value: String?)] {
        [
            ("queue", queue), ("task_type", type), ("error", error), ("group", group), ("since", since?.rfc3339),
            ("until", until?.rfc3339),
        ]
    }
}

extension DeadLetters {
    /// The options that `list` and `groups` share.
    struct Listing: ParsableArguments {
        @OptionGroup(title: "Filters") var filter: DeadLetterFilter

        @Option(help: "The maximum number of rows, up to \(Limits.pageTasks).")
        var limit = 50

        @OptionGroup var options: ChangeOptions

        func printTasks() async throws {
            let (page, json) = try await options.cluster.client().list(
                "/api/dead-letters", filter.query, limit: limit, as: TaskListDocument.self)
            if options.json { return say(json: json) }
            say(ListLetters.lines(of: page, terminal: .output))
        }
    }

    struct ListLetters: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List dead letters, newest first.")

        @OptionGroup var listing: Listing

        func run() async throws { try await listing.printTasks() }

        static func lines(of page: TaskListDocument, terminal: Terminal, now: Date = .now) -> [String] {
            guard !page.tasks.isEmpty else { return ["No dead letters found."] + page.footer("dead letters") }
            var table = Table(columns: [
                .init(title: "id"), .init(title: "type"), .init(title: "queue", rank: 2),
                .init(title: "attempts", isRightAligned: true, rank: 1), .init(title: "failed", isRightAligned: true),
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
            return table.lines(width: terminal.columns, terminal: terminal) + page.footer("dead letters")
        }
    }

    struct GetLetter: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "get", abstract: "Show a dead letter and its error.")

        @Argument(help: .taskID)
        var id: String

        @OptionGroup var options: ChangeOptions

        func run() async throws {
            let client = try options.cluster.client()
            let id = try await client.resolveTask(id)
            let (task, answer) = try await client.ask(.get, "/api/dead-letters/\(id)", as: TaskDocument.self)
            options.show(task, body: answer.body)
        }
    }

    struct RetryLetters: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "retry", abstract: "Retry dead letters by ID, error group or filter.")

        @OptionGroup var sweep: Sweep

        @Flag(help: "Wait until the tasks finish, and print how they ended. Exits with 1 unless all of them complete.")
        var wait = false

        func run() async throws {
            let client = try sweep.options.cluster.client()
            // With --json the output is one document: the final one.
            let isSilent = wait && sweep.options.json
            switch try await sweep.selection(client) {
            case .task(let id):
                let answer = try await Sweep.change(id, "retry", client)
                if !isSilent { sweep.options.say(answer, "Task \(id) is pending again.") }
                guard wait else { return }
                let (task, body) = try await client.outcome(of: id)
                sweep.options.show(task, body: body)
                if task.status != "completed" { throw ExitCode(1) }
            case .matching(let filter):
                let id = try await sweep.change(filter, "retry", client, isSilent: isSilent)
                guard wait else { return }
                guard let id else {
                    throw CommandFailure("the tasks were retried, but this node's version does not support --wait")
                }
                try await awaitRetry(id)
            }
        }

        private func awaitRetry(_ id: String) async throws {
            var silences = 0
            while true {
                let (outcome, answer) = try await sweep.options.cluster.client().ask(
                    .get, "/api/dead-letters/retries/\(id)", as: RetryDocument.self)
                // A node that is only slow may answer the next time. One of an earlier version never does.
                silences = outcome.unknown > 0 && !outcome.missing.isEmpty ? silences + 1 : 0
                guard outcome.open == 0, silences == 0 || silences > 25 else {
                    try await Task.sleep(for: .milliseconds(200))
                    continue
                }
                sweep.options.say(answer, outcome.text)
                if outcome.completed < outcome.count { throw ExitCode(1) }
                return
            }
        }
    }

    struct PurgeLetters: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "purge", abstract: "Delete dead letters by ID, error group or filter.", aliases: ["delete"])

        @OptionGroup var sweep: Sweep

        func run() async throws {
            let client = try sweep.options.cluster.client()
            switch try await sweep.selection(client) {
            case .task(let id):
                let answer = try await Sweep.change(id, "purge", client)
                sweep.options.say(answer, "Dead letter \(id) purged.")
            case .matching(let filter): _ = try await sweep.change(filter, "purge", client, isSilent: false)
            }
        }
    }

    /// The options that `retry` and `purge` share.
    struct Sweep: ParsableArguments {
        enum Selection {
            case task(TaskID)
            case matching(DeadLetterFilter)
        }

        @Argument(help: "A task ID, its last 8 characters, or an error group as shown by `apus dlq`.")
        var id: String?

        @OptionGroup(title: "Filters") var filter: DeadLetterFilter

        @Flag(help: "Select all dead letters.")
        var all = false

        @OptionGroup var options: ChangeOptions

        func validate() throws {
            guard [id != nil, !filter.isEmpty, all].count(where: \.self) == 1 else {
                throw ValidationError(
                    "specify exactly one of a task ID, an error group, a filter (such as --queue or --since), or --all")
            }
        }

        /// Error groups and short task IDs both have 8 hexadecimal digits, so only a search can tell them apart.
        func selection(_ client: ClusterClient) async throws -> Selection {
            guard let id else { return .matching(filter) }
            guard id.count == 8, id.allSatisfy(\.isHexDigit), let short = ShortID(id) else {
                return .task(try await client.resolveTask(id))
            }
            var group = filter
            group.group = id
            var matches = try await client.tasks(endingIn: short, at: "/api/dead-letters")
            guard let task = matches.candidates.first else { return .matching(group) }
            let members = try await client.list("/api/dead-letters", group.query, limit: 1, as: TaskListDocument.self)
                .page
            guard members.tasks.isEmpty else {
                throw CommandFailure(
                    "\(id) is both an error group and a short task ID; use `--group \(id)` or the full ID \(task.id)")
            }
            matches.missing.formUnion(members.missing)
            return .task(try short.select(from: matches, noun: "dead letter"))
        }

        /// - Parameter action: `retry` or `purge`.
        static func change(_ id: TaskID, _ action: String, _ client: ClusterClient) async throws -> ClusterClient.Answer
        {
            let answer = try await ClusterClient.send(
                .post, "/api/dead-letters/\(id)/\(action)", to: try await client.living(), limit: .seconds(10))
            guard answer.status == 200 else { throw answer.problem }
            return answer
        }

        /// - Returns: the ID under which the cluster tracks a retry.
        func change(
            _ filter: DeadLetterFilter, _ action: String, _ client: ClusterClient, isSilent: Bool
        ) async throws -> String? {
            let (change, answer) = try await client.ask(
                .post, "/api/dead-letters/\(action)", body: filter.body, limit: .seconds(20),
                as: DeadLetterChangeDocument.self)
            var lines = ["\(action == "retry" ? "Retried" : "Purged") \(counted(change.count, "dead letter"))."]
            if let id, change.count + change.left + (change.rejected ?? 0) == 0, change.missing.isEmpty {
                lines.append("No dead letter matches \(id), either as an error group or as a short task ID.")
            }
            if change.left > 0 {
                lines.append(
                    "Skipped \(change.left) of the dead letters because the cluster is full or busy. Run the command again later."
                )
            }
            if let rejected = change.rejected, rejected > 0 {
                lines.append(
                    "Skipped \(counted(rejected, "obsolete task or workflow step", plural: "obsolete tasks or workflow steps")). "
                        + "Run `\(calledAs) dlq \(action) ID` to see why a task was skipped.")
            }
            if !isSilent || !change.missing.isEmpty { options.say(answer, lines: lines) }
            guard change.missing.isEmpty else { throw CommandFailure(partialOn: change.missing) }
            return change.id
        }
    }
}
