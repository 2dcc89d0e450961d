import ApusAPIModel
import ApusAPIReports
import ApusSealing
import ArgumentParser
import Foundation

struct KeyVerb: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "key", abstract: "Makes a cluster key, shows who has it, and has nodes without it refused.",
        discussion: """
            A new cluster: `apus key new > cluster-key`, and start each node with --cluster-key cluster-key. One that runs: \
            restart its nodes so, one after the other, then `apus key require`. Another key: add it as a line of the file at \
            all nodes, then remove the old line; `apus key status` says when that is safe.
            """,
        subcommands: [Show.self, New.self, Require.self, Relax.self], defaultSubcommand: Show.self)

    struct New: ParsableCommand {
        static let configuration = CommandConfiguration(abstract: "Prints a new key. It asks no node.")

        func run() {
            // A file that the shell has just made is readable for everybody.
            var output = stat()
            if fstat(STDOUT_FILENO, &output) == 0, output.st_mode & S_IFMT == S_IFREG, output.st_size == 0 {
                fchmod(STDOUT_FILENO, 0o600)
            }
            say(ClusterKey.random().line)
        }
    }

    struct Show: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "status", abstract: "Shows which members have which keys, and what is to be done next.")

        @OptionGroup var options: ChangeOptions

        func run() async throws {
            let (document, answer) = try await options.cluster.client().ask(
                .get, "/api/cluster/key", as: KeyDocument.self)
            var table = Table(columns: [.init(title: "node"), .init(title: "keys")])
            table.rows = document.members.map { member in
                let keys = member.keys.map { $0.isEmpty ? "none" : $0.joined(separator: " ") } ?? "?"
                return [Table.Cell(member.name), Table.Cell(keys)]
            }
            let lines =
                [KeyVerb.standing(document), ""] + table.lines(width: nil, terminal: .output) + [
                    "", asCalled(document.advice),
                ]
            options.say(answer, lines: lines)
        }
    }

    struct Require: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Has nodes without the key refused. It is refused itself while a member lacks the key.")

        @OptionGroup var options: ChangeOptions

        func run() async throws { try await KeyVerb.change("require", options) }
    }

    struct Relax: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "Lets nodes without the key in again.")

        @OptionGroup var options: ChangeOptions

        func run() async throws { try await KeyVerb.change("relax", options) }
    }

    private static func change(_ verb: String, _ options: ChangeOptions) async throws {
        let (document, answer) = try await options.cluster.client().ask(
            .post, "/api/cluster/key/" + verb, limit: .seconds(30), as: KeyDocument.self)
        // The advice says so if the HTTP API is still open.
        options.say(answer, lines: [standing(document)] + (document.required ? [asCalled(document.advice)] : []))
    }

    private static func standing(_ document: KeyDocument) -> String {
        document.required
            ? "sealed: only nodes with the cluster key are let in" : "open: nodes without a cluster key are let in"
    }
}
