import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ArgumentParser
import Foundation

struct DeadLettersCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "dlq", abstract: "Inspect, retry and purge dead letters.",
        discussion: "A dead letter is a task that has failed permanently.",
        subcommands: [
            DeadLetterGroupsCommand.self, ListDeadLettersCommand.self, GetDeadLetterCommand.self,
            RetryDeadLettersCommand.self, PurgeDeadLettersCommand.self,
        ],
        defaultSubcommand: DeadLetterGroupsCommand.self)
}

/// Selects dead letters. A dead letter must match every option that is given.
struct DeadLetterFilter: ParsableArguments {
    @OptionGroup var common: CommonFilterOptions

    @Option(
        help: .durationHelp("Match tasks that failed at least this long ago."),
        transform: OptionValue.parseDurationAsSeconds)
    var age: Double?

    @Option(
        help: .timeHelp(
            "Match tasks that failed since this time: 15m (ago), '2030-01-31 09:00' (local time) or RFC 3339."),
        transform: OptionValue.parseTimeOrAge)
    var since: Timestamp?

    @Option(help: .timeHelp("Match tasks that failed before this time."), transform: OptionValue.parseTimeOrAge)
    var until: Timestamp?

    func validate() throws { try validateTimeRange(since: since, until: until) }

    var isEmpty: Bool { query.isEmpty }

    func resolved(using client: ClusterClient) async throws -> Self {
        var filter = self
        try await filter.common.resolveNames(using: client)
        return filter
    }

    /// Whether the filter can be applied to error groups. The `/api/errors` route supports only the queue and task type
    /// filters.
    var appliesToGroups: Bool { query.allSatisfy { $0.name == "queue" || $0.name == "task_type" } }

    var query: [URLQueryItem] { common.query + queryItems(timeRange + [("age", age.map { String($0) })]) }

    /// The same filter as the body of a bulk retry or purge.
    var fields: JSONFields {
        var (fields, metadata) = (JSONFields("age", age), JSONFields())
        for (name, value) in common.parameters + timeRange { fields.add(name, value) }
        for (key, value) in common.metadata { metadata.add(key, value) }
        fields.add("metadata", metadata.nilIfEmpty)
        return fields
    }

    private var timeRange: [(name: String, value: String?)] { [("since", since?.rfc3339), ("until", until?.rfc3339)] }
}

extension DeadLettersCommand {
    /// The options that `list` and `groups` share.
    struct ListOptions: ParsableArguments {
        @OptionGroup(title: "Filters") var filter: DeadLetterFilter

        @Option(help: "The maximum number of rows, up to \(Limits.pageTasks).")
        var limit = 50

        @OptionGroup var options: CommonOptions

        func printTasks() async throws {
            let client = try options.cluster.makeClient()
            let (page, json) = try await client.fetchAndMergePages(
                "/api/dead-letters", filter: filter.resolved(using: client).query, limit: limit,
                as: TaskListDocument.self)
            if options.json { return printJSON(json) }
            printOutput(ListDeadLettersCommand.renderLines(of: page, terminal: .output))
        }
    }

    struct ListDeadLettersCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List dead letters, newest first.")

        @OptionGroup var listing: ListOptions

        func run() async throws { try await listing.printTasks() }

        static func renderLines(of page: TaskListDocument, terminal: Terminal, now: Date = .now) -> [String] {
            guard !page.tasks.isEmpty else {
                return ["No dead letters found."] + page.footerLines(pluralNoun: "dead letters")
            }
            var table = TextTable(columns: [
                .init(title: "id"), .init(title: "type"), .init(title: "queue", dropPriority: 2),
                .init(title: "attempts", isRightAligned: true, dropPriority: 1),
                .init(title: "failed", isRightAligned: true),
                .init(title: "error"),
            ])
            table.rows = page.tasks.map { task in
                let seconds = task.finishedAt.map { now.timeIntervalSince1970 - Double($0.milliseconds) / 1000 }
                let error = task.error?.summaryLine ?? ""
                return [
                    TextTable.Cell(task.id.description), TextTable.Cell(truncateText(task.taskType, to: 20)),
                    TextTable.Cell(truncateText(task.queue, to: 16)), TextTable.Cell(String(task.attempt)),
                    TextTable.Cell(seconds.map { formatAge(seconds: $0) + " ago" } ?? "-"),
                    TextTable.Cell(terminal.columns == nil ? truncateText(error, to: 60) : error),
                ]
            }
            table.insertColumn("fairness key", at: 3, ifAnyOf: page.tasks.map(\.fairnessKey))
            return table.renderLines(width: terminal.columns, terminal: terminal)
                + page.footerLines(pluralNoun: "dead letters")
        }
    }

    struct GetDeadLetterCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "get", abstract: "Show a dead letter and its error.")

        @Argument(help: .taskID)
        var id: String

        @OptionGroup var options: CommonOptions

        func run() async throws {
            let client = try options.cluster.makeClient()
            let id = try await client.resolveTaskID(fullOrShort: id)
            let (task, response) = try await client.request(.get, "/api/dead-letters/\(id)", as: TaskDocument.self)
            options.printTask(task, responseBody: response.body)
        }
    }

    struct RetryDeadLettersCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "retry", abstract: "Retry dead letters by ID, error group or filter.")

        @OptionGroup var bulk: BulkOptions

        @Flag(help: "Wait until the tasks finish, and print how they ended. Exits with 1 unless all of them complete.")
        var wait = false

        func validate() throws {
            if wait, bulk.dryRun { throw ValidationError("--wait cannot be combined with --dry-run") }
        }

        func run() async throws {
            let client = try bulk.options.cluster.makeClient()
            // With `--wait` and `--json`, print only the final result, and omit the response to the retry request.
            let isSilent = wait && bulk.options.json
            switch try await bulk.resolveSelection(using: client) {
            case .task(let id):
                let response = try await BulkOptions.retryOrPurgeTask(id, action: "retry", client: client)
                if !isSilent { bulk.options.printResponse(response, orMessage: "Task \(id) is ready again.") }
                guard wait else { return }
                let (task, body) = try await client.waitForOutcome(of: id)
                bulk.options.printTask(task, responseBody: body)
                if task.status != "completed" { throw ExitCode(1) }
            case .matching(let filter):
                let id = try await bulk.retryOrPurgeTasks(
                    matching: filter, action: "retry", client: client, isSilent: isSilent)
                guard wait else { return }
                guard let id else {
                    throw CommandFailure("the tasks were retried, but this node's version does not support --wait")
                }
                try await waitForBulkRetry(withID: id)
            }
        }

        private func waitForBulkRetry(withID id: String) async throws {
            var incompletePolls = 0
            while true {
                let (outcome, response) = try await bulk.options.cluster.makeClient().request(
                    .get, "/api/dead-letters/retries/\(id)", as: RetryProgressDocument.self)
                // Count the consecutive polls in which some nodes did not report their tasks. The loop gives up after
                // 25 such polls: a slow node may respond to a later poll, but a node of an older version never will.
                incompletePolls = outcome.unknown > 0 && !outcome.missing.isEmpty ? incompletePolls + 1 : 0
                guard outcome.open == 0, incompletePolls == 0 || incompletePolls > 25 else {
                    try await Task.sleep(for: .milliseconds(200))
                    continue
                }
                bulk.options.printResponse(response, orMessage: outcome.text)
                if outcome.completed < outcome.count { throw ExitCode(1) }
                return
            }
        }
    }

    struct PurgeDeadLettersCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "purge", abstract: "Delete dead letters by ID, error group or filter.", aliases: ["delete"])

        @OptionGroup var bulk: BulkOptions

        func run() async throws {
            let client = try bulk.options.cluster.makeClient()
            switch try await bulk.resolveSelection(using: client) {
            case .task(let id):
                let response = try await BulkOptions.retryOrPurgeTask(id, action: "purge", client: client)
                bulk.options.printResponse(response, orMessage: "Dead letter \(id) purged.")
            case .matching(let filter):
                _ = try await bulk.retryOrPurgeTasks(matching: filter, action: "purge", client: client, isSilent: false)
            }
        }
    }

    /// The options that `retry` and `purge` share.
    struct BulkOptions: ParsableArguments {
        enum Selection {
            case task(TaskID)
            case matching(DeadLetterFilter)
        }

        @Argument(help: "A task ID, its last 8 characters, or an error group as shown by `apus dlq`.")
        var id: String?

        @OptionGroup(title: "Filters") var filter: DeadLetterFilter

        @Flag(help: "Select all dead letters.")
        var all = false

        @Flag(help: "Count the matching dead letters without changing them.")
        var dryRun = false

        @OptionGroup var options: CommonOptions

        func validate() throws {
            guard [id != nil, !filter.isEmpty, all].count(where: \.self) == 1 else {
                throw ValidationError(
                    "specify exactly one of a task ID, an error group, a filter (such as --queue or --since), or --all")
            }
        }

        /// Determines whether the arguments select one task or all tasks that match a filter. An argument of 8
        /// hexadecimal digits can be a short task ID or the ID of an error group, so this method searches the dead
        /// letters to find out which.
        func resolveSelection(using client: ClusterClient) async throws -> Selection {
            let selection = try await findSelection(using: client)
            guard dryRun, case .task = selection else { return selection }
            throw ValidationError("--dry-run requires an error group, a filter or --all, not a task ID")
        }

        private func findSelection(using client: ClusterClient) async throws -> Selection {
            guard let id else { return .matching(try await filter.resolved(using: client)) }
            guard id.count == 8, id.allSatisfy(\.isHexDigit), let short = ShortID(id) else {
                return .task(try await client.resolveTaskID(fullOrShort: id))
            }
            var group = filter
            group.common.group = id
            var matches = try await client.findTasks(withIDEndingIn: short, listPath: "/api/dead-letters")
            guard let task = matches.candidates.first else { return .matching(group) }
            let members = try await client.fetchAndMergePages(
                "/api/dead-letters", filter: group.query, limit: 1, as: TaskListDocument.self
            )
            .page
            guard members.tasks.isEmpty else {
                throw CommandFailure(
                    "\(id) is both an error group and a short task ID; use `--group \(id)` or the full ID \(task.id)")
            }
            matches.missing.formUnion(members.missing)
            return .task(try short.requireUniqueMatch(in: matches, objectKind: "dead letter"))
        }

        /// Retries or purges one dead letter.
        ///
        /// - Parameter action: `retry` or `purge`.
        static func retryOrPurgeTask(_ id: TaskID, action: String, client: ClusterClient) async throws
            -> ClusterClient.Response
        {
            let response = try await ClusterClient.send(
                .post, "/api/dead-letters/\(id)/\(action)", to: try await client.findReachableNodeURL(),
                timeout: .seconds(10))
            guard response.status == 200 else { throw response.problem }
            return response
        }

        /// Retries or purges all dead letters that match the filter, and prints a summary.
        ///
        /// - Returns: The ID under which the cluster tracks a bulk retry, or nil if the node returned none.
        func retryOrPurgeTasks(
            matching filter: DeadLetterFilter, action: String, client: ClusterClient, isSilent: Bool
        ) async throws -> String? {
            var body = filter.fields
            body.add("dry_run", dryRun ? true : nil)
            let (change, response) = try await client.request(
                .post, "/api/dead-letters/\(action)", body: body.bytes, timeout: .seconds(20),
                as: DeadLetterChangeDocument.self)
            let verb = dryRun ? "Would \(action)" : action == "retry" ? "Retried" : "Purged"
            var lines = ["\(verb) \(pluralize(change.count, "dead letter"))."]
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
                    "Skipped \(pluralize(rejected, "obsolete task or workflow step", plural: "obsolete tasks or workflow steps")). "
                        + "Run `\(programName) dlq \(action) ID` to see why a task was skipped.")
            }
            if !isSilent || !change.missing.isEmpty { options.printResponse(response, orLines: lines) }
            guard change.missing.isEmpty else { throw CommandFailure(partialOn: change.missing) }
            return change.id
        }
    }
}
