import ApusService
import ArgumentParser
import Foundation
import HTTPTypes

struct Restore<LineDecoder: BackupDecoder>: AsyncParsableCommand {
    static var configuration: CommandConfiguration {
        CommandConfiguration(
            commandName: "restore", abstract: "Takes a backup into a cluster: this one again, or another one.",
            discussion:
                "Known tasks are passed over, so it may be repeated. A task that ended after its line was written runs again."
        )
    }

    @Argument(help: "As `backup` wrote it; - is the standard input.")
    var file: String

    @Flag(help: "Pauses the queues of the file first, so that nothing of it starts.")
    var paused = false

    @Flag(help: "Leaves the settings as they are. Else those of the file replace those of the same names.")
    var keepSettings = false

    @Flag(help: "Also takes in tasks of this very cluster that it has forgotten long ago.")
    var foreign = false

    @Flag(help: "Verifies the file and prints what it holds. It needs no cluster and changes nothing.")
    var dryRun = false

    @Flag(help: "Prints the sum of the answers of `POST /api/import`.")
    var json = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        let backup = try BackupFile(file)
        if backup.hasCRLF { complain("note: \(backup.path) has CRLF line endings, which are read as LF") }
        if dryRun {
            let summary = try BackupSummary(verifying: backup, with: LineDecoder.self)
            return json ? try sayAsJSON(summary) : say(summary.lines(terminal: .output))
        }
        try backup.requireWhole()
        let flags = [("paused", paused), ("keep_settings", keepSettings), ("foreign", foreign)]
        let report = try await send(backup.parts, of: backup, flags.filter(\.1).map { "\($0.0)=true" }, to: client)
        guard !json else { return try sayAsJSON(report) }
        say(
            "restored \(report.tasks) tasks, \(report.workflows) workflows, \(report.keys) keys and \(report.settings) "
                + "settings; \(report.known) tasks and workflows were known")
        say(report.settingLines)
        if let queues = report.stillPaused, !queues.isEmpty {
            say(
                "still paused, unlike in the backup: \(queues.joined(separator: ", ")); `\(calledAs) queues resume Q` resumes one"
            )
        }
        if report.tasks > 0 { say("a task that ended after its line was written runs again") }
        if report.failed > 0 {
            say("\(report.failed) open tasks must not run, and are dead letters: `\(calledAs) dlq` tells why")
        }
        if !report.paused.isEmpty {
            say("paused: \(report.paused.joined(separator: ", ")); `\(calledAs) queues resume Q` lets one go on")
        }
    }
}

struct Apply: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Sets the queues, task types, subscriptions, schedules and apps that a backup has.",
        discussion: "Others stay, and no task is taken in. Lines may be left out of the file, or come from several.")

    @Argument(help: "As `backup` wrote it, best with --only-settings; - is the standard input.")
    var file: String

    @OptionGroup var client: ClientOptions

    func run() async throws {
        let backup = try BackupFile(file)
        if let error = backup.syntaxError { throw CommandFailure(error) }
        // The node says what is wrong with a line of no known kind.
        var body = backup.parts.flatMap {
            BackupText.blanking(["key", "task", "workflow", "workflow_end", "more", "end"], in: $0).bytes
        }
        while body.last == 0x0A { body.removeLast() }
        var report = try await send([body], of: backup, [], to: client)
        // An import never resumes a queue, but `apply` is meant to set everything that the file has.
        var nodes = PatientClient(try client.client())
        let resumed = report.stillPaused ?? []
        for queue in resumed {
            _ = try await nodes.ask(.patch, "/api/queues/\(queue)", body: Array(#"{"paused":false}"#.utf8))
            if report.changed?.contains("queue \(queue)") != true { report.settings += 1 }
        }
        say("\(BackupText.blanking(["backup"], in: body).count) settings, \(report.settings) changed")
        if !resumed.isEmpty { say("resumed: \(resumed.joined(separator: ", "))") }
        say(report.scheduleWarning)
    }
}

extension RestoreReport {
    fileprivate var settingLines: [String] {
        let changed = changed ?? []
        return (changed.isEmpty ? [] : ["changed: " + clipped(changed.joined(separator: ", "), 2000)]) + scheduleWarning
    }

    fileprivate var scheduleWarning: [String] {
        (backupSchedules ?? []).map {
            "the schedule \($0) writes backups to the same destination as in the original cluster: "
                + "if this cluster is a copy, run `\(calledAs) schedule pause \($0)`"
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
                failure.message += "\n\(report.tasks) tasks were restored before that: the same command goes on"
            }
            throw failure
        }
    }
    return report
}
