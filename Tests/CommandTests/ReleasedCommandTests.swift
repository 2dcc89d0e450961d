import ArgumentParser
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

/// What scripts for released versions say is still understood. `Released/VERSION.txt` has a verb a line, with its arguments and
/// flags.
@Suite struct ReleasedCommandTests {
    private static let folder = URL(filePath: #filePath).deletingLastPathComponent().appending(path: "Released")

    private func command(_ words: Substring) throws -> any ParsableCommand.Type {
        try words.split(separator: " ").reduce(ApusCommand.self as any ParsableCommand.Type) { command, word in
            let verbs = command.configuration.subcommands
            return try #require(
                verbs.first { $0._commandName == word || $0.configuration.aliases.contains(String(word)) },
                "there is no `\(words)` any more")
        }
    }

    @Test(arguments: [1, 2]) func nothingIsMissing(version: Int) throws {
        let lines = try String(contentsOf: Self.folder.appending(path: "\(version).txt"), encoding: .utf8)
        for line in lines.split(separator: "\n") {
            let colon = try #require(line.firstIndex(of: ":"))
            let verb = line[..<colon]
            let help = try ApusCommand.helpMessage(for: command(verb == "apus" ? "" : verb), columns: 200)
            let offered = Set(help.matches(of: /--[a-z-]+|<[a-z-]+>/).map { String($0.output) })
            for word in line[colon...].matches(of: /--[a-z-]+|<[a-z-]+>/).map({ String($0.output) }) {
                #expect(offered.contains(word), "apus \(verb): \(word)")
            }
        }
    }
}
