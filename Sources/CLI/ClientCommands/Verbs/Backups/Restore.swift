import ApusPrimitives
import ApusService
import ArgumentParser
import Foundation
import HTTPTypes

struct Restore<LineDecoder: BackupDecoder>: AsyncParsableCommand {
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

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        let backup = try BackupFile(file)
        if backup.hasCRLF { sayNote("\(backup.path) has CRLF line endings, which are read as LF") }
        if dryRun {
            let summary = try BackupSummary(verifying: backup, with: LineDecoder.self)
            return options.json ? try sayAsJSON(summary) : say(summary.lines(terminal: .output))
        }
        try backup.requireWhole()
        let flags = [("paused", paused), ("keep_settings", keepSettings), ("foreign", foreign)]
        let report = try await send(
            backup.parts, of: backup, flags.filter(\.1).map { "\($0.0)=true" }, to: options.cluster)
        guard !options.json else { return try sayAsJSON(report) }
        let counts = backupCounts(
            tasks: report.tasks, workflows: report.workflows, keys: report.keys, settings: report.settings)
        say("Restored \(counts).")
        if report.known > 0 {
            say(
                "Skipped \(counted(report.known, "task or workflow", plural: "tasks and workflows")) that the cluster already has or has finished."
            )
        }
        say(report.settingLines)
        let resume = "Resume a queue with `\(calledAs) queues resume NAME`."
        if let queues = report.stillPaused, !queues.isEmpty {
            say(
                "Queues that stay paused, although they are active in the backup: \(queues.joined(separator: ", ")). \(resume)"
            )
        }
        if report.tasks > 0 { say("Tasks that finished after they were backed up will run again.") }
        if report.failed > 0 {
            say(
                "Marked \(counted(report.failed, "unfinished task")) as failed, because running again would not be safe. "
                    + "See `\(calledAs) dlq` for the reasons.")
        }
        if !report.paused.isEmpty { say("Paused queues: \(report.paused.joined(separator: ", ")). \(resume)") }
    }
}

struct Apply: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Apply the settings from a backup file.",
        discussion: """
            This sets the queues, task types, subscriptions, schedules and apps in the file. It leaves other settings unchanged \
            and imports no tasks. You can remove lines from the file, or combine lines from several backups.
            """)

    @Argument(help: "A file from `apus backup`, usually made with --only-settings, or - for standard input.")
    var file: String

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        let backup = try BackupFile(file)
        if let error = backup.syntaxError { throw CommandFailure(error) }
        // The node says what is wrong with a line of no known kind.
        var body = backup.parts.flatMap {
            BackupText.blanking(["key", "task", "workflow", "workflow_end", "more", "end"], in: $0).bytes
        }
        while body.last == 0x0A { body.removeLast() }
        var report = try await send([body], of: backup, [], to: options.cluster)
        // An import never resumes a queue, but `apply` is meant to set everything that the file has.
        var nodes = PatientClient(try options.cluster.client())
        let resumed = report.stillPaused ?? []
        for queue in resumed {
            _ = try await nodes.ask(.patch, "/api/queues/\(queue)", body: Array(#"{"paused":false}"#.utf8))
            if report.changed?.contains("queue \(queue)") != true { report.settings += 1 }
        }
        let total = BackupText.blanking(["backup"], in: body).count
        guard !options.json else {
            var summary = JSONFields("settings", total)
            summary.add("changed", report.settings)
            summary.add("resumed", resumed)
            summary.add("backup_schedules", report.backupSchedules ?? [])
            return say(json: summary.bytes)
        }
        say("Applied \(counted(total, "setting")); \(report.settings) changed.")
        if !resumed.isEmpty { say("Resumed queues: \(resumed.joined(separator: ", ")).") }
        say(report.scheduleWarning)
    }
}

extension RestoreReport {
    fileprivate var settingLines: [String] {
        let changed = changed ?? []
        return (changed.isEmpty ? [] : ["Changed settings: " + clipped(changed.joined(separator: ", "), 2000)])
            + scheduleWarning
    }

    fileprivate var scheduleWarning: [String] {
        (backupSchedules ?? []).map {
            "Schedule \($0) writes backups to the same destination as the original cluster. "
                + "If this cluster is a copy, run `\(calledAs) schedules pause \($0)`."
        }
    }
}

private func sayAsJSON(_ value: some Encodable) throws {
    let encoder = JSONEncoder()
    encoder.outputFormatting = .sortedKeys
    say(json: Array(try encoder.encode(value)))
}

private func send(
    _ parts: some Sequence<[UInt8]>, of file: BackupFile, _ query: [String], to client: ClientOptions
) async throws -> RestoreReport {
    var nodes = PatientClient(try client.client())
    var report = RestoreReport()
    let path = "/api/import" + (query.isEmpty ? "" : "?" + query.joined(separator: "&"))
    for part in parts {
        do {
            report.add(try await nodes.ask(.post, path, body: part).document(as: RestoreReport.self))
        } catch var failure as CommandFailure {
            failure.message = "\(file.path): \(failure.message)"
            if report.tasks > 0 || report.settings > 0 {
                failure.message +=
                    "\nRestored \(counted(report.tasks, "task")) before the error. Run the same command again to continue."
            }
            throw failure
        }
    }
    return report
}
