import ApusCChild
import ApusClientCommands
import ApusNodeCore
import ApusPrimitives
import ApusSecurity
import ArgumentParser
import Dispatch
import Foundation

/// The entry point of the `apus` executable.
public enum Program {
    /// Runs the command line and exits. Child reaping is set up first, because PID 1 of a container must collect
    /// orphaned processes.
    public static func run() -> Never {
        child_settle()
        OpenSSLLifetime.disableCleanupAtExit()
        // The second test tier runs release builds, which must check invariants as debug builds do.
        if getenv("TEST_APUS_INVARIANTS") != nil { InvariantChecks.isEnabled = true }
        Task {
            await ApusCommand.main()
            exit(0)
        }
        dispatchMain()
    }
}

/// The root command, `apus SUBCOMMAND`. In the repository, `./cluster SUBCOMMAND` builds it first.
struct ApusCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "apus",
        abstract: "A distributed task queue without a broker.",
        usage: "apus <subcommand> [<options>]",
        discussion: """
            Commands connect to the cluster given by --node or APUS_URL, or else to the local cluster that `apus up` \
            started. Durations take units such as 30s, 5m, 2h and 7d, and sizes take units such as 512K and 2G.
            """, version: "apus \(Release.version)" + (Release.isDebugBuild ? " (unoptimized debug build)" : ""),
        groupedSubcommands: ClientSubcommands.commandGroups(
            validator: NodeSettings.self, decoder: OfflineBackupDecoder.self) + [
                CommandGroup(name: "Server", subcommands: [NodeCommand.self, JournalCommand.self]),
                CommandGroup(name: "Other", subcommands: [VersionCommand.self, CompletionCommand.self]),
            ])

    static func main() async {
        // A closed pipe (`| head`) or peer connection must cause a write error, not terminate the process.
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
            if let failure = commandFailure(for: error) {
                failure.printReport(commandLineArguments: arguments)
                Foundation.exit(failure.code)
            }
            let code = exitCode(for: error)
            // Let the argument parser print only help and completion scripts. Error messages are printed below, because
            // they may quote arguments or responses that need escaping.
            if code == .success { exit(withError: error) }
            let text = message(for: error)
            if !text.isEmpty, CommandFailure.hasJSONFlag(in: arguments) {
                CommandFailure(text, code: code.rawValue).printReport(commandLineArguments: arguments)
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

    /// Converts an error to a `CommandFailure`. Returns nil for errors that the argument parser formats, together with
    /// the usage of the command.
    private static func commandFailure(for error: any Error) -> CommandFailure? {
        switch error {
        case let failure as CommandFailure: failure
        // A `ValidationError` that reaches this point was thrown while a command ran, not during parsing. Convert it,
        // because the argument parser would print it with the root command's usage, which is irrelevant.
        case let error as ValidationError: CommandFailure(error.message, code: 64)
        // 78 is EX_CONFIG in sysexits.h.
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

    func run() {
        let build = Release.isDebugBuild ? #","debug_build":true"# : ""
        printOutput(json ? #"{"version":"\#(Release.version)"\#(build)}"# : ApusCommand.configuration.version)
    }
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
