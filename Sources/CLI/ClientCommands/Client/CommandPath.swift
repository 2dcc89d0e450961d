import ApusPrimitives
package import ArgumentParser

/// Determines which subcommand a command line refers to, in order to give helpful errors for common mistakes. The
/// argument parser would report those mistakes only as "unexpected arguments".
package struct CommandPath {
    private var command: any ParsableCommand.Type
    private var words: [String] = []
    private var rest: ArraySlice<String>

    /// Subcommand names from other tools, mapped to the equivalent Apus subcommands.
    private static let synonyms: [String: [String]] = [
        "ls": ["list"], "ps": ["list"], "show": ["get"], "describe": ["get"], "info": ["get", "status"],
        "inspect": ["get"], "status": ["get"], "rm": ["delete", "cancel"], "del": ["delete", "cancel"],
        "delete": ["cancel"], "remove": ["cancel"], "stop": ["down", "pause", "cancel"], "start": ["up", "submit"],
        "add": ["set", "submit"], "new": ["create", "submit"], "create": ["submit"], "run": ["submit"],
        "enqueue": ["submit"], "update": ["set"], "edit": ["set"], "unpause": ["resume"], "clear": ["purge"],
    ]

    /// Resolves the leading subcommand names in `arguments`. Throws if one of them is unknown.
    package init(_ arguments: [String], root: any ParsableCommand.Type) throws(CommandFailure) {
        command = root
        rest = arguments.drop { $0 == "help" }
        while !command.configuration.subcommands.isEmpty, let word = rest.first, !word.hasPrefix("-") {
            guard let next = subcommand(named: word) else { throw unknownCommandError(for: word) }
            command = next
            words.append(word)
            rest = rest.dropFirst()
        }
    }

    /// A more helpful error for a command line that failed to parse. Nil if the line has none of the common mistakes.
    package var commonMistake: CommandFailure? { misplacedOptionsError ?? queueInPlaceOfNodeError }

    /// The error for passing a queue name to `apus pause` or `apus resume`, which act on local nodes but are easily
    /// mistaken for the queue commands. Nil if the command line does not have this mistake.
    private var queueInPlaceOfNodeError: CommandFailure? {
        guard words == ["pause"] || words == ["resume"], let name = rest.first, !name.hasPrefix("-"),
            LocalNodeIndex(argument: name) == nil
        else { return nil }
        return CommandFailure(
            "`\(commandPrefix)` takes a local node, such as 2 or node-2; for a queue, run `\(programName) queues \(words[0]) \(name)`",
            code: 64)
    }

    private var misplacedOptionsError: CommandFailure? {
        guard let option = rest.first, let name = rest.first(where: { subcommand(named: $0) != nil }) else {
            return nil
        }
        return CommandFailure(
            "options must follow the command; put `\(option)` after `\(commandPrefix) \(name)`", code: 64)
    }

    private var commandPrefix: String { ([programName] + words).joined(separator: " ") }

    private func subcommand(named word: String) -> (any ParsableCommand.Type)? {
        command.configuration.subcommands.first { $0._commandName == word || $0.configuration.aliases.contains(word) }
    }

    private func unknownCommandError(for word: String) -> CommandFailure {
        let subcommands = command.configuration.subcommands
        let names = subcommands.flatMap { [$0._commandName] + $0.configuration.aliases }
        let nearest = Self.synonyms[word]?.first(where: names.contains) ?? nearestName(to: word, among: names)
        let suggestion = nearest.map { "did you mean `\($0)`?" }
        guard !words.isEmpty else {
            return CommandFailure(
                "unknown command `\(word)`; " + (suggestion ?? "see `\(programName) --help`"), code: 64)
        }
        return CommandFailure(
            "`\(commandPrefix)` has no subcommand `\(word)`" + (suggestion.map { "; \($0)" } ?? "")
                + "\nSubcommands: \(subcommands.map { $0._commandName }.joined(separator: ", "))", code: 64)
    }
}
