import ApusAPIReports
import ArgumentParser

struct DismissCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "dismiss", abstract: "Remove a node from the cluster.",
        discussion: """
            A running node hands its tasks to other nodes and exits. A dead node is removed immediately; otherwise the \
            cluster reports it as missing for 10 minutes.

            Example: apus dismiss node-7
            """)

    @Argument(help: "Node name. In the local cluster, 2 is short for node-2.")
    var name: String

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let (document, response) = try await options.cluster.makeClient().request(
            .post,
            "/api/nodes/\(try escapedPathSegment(options.cluster.nodeName(fromArgument: name), objectKind: "node"))/leave",
            as: StatusDocument.self)
        options.printResponse(response, orMessage: "Node \(document.node) is leaving the cluster.")
    }
}
