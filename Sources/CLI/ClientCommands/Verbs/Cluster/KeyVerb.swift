import ApusAPIModel
import ApusAPIReports
import ApusSecurity
import ArgumentParser
import Foundation

struct KeyVerb: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "key", abstract: "Manage the cluster key that authenticates nodes.",
        discussion: """
            New cluster: run `apus key new > cluster-key` and start every node with --cluster-key cluster-key.

            Running cluster: restart the nodes one at a time with --cluster-key, then run `apus key require`.

            Key rotation: add the new key as another line of the key file on every node. Remove the old line when \
            `apus key status` says that it is safe.
            """,
        subcommands: [Show.self, New.self, Require.self, Relax.self], defaultSubcommand: Show.self)

    struct New: ParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Generate and print a key, without contacting a node.", aliases: ["create"])

        @Flag(help: "Print the key as JSON.")
        var json = false

        func run() throws {
            // A file that the shell has just made is readable for everybody.
            var output = stat()
            if fstat(STDOUT_FILENO, &output) == 0, output.st_mode & S_IFMT == S_IFREG, output.st_size == 0 {
                fchmod(STDOUT_FILENO, 0o600)
            }
            let key = ClusterKey.random().line
            if json { try say(encoding: ["key": key]) } else { say(key) }
        }
    }

    struct Show: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "status", abstract: "Show which keys each node has, and the next step.")

        @OptionGroup var options: ChangeOptions

        func run() async throws {
            let (document, answer) = try await options.cluster.client().ask(
                .get, "/api/cluster/key", as: KeyDocument.self)
            var table = Table(columns: [.init(title: "node"), .init(title: "keys")])
            table.rows = document.members.map { member in
                let keys = member.keys.map { $0.isEmpty ? "none" : $0.joined(separator: " ") } ?? "unknown"
                return [Table.Cell(member.name), Table.Cell(keys)]
            }
            let lines =
                [KeyVerb.standing(document), ""] + table.lines(width: nil, terminal: .output) + [
                    "", KeyVerb.advice(document),
                ]
            options.say(answer, lines: lines)
        }
    }

    struct Require: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Reject nodes without the cluster key.", discussion: "Fails if any node lacks the key.")

        @OptionGroup var options: ChangeOptions

        func run() async throws { try await KeyVerb.change("require", options) }
    }

    struct Relax: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "Accept nodes without the cluster key again.")

        @OptionGroup var options: ChangeOptions

        func run() async throws { try await KeyVerb.change("relax", options) }
    }

    private static func change(_ verb: String, _ options: ChangeOptions) async throws {
        let (document, answer) = try await options.cluster.client().ask(
            .post, "/api/cluster/key/" + verb, limit: .seconds(30), as: KeyDocument.self)
        // The advice says so if the HTTP API is still open.
        options.say(answer, lines: [standing(document)] + (document.required ? [KeyVerb.advice(document)] : []))
    }

    /// The server's advice as a sentence.
    private static func advice(_ document: KeyDocument) -> String {
        let text = asCalled(document.advice)
        return text.prefix(1).uppercased() + String(text.dropFirst()) + "."
    }

    private static func standing(_ document: KeyDocument) -> String {
        document.required
            ? "The cluster key is required: nodes without it are rejected."
            : "The cluster key is not required: nodes without it can join."
    }
}
