import ApusAPIModel
import ApusAPIReports
import ArgumentParser
import Foundation

struct SchedulesCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "schedules", abstract: "Manage cron and interval schedules.",
        subcommands: [
            ListSchedulesCommand.self, GetScheduleCommand.self, SetScheduleCommand.self, PauseScheduleCommand.self,
            ResumeScheduleCommand.self,
            DeleteScheduleCommand.self,
        ], defaultSubcommand: ListSchedulesCommand.self, aliases: ["schedule"])

    static func urlPath(ofSchedule name: String) throws -> String {
        "/api/schedules/\(try escapedPathSegment(name, objectKind: "schedule"))"
    }

    /// Creates or replaces a schedule, and prints a confirmation with its next run.
    ///
    /// - Parameter confirmationWord: The word that describes the change, such as `paused`. If nil, `created` or
    ///   `updated` is used.
    static func createOrReplaceSchedule(
        named name: String, body: [UInt8], options: CommonOptions, confirmationWord: String? = nil
    )
        async throws
    {
        let (schedule, response) = try await options.cluster.makeClient().request(
            .put, try urlPath(ofSchedule: name), body: body, timeout: .seconds(12), as: ScheduleDocument.self)
        let text = ScheduleText(schedule: schedule)
        let change =
            confirmationWord ?? (response.status == 201 ? "created" : "updated")
            + (schedule.isPaused ? " (paused)" : "")
        let next = schedule.isPaused ? "" : " Next run: \(text.nextRun)."
        options.printResponse(
            response, orMessage: "Schedule \(name) \(change): \(schedule.task.taskType), \(text.timing).\(next)")
    }

    /// Pauses or resumes a schedule, keeping all its other settings.
    static func setSchedule(named name: String, isPaused: Bool, options: CommonOptions) async throws {
        var (schedule, _) = try await options.cluster.makeClient().request(
            .get, try urlPath(ofSchedule: name), as: ScheduleDocument.self)
        schedule.isPaused = isPaused
        try await createOrReplaceSchedule(
            named: name, body: schedule.body, options: options, confirmationWord: isPaused ? "paused" : "resumed")
    }
}

extension SchedulesCommand {
    struct ListSchedulesCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List schedules.")

        @OptionGroup var options: CommonOptions

        func run() async throws {
            let (schedules, response) = try await options.cluster.makeClient().request(
                .get, "/api/schedules", as: SchedulesDocument.self)
            if options.json { return printJSON(response.body) }
            printOutput(Self.renderLines(of: schedules, terminal: .output))
        }

        static func renderLines(of schedules: SchedulesDocument, terminal: Terminal) -> [String] {
            var table = TextTable(columns: [
                .init(title: "schedule"), .init(title: "when"), .init(title: "type"),
                .init(title: "overlap", dropPriority: 2),
                .init(title: "next run", isNeverTruncated: true), .init(title: "last run", dropPriority: 1),
                .init(title: "node", dropPriority: 3),
            ])
            table.rows = schedules.schedules.map { schedule in
                let text = ScheduleText(schedule: schedule)
                return [
                    TextTable.Cell(truncateText(schedule.name, to: 24)),
                    TextTable.Cell(truncateText(text.timing, to: 34)),
                    TextTable.Cell(truncateText(schedule.task.taskType, to: 16)), TextTable.Cell(schedule.overlap),
                    TextTable.Cell(text.nextRun), TextTable.Cell(text.lastRun), TextTable.Cell(schedule.home ?? "-"),
                ]
            }
            return table.rows.isEmpty
                ? ["No schedules found."] : table.renderLines(width: terminal.columns ?? 140, terminal: terminal)
        }
    }

    struct GetScheduleCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "get", abstract: "Show a schedule with its next and recent runs.")

        @Argument(help: "The schedule name.")
        var name: String

        @OptionGroup var options: CommonOptions

        func run() async throws {
            let (schedule, response) = try await options.cluster.makeClient().request(
                .get, try SchedulesCommand.urlPath(ofSchedule: name), as: ScheduleDocument.self)
            if options.json { return printJSON(response.body) }
            printOutput(ScheduleText(schedule: schedule).lines)
        }
    }

    struct SetScheduleCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "set", abstract: "Create or replace a schedule.",
            usage: "apus schedules set <name> <type> [<json>] (--cron <expression> | --every <duration>) [<options>]",
            discussion: """
                Options that you leave out are reset to their defaults.

                Examples:
                  apus schedules set tick noop --every 30s
                  apus schedules set report email @mail.json --cron '0 9 * * 1-5'
                """, aliases: ["create"])

        @Argument(help: "The schedule name.")
        var name: String

        @Argument(help: "The task type to submit, such as echo or email.")
        var type: String

        @Argument(help: .jsonHelp(describing: "The payload"))
        var payload: String?

        @Option(
            help: ArgumentHelp(
                "A cron expression (minute hour day month weekday, optionally with seconds first), or a shortcut such as @daily or @hourly.",
                valueName: "expression"))
        var cron: String?

        @Option(
            help: .durationHelp("Run at this interval, such as 30s, 5m or 1d."),
            transform: OptionValue.parseDurationAsSeconds)
        var every: Double?

        @Option(help: "The time zone of the cron expression, such as Europe/Zurich. (default: UTC)")
        var timeZone: String?

        @Option(
            help: .durationHelp("Delay each run by a random time up to this duration."),
            transform: OptionValue.parseDurationAsSeconds
        )
        var jitter: Double?

        @Option(help: "What to do if the previous run is unfinished: skip, queue or replace. (default: skip)")
        var overlap: String?

        @Option(help: "How many missed runs to start after the cluster was down: none, one or all. (default: none)")
        var catchUp: String?

        @Flag(help: "Keep the schedule paused until `apus schedules resume`.")
        var paused = false

        @OptionGroup(title: "Task options") var taskOptions: TaskFieldOptions

        @OptionGroup var options: CommonOptions

        func run() async throws {
            try await SchedulesCommand.createOrReplaceSchedule(named: name, body: try requestBody(), options: options)
        }

        /// Builds the request body. Validation of the values is left to the node.
        func requestBody() throws -> [UInt8] {
            guard (cron == nil) != (every == nil) else { throw CommandFailure("specify either --cron or --every") }
            var fields = JSONFields("cron", cron)
            fields.add("interval", every)
            fields.add("time_zone", timeZone)
            fields.add("jitter", jitter)
            fields.add("overlap", overlap)
            fields.add("catch_up", catchUp)
            fields.add("paused", paused)
            fields.add("task", try taskOptions.taskFields(taskType: type, payload: payload))
            return fields.bytes
        }
    }

    struct PauseScheduleCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "pause", abstract: "Pause a schedule.",
            discussion: "Runs that fall due while the schedule is paused are skipped.")

        @Argument(help: "The schedule name.")
        var name: String

        @OptionGroup var options: CommonOptions

        func run() async throws {
            try await SchedulesCommand.setSchedule(named: name, isPaused: true, options: options)
        }
    }

    struct ResumeScheduleCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "resume", abstract: "Resume a paused schedule.")

        @Argument(help: "The schedule name.")
        var name: String

        @OptionGroup var options: CommonOptions

        func run() async throws {
            try await SchedulesCommand.setSchedule(named: name, isPaused: false, options: options)
        }
    }

    struct DeleteScheduleCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "delete", abstract: "Delete a schedule.", discussion: "Existing tasks are not affected.",
            aliases: ["remove"])

        @Argument(help: "The schedule name.")
        var name: String

        @OptionGroup var options: CommonOptions

        func run() async throws {
            let response = try await options.cluster.makeClient().deleteResource(
                at: try SchedulesCommand.urlPath(ofSchedule: name))
            options.printResponse(response, orMessage: "Schedule \(name) deleted.")
        }
    }
}

/// Formats a schedule for the `schedules` commands.
struct ScheduleText {
    var schedule: ScheduleDocument

    var timing: String {
        if let cron = schedule.cron { return "\(cron) \(schedule.timeZone ?? "UTC")" }
        return "every " + durationText(seconds: schedule.interval ?? 0)
    }

    var nextRun: String { schedule.isPaused ? "paused" : schedule.next.first.map { LocalTime.format($0) } ?? "never" }

    var lastRun: String {
        schedule.recent.first.map { LocalTime.format($0.time) + ($0.outcome == "fired" ? "" : " (skipped)") } ?? "-"
    }

    var lines: [String] {
        var fields: [(name: String, value: String?)] = [
            ("name", schedule.name), ("status", schedule.isPaused ? "paused" : "active"), ("when", timing),
            ("type", schedule.task.taskType), ("queue", schedule.task.queue ?? "default"),
            ("payload", schedule.task.payload?.oneLine), ("overlap", schedule.overlap), ("catch-up", schedule.catchUp),
            ("jitter", durationText(seconds: schedule.jitter)), ("node", schedule.home),
            ("changed", "\(LocalTime.format(schedule.changedAt)) (version \(schedule.version))"),
            ("problem", schedule.problem),
        ]
        for time in schedule.next { fields.append(("next", LocalTime.format(time))) }
        for run in schedule.recent {
            let task = "\(LocalTime.format(run.time))  task \(run.taskID)"
            fields.append(run.outcome == "fired" ? ("fired", task) : ("skipped", task + " was still unfinished"))
        }
        for time in schedule.missed ?? [] {
            fields.append(("missed", "\(LocalTime.format(time))  no node could start this run in time"))
        }
        return alignedFieldLines(fields)
    }
}
