import ApusService
import ArgumentParser
import Foundation
import HTTPTypes

struct RestoreCommand<LineDecoder: BackupDecoder>: AsyncParsableCommand {
    static var configuration: CommandConfiguration {
        CommandConfiguration(
            commandName: "restore", abstract: "Import a backup into a cluster.",
            discussion: """
                Tasks that the cluster already has are skipped, so it is safe to repeat a restore. A task that finished after it \
                was backed up runs again.
                """
        )
    }

    @Argument(help: "A file from `apus backup`, or - for standard input.")
    var file: String

    @Flag(help: "Pause the backup's queues first, so that no restored task starts.")
    var paused = false

    @Flag(help: "Keep the cluster's current settings instead of overwriting them with those in the backup.")
    var keepSettings = false

    @Flag(help: "Also import tasks that this cluster has finished and no longer stores. They may run again.")
    var foreign = false

    @Flag(help: "Verify the file and print a summary of its contents, without connecting to a cluster.")
    var dryRun = false

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let backup = try BackupFile(file)
        if backup.hasCRLF { printNote("\(backup.path) has CRLF line endings, which are read as LF") }
        if dryRun {
            let summary = try BackupSummary(verifying: backup, with: LineDecoder.self)
            return options.json ? try printSortedJSON(summary) : printOutput(summary.renderLines(terminal: .output))
        }
        try backup.verifyIntegrity()
        let flags = [("paused", paused), ("keep_settings", keepSettings), ("foreign", foreign)]
        let report = try await importBackupParts(
            backup.parts, of: backup, queryParameters: flags.filter(\.1).map { "\($0.0)=true" }, to: options.cluster)
        guard !options.json else { return try printSortedJSON(report) }
        let counts = formatBackupCounts(
            tasks: report.tasks, workflows: report.workflows, keys: report.keys, settings: report.settings)
        printOutput("Restored \(counts).")
        if report.known > 0 {
            printOutput(
                "Skipped \(pluralize(report.known, "task or workflow", plural: "tasks and workflows")) that the cluster already has or has finished."
            )
        }
        printOutput(report.settingLines)
        let resume = "Resume a queue with `\(programName) queues resume NAME`."
        if let queues = report.stillPaused, !queues.isEmpty {
            printOutput(
                "Queues that stay paused, although they are active in the backup: \(queues.joined(separator: ", ")). \(resume)"
            )
        }
        if report.tasks > 0 { printOutput("Tasks that finished after they were backed up will run again.") }
        if report.failed > 0 {
            printOutput(
                "Marked \(pluralize(report.failed, "unfinished task")) as failed, because running again would not be safe. "
                    + "See `\(programName) dlq` for the reasons.")
        }
        if !report.paused.isEmpty { printOutput("Paused queues: \(report.paused.joined(separator: ", ")). \(resume)") }
    }
}

struct ApplyCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "apply", abstract: "Apply the settings from a backup file.",
        discussion: """
            This sets the queues, task types, subscriptions, schedules and apps in the file. It leaves other settings unchanged \
            and imports no tasks. You can remove lines from the file, or combine lines from several backups.
            """)

    @Argument(help: "A file from `apus backup`, usually made with --only-settings, or - for standard input.")
    var file: String

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let backup = try BackupFile(file)
        if let error = backup.syntaxError { throw CommandFailure(error) }
        // Blank out the lines that are not settings. Lines of an unknown kind are still sent, so that the node reports
        // them as errors.
        var body = backup.parts.flatMap {
            BackupText.blankingLines(
                ofKinds: ["key", "task", "reservation", "workflow", "workflow_end", "more", "end"], in: $0
            ).bytes
        }
        while body.last == 0x0A { body.removeLast() }
        var report = try await importBackupParts([body], of: backup, queryParameters: [], to: options.cluster)
        // Resume the queues that the file lists as not paused. The import request never resumes a queue, but `apply`
        // must make every setting match the file.
        var nodes = RetryingClient(try options.cluster.makeClient())
        let resumed = report.stillPaused ?? []
        for queue in resumed {
            _ = try await nodes.sendWithRetry(.patch, "/api/queues/\(queue)", body: Array(#"{"paused":false}"#.utf8))
            if report.changed?.contains("queue \(queue)") != true { report.settings += 1 }
        }
        let total = BackupText.blankingLines(ofKinds: ["backup"], in: body).count
        guard !options.json else {
            var summary = JSONFields("settings", total)
            summary.add("changed", report.settings)
            summary.add("resumed", resumed)
            summary.add("backup_schedules", report.backupSchedules ?? [])
            return printJSON(summary.bytes)
        }
        printOutput("Applied \(pluralize(total, "setting")); \(report.settings) changed.")
        if !resumed.isEmpty { printOutput("Resumed queues: \(resumed.joined(separator: ", ")).") }
        printOutput(report.scheduleWarning)
    }
}

extension ImportSummaryDocument {
    fileprivate var settingLines: [String] {
        let changed = changed ?? []
        return (changed.isEmpty ? [] : ["Changed settings: " + truncateText(changed.joined(separator: ", "), to: 2000)])
            + scheduleWarning
    }

    fileprivate var scheduleWarning: [String] {
        (backupSchedules ?? []).map {
            "Schedule \($0) writes backups to the same destination as the original cluster. "
                + "If this cluster is a copy, run `\(programName) schedules pause \($0)`."
        }
    }
}

private func printSortedJSON(_ value: some Encodable) throws {
    let encoder = JSONEncoder()
    encoder.outputFormatting = .sortedKeys
    printJSON(Array(try encoder.encode(value)))
}

private func importBackupParts(
    _ parts: some Sequence<[UInt8]>, of file: BackupFile, queryParameters query: [String], to client: ClientOptions
) async throws -> ImportSummaryDocument {
    var nodes = RetryingClient(try client.makeClient())
    var report = ImportSummaryDocument.empty
    let path = "/api/import" + (query.isEmpty ? "" : "?" + query.joined(separator: "&"))
    for part in parts {
        do {
            report.add(
                try await nodes.sendWithRetry(.post, path, body: part).decodeSuccessBody(as: ImportSummaryDocument.self)
            )
        } catch var failure as CommandFailure {
            failure.message = "\(file.path): \(failure.message)"
            if report.tasks > 0 || report.settings > 0 {
                failure.message +=
                    "\nRestored \(pluralize(report.tasks, "task")) before the error. Run the same command again to continue."
            }
            throw failure
        }
    }
    return report
}
