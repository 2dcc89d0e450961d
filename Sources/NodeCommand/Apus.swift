import ApusCChild
import ApusCommand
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
            await Apus.main()
            exit(0)
        }
        dispatchMain()
    }
}

/// The command line, `apus VERB`; in the repository, `./cluster VERB` builds it first.
struct Apus: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "apus",
        abstract: "A distributed task queue without a broker.",
        usage: "apus <verb> [<arguments>]; in the repository: ./cluster <verb>", version: "apus \(Release.version)",
        groupedSubcommands: [
            CommandGroup(name: "A cluster on this machine:", subcommands: Commands.local(validator: NodeSettings.self)),
            CommandGroup(name: "Any cluster:", subcommands: Commands.client(decoder: OfflineBackupDecoder.self)),
            CommandGroup(name: "One node:", subcommands: [NodeVerb.self, JournalVerb.self]),
        ])

    /// The parser would only say that it did not expect this.
    static func refuseUnknownVerb(_ verb: String?) throws(CommandFailure) {
        let known =
            configuration.subcommands.flatMap { [$0._commandName] + $0.configuration.aliases } + ["help"]
        guard let verb, !verb.hasPrefix("-"), !known.contains(verb) else { return }
        let hint = nearestName(to: verb, among: known).map { "did you mean `\($0)`?" } ?? "see `apus --help`"
        throw CommandFailure("there is no verb `\(verb)`; \(hint)", code: 64)
    }

    static func main() async {
        // A reader that goes away (`| head`) ends a verb by an error of the write, and a node's peer ends nothing.
        signal(SIGPIPE, SIG_IGN)
        do {
            try refuseUnknownVerb(CommandLine.arguments.dropFirst().first)
            var command = try parseAsRoot()
            if var asynchronous = command as? any AsyncParsableCommand {
                try await asynchronous.run()
            } else {
                try command.run()
            }
            StandardError.shared.finish()
        } catch let failure as CommandFailure {
            complain(failure.message)
            Foundation.exit(failure.code)
        } catch let error as SettingsError {
            complain("this node does not start: \(error)")
            Foundation.exit(78)  // EX_CONFIG of sysexits.h
        } catch let error as LaunchError {
            complain(error.description)
            Foundation.exit(1)
        } catch {
            let code = exitCode(for: error)
            // Help and completion scripts. Other messages may quote arguments or responses.
            if code == .success { exit(withError: error) }
            let message = fullMessage(for: error)
            if !message.isEmpty { sayToStandardError(message, indent: "") }
            Foundation.exit(code.rawValue)
        }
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
