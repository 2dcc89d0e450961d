import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct Schedule: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "schedules", abstract: "Manage cron and interval schedules.",
        subcommands: [
            ListSchedules.self, GetSchedule.self, SetSchedule.self, PauseSchedule.self, ResumeSchedule.self,
            DeleteSchedule.self,
        ], defaultSubcommand: ListSchedules.self, aliases: ["schedule"])

    static func path(of name: String) throws -> String { "/api/schedules/\(try pathStep(name, "schedule"))" }

    /// Creates or replaces a schedule, and prints its next run.
    ///
    /// - Parameter action: names the change in the confirmation, if it is more specific than `created` or `updated`.
    static func put(_ name: String, _ body: [UInt8], _ options: ChangeOptions, action: String? = nil) async throws {
        let (schedule, answer) = try await options.cluster.client().ask(
            .put, try path(of: name), body: body, limit: .seconds(12), as: ScheduleDocument.self)
        let text = ScheduleText(schedule: schedule)
        let change = action ?? (answer.status == 201 ? "created" : "updated") + (schedule.isPaused ? " (paused)" : "")
        let next = schedule.isPaused ? "" : " Next run: \(text.next)."
        options.say(answer, "Schedule \(name) \(change): \(schedule.task.taskType), \(text.when).\(next)")
    }

    /// Another setting for whether it is paused; all else stays.
    static func pause(_ name: String, _ isPaused: Bool, _ options: ChangeOptions) async throws {
        var (schedule, _) = try await options.cluster.client().ask(.get, try path(of: name), as: ScheduleDocument.self)
        schedule.isPaused = isPaused
        try await put(name, schedule.body, options, action: isPaused ? "paused" : "resumed")
    }
}

extension Schedule {
    struct ListSchedules: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List schedules.")

        @OptionGroup var options: ChangeOptions

        func run() async throws {
            let (schedules, answer) = try await options.cluster.client().ask(
                .get, "/api/schedules", as: SchedulesDocument.self)
            if options.json { return say(json: answer.body) }
            say(Self.lines(of: schedules, terminal: .output))
        }

        static func lines(of schedules: SchedulesDocument, terminal: Terminal) -> [String] {
            var table = Table(columns: [
                .init(title: "schedule"), .init(title: "when"), .init(title: "type"), .init(title: "overlap", rank: 2),
                .init(title: "next run", isWhole: true), .init(title: "last run", rank: 1),
                .init(title: "node", rank: 3),
            ])
            table.rows = schedules.schedules.map { schedule in
                let text = ScheduleText(schedule: schedule)
                return [
                    Table.Cell(clipped(schedule.name, 24)), Table.Cell(clipped(text.when, 34)),
                    Table.Cell(clipped(schedule.task.taskType, 16)), Table.Cell(schedule.overlap),
                    Table.Cell(text.next), Table.Cell(text.last), Table.Cell(schedule.home ?? "-"),
                ]
            }
            return table.rows.isEmpty
                ? ["No schedules found."] : table.lines(width: terminal.columns ?? 140, terminal: terminal)
        }
    }

    struct GetSchedule: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "get", abstract: "Show a schedule with its next and recent runs.")

        @Argument(help: "The schedule name.")
        var name: String

        @OptionGroup var options: ChangeOptions

        func run() async throws {
            let (schedule, answer) = try await options.cluster.client().ask(
                .get, try Schedule.path(of: name), as: ScheduleDocument.self)
            if options.json { return say(json: answer.body) }
            say(ScheduleText(schedule: schedule).lines)
        }
    }

    struct SetSchedule: AsyncParsableCommand {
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

        @Argument(help: .json("The payload"))
        var payload: String?

        @Option(
            help: ArgumentHelp(
                "A cron expression (minute hour day month weekday, optionally with seconds first), or a shortcut such as @daily or @hourly.",
                valueName: "expression"))
        var cron: String?

        @Option(help: .duration("Run at this interval, such as 30s, 5m or 1d."), transform: OptionValue.seconds)
        var every: Double?

        @Option(help: "The time zone of the cron expression, such as Europe/Zurich. (default: UTC)")
        var timeZone: String?

        @Option(help: .duration("Delay each run by a random time up to this duration."), transform: OptionValue.seconds)
        var jitter: Double?

        @Option(help: "What to do if the previous run is unfinished: skip, queue or replace. (default: skip)")
        var overlap: String?

        @Option(help: "How many missed runs to start after the cluster was down: none, one or all. (default: none)")
        var catchUp: String?

        @Flag(help: "Keep the schedule paused until `apus schedules resume`.")
        var paused = false

        @OptionGroup(title: "Task options") var options: TaskOptions

        @OptionGroup var change: ChangeOptions

        func run() async throws { try await Schedule.put(name, try body(), change) }

        /// The node validates the values.
        func body() throws -> [UInt8] {
            guard (cron == nil) != (every == nil) else { throw CommandFailure("specify either --cron or --every") }
            var fields = JSONFields("cron", cron)
            fields.add("interval", every)
            fields.add("time_zone", timeZone)
            fields.add("jitter", jitter)
            fields.add("overlap", overlap)
            fields.add("catch_up", catchUp)
            fields.add("paused", paused)
            fields.add("task", try options.task(type, payload: payload))
            return fields.bytes
        }
    }

    struct PauseSchedule: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "pause", abstract: "Pause a schedule.",
            discussion: "Runs that fall due while the schedule is paused are skipped.")

        @Argument(help: "The schedule name.")
        var name: String

        @OptionGroup var change: ChangeOptions

        func run() async throws { try await Schedule.pause(name, true, change) }
    }

    struct ResumeSchedule: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "resume", abstract: "Resume a paused schedule.")

        @Argument(help: "The schedule name.")
        var name: String

        @OptionGroup var change: ChangeOptions

        func run() async throws { try await Schedule.pause(name, false, change) }
    }

    struct DeleteSchedule: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "delete", abstract: "Delete a schedule.", discussion: "Existing tasks are not affected.",
            aliases: ["remove"])

        @Argument(help: "The schedule name.")
        var name: String

        @OptionGroup var change: ChangeOptions

        func run() async throws {
            let answer = try await change.cluster.client().delete(try Schedule.path(of: name))
            change.say(answer, "Schedule \(name) deleted.")
        }
    }
}

/// What `schedules` prints.
struct ScheduleText {
    var schedule: ScheduleDocument

    var when: String {
        if let cron = schedule.cron { return "\(cron) \(schedule.timeZone ?? "UTC")" }
        return "every " + durationText(seconds: schedule.interval ?? 0)
    }

    var next: String { schedule.isPaused ? "paused" : schedule.next.first.map { LocalTime.text($0) } ?? "never" }

    var last: String {
        schedule.recent.first.map { LocalTime.text($0.time) + ($0.outcome == "fired" ? "" : " (skipped)") } ?? "-"
    }

    var lines: [String] {
        var fields: [(name: String, value: String?)] = [
            ("name", schedule.name), ("status", schedule.isPaused ? "paused" : "active"), ("when", when),
            ("type", schedule.task.taskType), ("queue", schedule.task.queue ?? "default"),
            ("payload", schedule.task.payload?.oneLine), ("overlap", schedule.overlap), ("catch-up", schedule.catchUp),
            ("jitter", durationText(seconds: schedule.jitter)), ("node", schedule.home),
            ("changed", "\(LocalTime.text(schedule.changedAt)) (version \(schedule.version))"),
            ("problem", schedule.problem),
        ]
        for time in schedule.next { fields.append(("next", LocalTime.text(time))) }
        for run in schedule.recent {
            let task = "\(LocalTime.text(run.time))  task \(run.taskID)"
            fields.append(run.outcome == "fired" ? ("fired", task) : ("skipped", task + " was still unfinished"))
        }
        for time in schedule.missed ?? [] {
            fields.append(("missed", "\(LocalTime.text(time))  no node could start this run in time"))
        }
        return fieldLines(fields)
    }
}
