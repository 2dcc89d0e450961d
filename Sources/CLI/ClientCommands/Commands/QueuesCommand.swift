import ApusAPIReports
import ApusPrimitives
import ApusService
import ArgumentParser
import Foundation

struct QueuesCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "queues", abstract: "List, pause and configure queues.",
        discussion: "A queue does not need to be created. It exists as soon as it has a task or a setting.",
        subcommands: [
            ListQueuesCommand.self, GetQueueCommand.self, SetQueueCommand.self, PauseQueueCommand.self,
            ResumeQueueCommand.self,
        ],
        defaultSubcommand: ListQueuesCommand.self, aliases: ["queue"])

    /// Changes a queue's settings, and prints the resulting settings. An unknown queue only causes a warning by
    /// default, because a queue may be configured before its first task.
    ///
    /// - Parameter rejectsTypos: If true, throws for an unknown queue whose name is similar to an existing one.
    static func updateSettings(
        ofQueue queue: String, fields: [String: JSONValue], options: CommonOptions, confirmationWord: String,
        rejectsTypos: Bool = false
    ) async throws {
        let (client, path) = try await locate(queue: queue, options: options)
        // Dropped: the error from listing queues, because the list only detects typos and must not block the change.
        let known = try? await client.request(.get, "/api/queues", as: QueuesDocument.self).0.queues.flatMap {
            [$0.name, $0.displayName]
        }
        if rejectsTypos, let known, !known.contains(queue), let nearest = nearestName(to: queue, among: known) {
            throw CommandFailure(
                "queue `\(queue)` does not exist; did you mean `\(nearest)`? To pause a queue before its first task, add --new",
                code: 64)
        }
        let (settings, response) = try await client.request(
            .patch, path, body: JSONWriter.encodedBytes(of: JSONValue.object(fields)),
            timeout: .seconds(12),
            as: QueueSettingsDocument.self)
        let summary = formatSettings(settings)
        let hasOtherSettings = summary != "-" && (summary != "paused" || confirmationWord != "paused")
        options.printResponse(
            response,
            orMessage: "Queue \(queue) \(confirmationWord)." + (hasOtherSettings ? " Settings: \(summary)" : ""))
        if let known, !known.contains(queue) {
            let hint = nearestName(to: queue, among: known).map { "; did you mean `\($0)`?" } ?? ""
            printWarning("queue `\(queue)` has not received any task yet\(hint)")
        }
    }

    /// Returns a client, and the path of a queue that may be given by its SQS name.
    private static func locate(queue: String, options: CommonOptions) async throws -> (ClusterClient, path: String) {
        let segment = try escapedPathSegment(queue, objectKind: "queue")
        let client = try options.cluster.makeClient()
        let name = await client.resolveQueueName(queue)
        return (client, "/api/queues/\(name == queue ? segment : name)")
    }

    /// Describes the redrive policy of an SQS queue. Returns nil if the queue has none.
    private static func formatRedrivePolicy(of queue: QueueDocument) -> String? {
        guard let target = queue.sqs?.deadLetterSQSName, let count = queue.sqs?.maxReceiveCount else { return nil }
        return "messages move to \(target) after \(pluralize(count, "receive"))"
    }

    /// Formats the non-default settings in the syntax of `queues set`.
    static func formatSettings(_ settings: QueueSettingsDocument) -> String {
        var parts: [String] = []
        if settings.isPaused { parts.append("paused") }
        if let length = settings.maxLength { parts.append("max_length=\(length)") }
        if let bytes = settings.maxBytes { parts.append("max_bytes=\(ByteSize.format(bytes))") }
        if let retries = settings.maxRetries { parts.append("max_retries=\(retries)") }
        if let retry = settings.retry { parts.append("backoff=\(retry.backoff)") }
        if let timeout = settings.timeout { parts.append("timeout=\(durationText(seconds: timeout))") }
        if let rate = settings.rateLimit { parts.append("rate_limit=\(formatNumber(rate))") }
        if let concurrency = settings.concurrency { parts.append("concurrency=\(concurrency)") }
        if settings.weight != 1 { parts.append("weight=\(settings.weight)") }
        if let limit = settings.perKey?.concurrency { parts.append("per_key.concurrency=\(limit)") }
        if let rate = settings.perKey?.rateLimit { parts.append("per_key.rate_limit=\(formatNumber(rate))") }
        return parts.isEmpty ? "-" : parts.joined(separator: " ")
    }

    private static func formatNumber(_ value: Double) -> String {
        Int(exactly: value).map(String.init) ?? String(value)
    }
}

extension QueuesCommand {
    struct ListQueuesCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List queues with their task counts and rates.")

        @OptionGroup var options: CommonOptions

        fileprivate static let statusColumns = [
            "pending", "processing", "scheduled", "blocked", "completed", "failed", "cancelled", "expired",
        ]

        func run() async throws {
            let (queues, response) = try await options.cluster.makeClient().request(
                .get, "/api/queues", as: QueuesDocument.self)
            if options.json { return printJSON(response.body) }
            printOutput(Self.renderLines(of: queues, terminal: .output))
        }

        fileprivate static func formatRounded(_ value: Double) -> String {
            value >= 100 || value == value.rounded()
                ? String(Int(value.rounded())) : String((value * 1000).rounded() / 1000)
        }

        static func renderLines(of queues: QueuesDocument, terminal: Terminal) -> [String] {
            guard !queues.queues.isEmpty else { return ["No queues found. A queue appears with its first task."] }
            var table = TextTable(columns: [.init(title: "queue")])
            table.columns += Self.statusColumns.enumerated().map {
                .init(title: statusDisplayText($1), isRightAligned: true, dropPriority: $0 < 2 ? 0 : $0)
            }
            table.columns.append(.init(title: "oldest", isRightAligned: true))
            table.columns += [
                .init(title: "in/s", isRightAligned: true, dropPriority: 1),
                .init(title: "out/s", isRightAligned: true, dropPriority: 1),
                .init(title: "wait p95", isRightAligned: true, dropPriority: 2),
                .init(title: "run p95", isRightAligned: true, dropPriority: 2),
            ]
            table.columns.append(.init(title: "settings"))
            for queue in queues.queues {
                var cells = [
                    TextTable.Cell(
                        truncateText(queue.displayName, to: 24) + (queue.settings.sqsName == nil ? "" : " (SQS)"))
                ]
                for status in Self.statusColumns { cells.append(TextTable.Cell(queue.depth[status] ?? 0)) }
                cells.append(TextTable.Cell(queue.oldestAgeSeconds.map(formatAge) ?? "-"))
                cells.append(TextTable.Cell(Self.formatRounded(queue.recent.arrivalRate)))
                cells.append(TextTable.Cell(Self.formatRounded(queue.recent.completionRate)))
                cells.append(TextTable.Cell(queue.recent.wait.p95.map { Self.formatRounded($0) + "s" } ?? "-"))
                cells.append(TextTable.Cell(queue.recent.run.p95.map { Self.formatRounded($0) + "s" } ?? "-"))
                cells.append(TextTable.Cell(truncateText(QueuesCommand.formatSettings(queue.settings), to: 40)))
                table.rows.append(cells)
            }
            var lines = table.renderLines(width: terminal.columns ?? 120, terminal: terminal)
            for queue in queues.queues {
                let text = [TaskCountText.waitReasonSummary(queue.waiting ?? [:]), formatRedrivePolicy(of: queue)]
                    .compactMap(\.self).joined(separator: "; ")
                guard !text.isEmpty else { continue }
                lines += wordWrap("\(truncateText(queue.displayName, to: 24)): \(text)", width: terminal.columns)
            }
            let missing = Set(queues.queues.flatMap(\.missing)).sorted()
            for queue in queues.queues {
                guard let types = queue.heldTypes, !types.isEmpty else { continue }
                lines += wordWrap(
                    "\(queue.displayName): circuit breaker open for \(types.joined(separator: ", ")) after repeated failures",
                    width: terminal.columns)
            }
            lines += wordWrap(
                "Waiting tasks gain one priority level every \(durationText(seconds: queues.agingSeconds)). After "
                    + "\(durationText(seconds: queues.overtakenSeconds)), they run before any newly submitted task.",
                width: terminal.columns)
            return lines + incompleteOutputNote(missingNodes: missing)
        }
    }

    struct GetQueueCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "get", abstract: "Show a queue and its settings.")

        @Argument(help: "The queue name.")
        var queue: String

        @OptionGroup var options: CommonOptions

        func run() async throws {
            let (client, path) = try await locate(queue: queue, options: options)
            let (document, response) = try await client.request(.get, path, as: QueueDocument.self)
            options.printResponse(response, orLines: Self.renderLines(of: document))
        }

        static func renderLines(of queue: QueueDocument) -> [String] {
            func formatPercentiles(_ times: QueueDocument.Recent.DurationStats) -> String? {
                guard let p50 = times.p50, let p95 = times.p95 else { return nil }
                return "p50 \(ListQueuesCommand.formatRounded(p50))s, p95 \(ListQueuesCommand.formatRounded(p95))s"
            }
            let counts = ListQueuesCommand.statusColumns.filter { queue.depth[$0, default: 0] > 0 }
                .map { "\(queue.depth[$0, default: 0]) \(statusDisplayText($0))" }
            let recent = queue.recent
            let rates =
                "\(ListQueuesCommand.formatRounded(recent.arrivalRate))/s in, \(ListQueuesCommand.formatRounded(recent.completionRate))/s out"
            let settings = QueuesCommand.formatSettings(queue.settings)
            let breakers = (queue.heldTypes ?? []).joined(separator: ", ")
            return alignedFieldLines([
                ("name", queue.name), ("SQS name", queue.settings.sqsName), ("redrive", formatRedrivePolicy(of: queue)),
                ("status", queue.settings.isPaused ? "paused" : "active"),
                ("tasks", counts.isEmpty ? "none" : counts.joined(separator: ", ")),
                ("waiting", TaskCountText.waitReasonSummary(queue.waiting ?? [:])),
                ("oldest", queue.oldestAgeSeconds.map { formatAge(seconds: $0) }),
                ("rate", rates), ("wait time", formatPercentiles(recent.wait)),
                ("run time", formatPercentiles(recent.run)),
                ("breaker", breakers.isEmpty ? nil : "open for \(breakers)"),
                ("settings", settings == "-" ? "defaults" : settings),
            ]) + incompleteOutputNote(missingNodes: queue.missing)
        }
    }

    struct PauseQueueCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "pause", abstract: "Pause a queue on all nodes.",
            discussion:
                "Running tasks continue. New tasks are still accepted, but do not start until the queue is resumed.")

        @Argument(help: "The queue name.")
        var queue: String

        @Flag(help: "Pause a queue that has no tasks yet, even if its name looks like a typo.")
        var new = false

        @OptionGroup var options: CommonOptions

        /// Pauses the queue. If the queue is unknown and its name resembles an existing queue, the command fails when
        /// run on a terminal. A script only gets a warning, because it may deliberately pause a queue that has no tasks
        /// yet.
        func run() async throws {
            try await QueuesCommand.updateSettings(
                ofQueue: queue, fields: ["paused": .bool(true)], options: options, confirmationWord: "paused",
                rejectsTypos: !new && Terminal.output.isInteractive)
        }
    }

    struct ResumeQueueCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "resume", abstract: "Resume a paused queue.")

        @Argument(help: "The queue name.")
        var queue: String

        @OptionGroup var options: CommonOptions

        func run() async throws {
            try await QueuesCommand.updateSettings(
                ofQueue: queue, fields: ["paused": .bool(false)], options: options, confirmationWord: "resumed")
        }
    }

    struct SetQueueCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "set",
            abstract: "Change a queue's cluster-wide settings.",
            discussion: """
                Example:
                  apus queues set mail rate_limit=10 timeout=2m

                Settings:
                  concurrency  Maximum number of tasks running at once
                  rate_limit   Maximum number of task starts per second
                  weight       Share relative to other queues, from 1 to 1000
                  max_length   Maximum number of unfinished tasks
                  max_bytes    Maximum size of unfinished tasks, such as 2G
                  timeout      Default time limit for each attempt, such as 5m
                  max_retries  Default number of retries
                  backoff      Default backoff: exponential, linear, fixed or none
                  paused       true or false

                Limits for each fairness key, which `per_key=` removes:
                  per_key.concurrency  Maximum number of tasks running at once
                  per_key.rate_limit   Maximum number of task starts per second
                """, aliases: ["create"])

        @Argument(help: "The queue name.")
        var queue: String

        @Argument(help: "The settings, each as KEY=VALUE. An empty value restores the default.")
        var settings: [String] = []

        @OptionGroup var options: CommonOptions

        func run() async throws {
            try await QueuesCommand.updateSettings(
                ofQueue: queue, fields: try Self.parseSettings(settings), options: options, confirmationWord: "updated")
        }

        /// Parses `KEY=VALUE` arguments. The server validates the values, and lists the valid keys in its error.
        static func parseSettings(_ settings: [String]) throws -> [String: JSONValue] {
            guard !settings.isEmpty else {
                throw ValidationError(
                    "specify at least one setting, such as concurrency=4; see `\(programName) queues set --help`")
            }
            var fields: [String: JSONValue] = [:]
            var keyLimits: [String: JSONValue] = [:]
            for setting in settings {
                let parts = setting.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
                guard parts.count == 2, let key = parts.first.map({ String($0).replacing("-", with: "_") }),
                    !key.isEmpty
                else {
                    throw ValidationError("`\(setting)` is not a setting; expected KEY=VALUE, such as concurrency=4")
                }
                let json = try parseValue(ofSetting: key, from: String(parts[1]))
                if key == "backoff" {
                    fields["retry"] = json == .null ? .null : .object(["backoff": json])
                } else if key.hasPrefix("per_key.") {
                    keyLimits[String(key.dropFirst("per_key.".count))] = json
                    fields["per_key"] = .object(keyLimits)
                } else {
                    fields[key] = json
                }
            }
            return fields
        }

        private static func parseValue(ofSetting key: String, from text: String) throws -> JSONValue {
            if text.isEmpty { return .null }
            if let number = Int64(text) { return .integer(number) }
            switch key {
            case "timeout":
                guard let duration = Duration(argument: text) else {
                    throw ValidationError("invalid timeout `\(text)`; expected a duration such as 30s or 5m")
                }
                return .number(duration.secondsValue)
            case "max_bytes":
                guard let bytes = ByteSize.parse(text) else {
                    throw ValidationError("invalid max_bytes `\(text)`; expected a size such as 512M or 2G")
                }
                return .integer(Int64(bytes))
            default:
                if let flag = Bool(text) { return .bool(flag) }
                // JSON has no infinity or NaN: they would be sent as null, which resets the setting.
                if let number = Double(text), number.isFinite { return .number(number) }
                return .string(text)
            }
        }
    }
}
