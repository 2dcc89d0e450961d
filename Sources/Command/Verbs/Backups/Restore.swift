import ApusService
import ArgumentParser
import Foundation
import HTTPTypes

struct Restore: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Takes a backup into a cluster: this one again, or another one.",
        discussion:
            "Known tasks are passed over, so it may be repeated. A task that ended after its line was written runs again."
    )

    @Argument(help: "As `backup` wrote it; - is the standard input.")
    var file: String

    @Flag(help: "Pauses the queues of the file first, so that nothing of it starts.")
    var paused = false

    @Flag(help: "Leaves the settings as they are. Else those of the file replace those of the same names.")
    var keepSettings = false

    @Flag(help: "Also takes in tasks of this very cluster that it has forgotten long ago.")
    var foreign = false

    @Flag(help: "Prints the sum of the answers of `POST /api/import`.")
    var json = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        let backup = try BackupFile(file)
        try backup.requireWhole()
        let flags = [("paused", paused), ("keep_settings", keepSettings), ("foreign", foreign)]
        let report = try await send(backup.parts, flags.filter(\.1).map { "\($0.0)=true" }, to: client)
        guard !json else {
            let encoder = JSONEncoder()
            encoder.outputFormatting = .sortedKeys
            return say(String(decoding: try encoder.encode(report), as: UTF8.self))
        }
        say(
            "restored \(report.tasks) tasks, \(report.workflows) workflows, \(report.keys) keys and \(report.settings) "
                + "settings; \(report.known) tasks and workflows were known")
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
        // The node says what is wrong with a line of no known kind.
        let lines = try BackupFile(file).parts.flatMap {
            BackupText.lines(of: $0, excluding: ["key", "task", "workflow", "workflow_end", "more", "end"])
        }
        let body = lines.flatMap { $0 + [0x0A] }
        let report = try await send([body], [], to: client)
        say("\(BackupText.lines(of: body, excluding: ["backup"]).count) settings, \(report.settings) changed")
    }
}

private func send(
    _ parts: some Sequence<[UInt8]>, _ query: [String], to client: ClientOptions
) async throws -> RestoreReport {
    var nodes = PatientClient(try client.client())
    var report = RestoreReport()
    let path = "/api/import" + (query.isEmpty ? "" : "?" + query.joined(separator: "&"))
    for part in parts {
        do {
            report.add(try await nodes.ask(.post, path, body: part).document(as: RestoreReport.self))
        } catch let failure as CommandFailure where report != RestoreReport() {
            throw CommandFailure(
                "\(failure.message)\n\(report.tasks) tasks were restored before that: the same command goes on",
                code: failure.code)
        }
    }
    return report
}
