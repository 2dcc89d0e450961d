import ArgumentParser
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

/// Commands and flags of earlier releases must keep working. `Released/VERSION.txt` lists one command per line, with
/// its arguments and flags.
@Suite struct ReleasedCommandTests {
    private static let fixtureDirectory = URL(filePath: #filePath).deletingLastPathComponent().appending(
        path: "Released")

    private func findCommand(_ words: Substring) throws -> any ParsableCommand.Type {
        try words.split(separator: " ").reduce(ApusCommand.self as any ParsableCommand.Type) { command, word in
            let subcommands = command.configuration.subcommands
            return try #require(
                subcommands.first { $0._commandName == word || $0.configuration.aliases.contains(String(word)) },
                "the command `\(words)` no longer exists")
        }
    }

    @Test(arguments: [1, 2]) func allReleasedCommandsAndFlagsStillExist(version: Int) throws {
        let lines = try String(contentsOf: Self.fixtureDirectory.appending(path: "\(version).txt"), encoding: .utf8)
        for line in lines.split(separator: "\n") {
            let colon = try #require(line.firstIndex(of: ":"))
            let commandPath = line[..<colon]
            let help = try ApusCommand.helpMessage(
                for: findCommand(commandPath == "apus" ? "" : commandPath), columns: 200)
            let offered = Set(help.matches(of: /--[a-z-]+|<[a-z-]+>/).map { String($0.output) })
            for word in line[colon...].matches(of: /--[a-z-]+|<[a-z-]+>/).map({ String($0.output) }) {
                #expect(offered.contains(word), "apus \(commandPath): \(word)")
            }
        }
    }
}
