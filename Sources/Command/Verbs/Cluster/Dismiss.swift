import ApusAPIModel
import ApusAPIReports
import ArgumentParser

struct Dismiss: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract:
            "Removes a node: one that runs hands over what it has and ends; one that is dead is no longer waited for.",
        discussion: "Without it a dead node counts as missing for ten minutes. Example: apus dismiss node-7")

    @Argument(help: "Its name; of a cluster on this machine, the number suffices.")
    var name: String

    @OptionGroup var change: ChangeOptions

    func run() async throws {
        let local = change.cluster.isLocal ? LocalNodeIndex(argument: name).map { "node-\($0.number)" } : nil
        let (document, answer) = try await change.cluster.client().ask(
            .post, "/api/nodes/\(try pathStep(local ?? name, "node"))/leave", as: StatusDocument.self)
        change.say(answer, "\(document.node) is dismissed: the others go on without it")
    }
}
