import ApusAPIModel
import ApusAPIReports
import ArgumentParser

struct Dismiss: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Remove a node from the cluster.",
        discussion: """
            A running node hands its tasks to other nodes and exits. A dead node is removed immediately; otherwise the \
            cluster reports it as missing for 10 minutes.

            Example: apus dismiss node-7
            """)

    @Argument(help: "Node name. In the local cluster, 2 is short for node-2.")
    var name: String

    @OptionGroup var change: ChangeOptions

    func run() async throws {
        let (document, answer) = try await change.cluster.client().ask(
            .post, "/api/nodes/\(try pathStep(change.cluster.nodeName(name), "node"))/leave", as: StatusDocument.self)
        change.say(answer, "Node \(document.node) is leaving the cluster.")
    }
}
