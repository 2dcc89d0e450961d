import ApusAPIReports
import ArgumentParser

struct NodesCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "nodes", abstract: "List, drain and remove the nodes of a cluster.",
        subcommands: [ListNodesCommand.self, DrainCommand.self, DismissNodeCommand.self, LogLevelCommand.self],
        defaultSubcommand: ListNodesCommand.self)

    struct ListNodesCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List the nodes with their state and load.")

        @Flag(help: "Show all columns.")
        var wide = false

        @Flag(help: "Print the nodes as JSON.")
        var json = false

        @OptionGroup var client: ClientOptions

        private struct Document: Encodable {
            var nodes: [MemberDocument]
        }

        func run() async throws {
            let members = try await client.makeClient().fetchFirstAcceptableResponse("/api/cluster") {
                $0.status == 200
            }
            .decodeSuccessBody(as: ClusterDocument.self).members
            if json { return try printJSON(encoding: Document(nodes: members)) }
            printOutput(
                NodeTable(members: members, isWide: wide).renderLines(
                    width: Terminal.output.columns, terminal: .output))
        }
    }

    /// The `apus nodes dismiss` command. It wraps the top-level `DismissCommand` to add the aliases `delete` and
    /// `remove`, which would be ambiguous at the top level (`apus delete`).
    struct DismissNodeCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "dismiss", abstract: DismissCommand.configuration.abstract,
            discussion: DismissCommand.configuration.discussion, aliases: ["delete", "remove"])

        @OptionGroup var command: DismissCommand

        func run() async throws { try await command.run() }
    }
}

extension ClientOptions {
    /// Returns the name of the node that a command argument refers to. In the local cluster, `2` means `node-2`.
    func nodeName(fromArgument argument: String) -> String {
        guard isLocal, let index = LocalNodeIndex(argument: argument) else { return argument }
        return "node-\(index.number)"
    }
}
