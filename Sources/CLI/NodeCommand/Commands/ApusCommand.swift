import ApusCChild
import ApusClientCommands
import ApusNodeCore
import ApusPrimitives
import ArgumentParser
import Dispatch
import Foundation

/// What the program does.
public enum Program {
    /// Called before anything else: whoever is the first process of a container has children to collect.
    public static func run() -> Never {
        child_settle()
        Task {
            await ApusCommand.main()
            exit(0)
        }
        dispatchMain()
    }
}

/// The command line, `apus VERB`; in the repository, `./cluster VERB` builds it first.
struct ApusCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "apus",
        abstract: "A distributed task queue without a broker.",
        usage: "apus <subcommand> [<options>]",
        discussion: """
            Commands connect to the cluster given by --node or APUS_URL, or else to the local cluster that `apus up` \
            started. Durations take units such as 30s, 5m, 2h and 7d, and sizes take units such as 512K and 2G.
            """, version: "apus \(Release.version)",
        groupedSubcommands: ClientSubcommands.commandGroups(
            validator: NodeSettings.self, decoder: OfflineBackupDecoder.self) + [
                CommandGroup(name: "Server", subcommands: [NodeCommand.self, JournalCommand.self]),
                CommandGroup(name: "Other", subcommands: [VersionCommand.self, CompletionCommand.self]),
            ])

    static func main() async {
        // A reader that goes away (`| head`) ends a verb by an error of the write, and a node's peer ends nothing.
        signal(SIGPIPE, SIG_IGN)
        let arguments = Array(CommandLine.arguments.dropFirst())
        do {
            var command = try parse(commandLine: arguments)
            if var asynchronous = command as? any AsyncParsableCommand {
                try await asynchronous.run()
            } else {
                try command.run()
            }
            StandardError.shared.flush()
        } catch {
            if let failure = failure(for: error) {
                failure.report(arguments: arguments)
                Foundation.exit(failure.code)
            }
            let code = exitCode(for: error)
            // Help and completion scripts. Other messages may quote arguments or responses.
            if code == .success { exit(withError: error) }
            let text = message(for: error)
            if !text.isEmpty, CommandFailure.wantsJSON(arguments) {
                CommandFailure(text, code: code.rawValue).report(arguments: arguments)
            } else if !text.isEmpty {
                printToStandardError(fullMessage(for: error), indent: "")
            }
            Foundation.exit(code.rawValue)
        }
    }

    static func parse(commandLine arguments: [String]) throws -> any ParsableCommand {
        let path = try CommandPath(arguments, root: ApusCommand.self)
        do {
            return try parseAsRoot(arguments)
        } catch {
            if exitCode(for: error) != .success, let failure = path.commonMistake { throw failure }
            throw error
        }
    }

    /// Nil for errors that the argument parser formats, together with the usage of the command.
    private static func failure(for error: any Error) -> CommandFailure? {
        switch error {
        case let failure as CommandFailure: failure
        // Thrown while the command runs, when the parser could only add the usage of the root command.
        case let error as ValidationError: CommandFailure(error.message, code: 64)
        // EX_CONFIG of sysexits.h
        case let error as SettingsError: CommandFailure("invalid configuration: \(error)", code: 78)
        case let error as LaunchError: CommandFailure(error.description)
        default: nil
        }
    }
}

struct VersionCommand: ParsableCommand {
    static let configuration = CommandConfiguration(commandName: "version", abstract: "Print the version of Apus.")

    @Flag(help: "Print the output and any error as JSON.")
    var json = false

    func run() { printOutput(json ? #"{"version":"\#(Release.version)"}"# : ApusCommand.configuration.version) }
}

struct CompletionCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "completion", abstract: "Print a shell completion script.",
        discussion: """
            To enable completion:
              bash: echo 'source <(apus completion bash)' >> ~/.bashrc
              zsh:  apus completion zsh > "${fpath[1]}/_apus"
              fish: apus completion fish > ~/.config/fish/completions/apus.fish
            """)

    @Argument(help: "The shell: bash, zsh or fish.", completion: .list(["bash", "zsh", "fish"]))
    var shell: String

    func run() throws {
        guard let known = CompletionShell(rawValue: shell) else {
            throw ValidationError("unknown shell `\(shell)`; expected bash, zsh or fish")
        }
        throw CleanExit.message(ApusCommand.completionScript(for: known))
    }
}

extension NodeSettings: NodeSettingsValidator {
    static func validate(_ flags: [NodeSetting: String], aliases: [NodeSetting: String]) throws(SettingsError) {
        _ = try NodeSettings(
            SettingSources(
                flags: flags, aliases: aliases,
                environment: ProcessInfo.processInfo.environment.filter { $0.key == "HOME" }),
            processors: 1)
    }
}
