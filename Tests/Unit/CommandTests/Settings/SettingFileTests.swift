import ApusTaskHandlers
import ArgumentParser
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

/// Validation of the files and directories that settings refer to.
@Suite struct SettingFileTests {
    private let directory: TemporaryDirectory

    init() throws { directory = try TemporaryDirectory() }

    private func write(_ text: String, to name: String, size: Int = 0) throws -> String {
        let path = directory.path + "/" + name
        let filled = text + String(repeating: " ", count: max(0, size - text.utf8.count))
        try filled.write(toFile: path, atomically: true, encoding: .utf8)
        return path
    }

    private func problems(_ flags: [NodeSetting: String]) -> [String] {
        do {
            _ = try NodeSettings(SettingSources(flags: flags), processors: 1)
            return []
        } catch {
            return error.problems
        }
    }

    @Test func settingFilesAreLimitedTo64KiB() async throws {
        let limit = 64 << 10
        for (setting, text) in [
            (NodeSetting.smtp, "smtp://mail.example"), (.webhookSecrets, WebhookSecrets.generateSecret()),
        ] {
            #expect(problems([setting: try write(text, to: "file", size: limit)]) == [])
            let above = problems([setting: try write(text, to: "file", size: limit + 1)])
            #expect(above.count == 1 && above[0].contains("larger than 65536 bytes"), "\(above)")
        }
        // The invalid setting proves that the file was read, and prevents a node from starting.
        let at = try NodeCommand.parse(["--config", try write("slots = 0", to: "at", size: limit)])
        await #expect(throws: SettingsError.self) { try await at.run() }
        let above = try NodeCommand.parse(["--config", try write("slots = 0", to: "above", size: limit + 1)])
        let failure = await #expect(throws: CommandFailure.self) { try await above.run() }
        #expect(failure?.code == 78 && failure?.message.contains("larger than 65536 bytes") == true)
    }

    @Test func confidentialPathsInsideWorkDirectoryAreRejected() throws {
        let work = directory.path + "/work"
        try FileManager.default.createDirectory(atPath: work, withIntermediateDirectories: false)
        try FileManager.default.createSymbolicLink(atPath: directory.path + "/link", withDestinationPath: "work")
        let key = try write("", to: "work/key")
        let inside: [NodeSetting: String] = [
            .webhookSecrets: try write(WebhookSecrets.generateSecret(), to: "work/secrets"), .programs: work,
            .smtp: try write("smtp://mail.example", to: "work/smtp"), .data: directory.path + "/link/new/data",
            .backups: directory.path + "/new/../work/backups", .redis: "rediss://127.0.0.1:1?cert=\(key)&key=\(key)",
        ]
        for (setting, value) in inside {
            let problems = problems([setting: value, .work: work])
            #expect(
                problems.count == 1 && problems[0].contains("is inside the work directory"), "\(setting): \(problems)")
        }
        #expect(problems([.data: work + "-not", .work: work]) == [])
        let sources = SettingSources(file: (work + "/node.conf", "work = " + work))
        let error = #expect(throws: SettingsError.self) { try NodeSettings(sources, processors: 1) }
        #expect(error?.description.hasPrefix("--config: ") == true)
    }

    @Test func secretsDirectoryNeedsAllowFileAndMustBeOutsideWorkDirectory() throws {
        #expect(problems([.secrets: directory.path]).first?.contains("\(directory.path)/allow not found") == true)
        _ = try write("relay = mail", to: "allow")
        #expect(problems([.secrets: directory.path]).first?.contains("/allow, line 1: expected") == true)
        _ = try write("relay = email", to: "allow", size: 64 << 10)
        #expect(problems([.secrets: directory.path, .work: directory.path + "/work"]) == [])
        #expect(
            problems([.secrets: directory.path, .work: directory.path + "/.."]).first?.contains("work directory")
                == true)
        _ = try write("relay = email", to: "allow", size: 64 << 10 + 1)
        #expect(problems([.secrets: directory.path]).first?.contains("larger than 65536 bytes") == true)
    }
}
