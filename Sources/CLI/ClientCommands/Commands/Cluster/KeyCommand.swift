import ApusAPIReports
import ApusSecurity
import ArgumentParser
import Foundation

struct KeyCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "key", abstract: "Manage the cluster key that authenticates nodes.",
        discussion: """
            New cluster: run `apus key new > cluster-key` and start every node with --cluster-key cluster-key.

            Running cluster: restart the nodes one at a time with --cluster-key, then run `apus key require`.

            Key rotation: add the new key as another line of the key file on every node. Remove the old line when \
            `apus key status` says that it is safe.
            """,
        subcommands: [KeyStatusCommand.self, NewKeyCommand.self, RequireKeyCommand.self, RelaxKeyCommand.self],
        defaultSubcommand: KeyStatusCommand.self)

    struct NewKeyCommand: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "new", abstract: "Generate and print a key, without contacting a node.", aliases: ["create"])

        @Flag(help: "Print the key as JSON.")
        var json = false

        func run() throws {
            // If standard output is redirected to an empty file, restrict the file to its owner, because a shell
            // usually creates it world-readable.
            var output = stat()
            if fstat(STDOUT_FILENO, &output) == 0, output.st_mode & S_IFMT == S_IFREG, output.st_size == 0 {
                fchmod(STDOUT_FILENO, 0o600)
            }
            let key = ClusterKey.random().line
            if json { try printJSON(encoding: ["key": key]) } else { printOutput(key) }
        }
    }

    struct KeyStatusCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "status", abstract: "Show which keys each node has, and the next step.")

        @OptionGroup var options: CommonOptions

        func run() async throws {
            let (document, response) = try await options.cluster.makeClient().request(
                .get, "/api/cluster/key", as: ClusterKeyDocument.self)
            var table = TextTable(columns: [.init(title: "node"), .init(title: "keys")])
            table.rows = document.members.map { member in
                let keys = member.keys.map { $0.isEmpty ? "none" : $0.joined(separator: " ") } ?? "unknown"
                return [TextTable.Cell(member.name), TextTable.Cell(keys)]
            }
            let lines =
                [KeyCommand.keyPolicyLine(for: document), ""] + table.renderLines(width: nil, terminal: .output) + [
                    "", KeyCommand.adviceLine(for: document),
                ]
            options.printResponse(response, orLines: lines)
        }
    }

    struct RequireKeyCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "require", abstract: "Reject nodes without the cluster key.",
            discussion: "Fails if any node lacks the key.")

        @OptionGroup var options: CommonOptions

        func run() async throws { try await KeyCommand.changeKeyPolicy(action: "require", options: options) }
    }

    struct RelaxKeyCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "relax", abstract: "Accept nodes without the cluster key again.")

        @OptionGroup var options: CommonOptions

        func run() async throws { try await KeyCommand.changeKeyPolicy(action: "relax", options: options) }
    }

    private static func changeKeyPolicy(action: String, options: CommonOptions) async throws {
        let (document, response) = try await options.cluster.makeClient().request(
            .post, "/api/cluster/key/" + action, timeout: .seconds(30), as: ClusterKeyDocument.self)
        // If the cluster now requires the cluster key, also print the server's advice. The advice warns if the HTTP API
        // still accepts unauthenticated requests.
        options.printResponse(
            response,
            orLines: [keyPolicyLine(for: document)] + (document.required ? [KeyCommand.adviceLine(for: document)] : []))
    }

    /// Formats the server's advice as a sentence.
    private static func adviceLine(for document: ClusterKeyDocument) -> String {
        let text = substituteProgramName(in: document.advice)
        return text.prefix(1).uppercased() + String(text.dropFirst()) + "."
    }

    private static func keyPolicyLine(for document: ClusterKeyDocument) -> String {
        document.required
            ? "The cluster key is required: nodes without it are rejected."
            : "The cluster key is not required: nodes without it can join."
    }
}
