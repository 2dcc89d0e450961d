import ApusTaskHandlers
import ArgumentParser
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

/// Files and folders that settings name.
@Suite struct SettingFileTests {
    private let folder: TemporaryFolder

    init() throws { folder = try TemporaryFolder() }

    private func write(_ text: String, to name: String, size: Int = 0) throws -> String {
        let path = folder.path + "/" + name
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

    @Test func aFileHas64KiB() async throws {
        let limit = 64 << 10
        for (setting, text) in [(NodeSetting.smtp, "smtp://mail.example"), (.webhookSecrets, WebhookSecrets.random())] {
            #expect(problems([setting: try write(text, to: "file", size: limit)]) == [])
            let above = problems([setting: try write(text, to: "file", size: limit + 1)])
            #expect(above.count == 1 && above[0].contains("larger than 65536 bytes"), "\(above)")
        }
        // Its mistake shows that it was read, and keeps a node from starting.
        let at = try NodeCommand.parse(["--config", try write("slots = 0", to: "at", size: limit)])
        await #expect(throws: SettingsError.self) { try await at.run() }
        let above = try NodeCommand.parse(["--config", try write("slots = 0", to: "above", size: limit + 1)])
        let failure = await #expect(throws: CommandFailure.self) { try await above.run() }
        #expect(failure?.code == 78 && failure?.message.contains("larger than 65536 bytes") == true)
    }

    @Test func nothingConfidentialLiesInTheWorkFolder() throws {
        let work = folder.path + "/work"
        try FileManager.default.createDirectory(atPath: work, withIntermediateDirectories: false)
        try FileManager.default.createSymbolicLink(atPath: folder.path + "/link", withDestinationPath: "work")
        let key = try write("", to: "work/key")
        let inside: [NodeSetting: String] = [
            .webhookSecrets: try write(WebhookSecrets.random(), to: "work/secrets"), .programs: work,
            .smtp: try write("smtp://mail.example", to: "work/smtp"), .data: folder.path + "/link/new/data",
            .backups: folder.path + "/new/../work/backups", .redis: "rediss://127.0.0.1:1?cert=\(key)&key=\(key)",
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

    @Test func aFolderOfSecretsHasRulesAndLiesOutsideOfTheWorkFolder() throws {
        #expect(problems([.secrets: folder.path]).first?.contains("\(folder.path)/allow not found") == true)
        _ = try write("relay = mail", to: "allow")
        #expect(problems([.secrets: folder.path]).first?.contains("/allow, line 1: expected") == true)
        _ = try write("relay = email", to: "allow", size: 64 << 10)
        #expect(problems([.secrets: folder.path, .work: folder.path + "/work"]) == [])
        #expect(
            problems([.secrets: folder.path, .work: folder.path + "/.."]).first?.contains("work directory") == true)
        _ = try write("relay = email", to: "allow", size: 64 << 10 + 1)
        #expect(problems([.secrets: folder.path]).first?.contains("larger than 65536 bytes") == true)
    }
}
