import ArgumentParser
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

/// Command aliases, suggestions for mistyped commands, and argument parsing.
@Suite struct CommandParsingTests {
    private func parse(_ line: String) throws -> any ParsableCommand {
        try ApusCommand.parse(commandLine: line.split(separator: " ").map(String.init))
    }

    @Test(arguments: [
        ("stats", "unknown command `stats`; did you mean `status`?"),
        ("xyzzy", "unknown command `xyzzy`; see `apus --help`"),
        ("help stats", "unknown command `stats`; did you mean `status`?"),
        (
            "queue show mail",
            "`apus queue` has no subcommand `show`; did you mean `get`?\nSubcommands: list, get, set, pause, resume"
        ),
        ("queues mail", "`apus queues` has no subcommand `mail`\nSubcommands: list, get, set, pause, resume"),
        (
            "pause mail",
            "`apus pause` takes a local node, such as 2 or node-2; for a queue, run `apus queues pause mail`"
        ),
        ("--node http://a status", "options must follow the command; put `--node` after `apus status`"),
        ("queues --json pause mail", "options must follow the command; put `--json` after `apus queues pause`"),
    ])
    func invalidCommandGetsHelpfulError(line: String, message: String) {
        let error = #expect(throws: CommandFailure.self) { _ = try parse(line) }
        #expect(error?.message == message)
        #expect(error?.code == 64)
    }

    @Test(arguments: [
        ("dev kill 2", "kill 2"), ("dev up 3", "up 3"), ("tasks", "list"), ("task get x", "get x"),
        ("queue", "queues list"), ("queue create q weight=2", "queues set q weight=2"),
        ("schedules remove s", "schedule delete s"), ("schedules create s noop", "schedule set s noop"),
        ("subscription delete s", "subscriptions remove s"), ("workflows create f", "workflow submit f"),
        ("workflow resume x", "workflow retry x"), ("workflows", "workflow list"),
        ("tokens create t --scopes read", "token add t --scopes read"), ("tokens delete t", "token revoke t"),
        ("dlq delete --all", "dlq purge --all"), ("approve x", "complete x"), ("reject x", "fail x"),
    ])
    func commandAliasesResolveToSameCommand(line: String, equivalent: String) throws {
        let (first, second) = (try parse(line), try parse(equivalent))
        #expect(ObjectIdentifier(type(of: first)) == ObjectIdentifier(type(of: second)))
    }

    @Test func everyCommandOffersJSON() {
        // These commands print a log or a script.
        let exceptions = ["logs", "completion"]
        var commands = ApusCommand.configuration.subcommands
        while let command = commands.popLast() {
            commands += command.configuration.subcommands
            guard command.configuration.subcommands.isEmpty, !exceptions.contains(command._commandName) else {
                continue
            }
            #expect(command.helpMessage(columns: 200).contains("--json"), "\(command)")
        }
    }

    @Test func usageOfErrorGroupsShowsFullCommandPath() {
        #expect(
            ApusCommand.helpMessage(for: DeadLettersCommand.DeadLetterGroupsCommand.self, columns: 200).contains(
                "USAGE: apus dlq groups "))
    }

    @Test func localNodeIsAcceptedByNameOrNumber() throws {
        #expect(try KillCommand.parse(["node-2"]).index.number == 2)
        #expect(try RestartCommand.parse(["12"]).index.number == 12)
        for wrong in ["node-", "node-x", "two", ""] {
            #expect(throws: (any Error).self) { try KillCommand.parse([wrong]) }
        }
    }

    /// A server would decode an unescaped plus sign as a space.
    @Test func plusSignInQueryIsPercentEncoded() throws {
        var parts = URLComponents()
        parts.path = "/api/tasks"
        parts.queryItems = try TaskFilterOptions.parse(["--metadata", "phone=+49 30"]).query
        #expect(parts.requestTarget == "/api/tasks?metadata.phone=%2B49%2030")
    }
}
