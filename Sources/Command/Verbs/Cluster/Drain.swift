import ApusAPIModel
import ApusAPIReports
import ArgumentParser
import Foundation

struct Drain: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Tells a local node to take no new work, and to finish or hand over what it has.",
        discussion: "The node stays in the cluster. `restart` ends the drain.")

    @Argument(help: "Which: node-2, or 2.")
    var index: LocalNodeIndex

    @Flag(help: "Returns when it has nothing left.")
    var wait = false

    func run() async throws {
        let home = ClusterFolder()
        let node = try home.require(index.number, in: home.require())
        guard node.condition == .running else {
            throw CommandFailure("\(node.name) is not running (\(node.condition.text(at: .now)))")
        }
        let answer = try await ClusterClient.send(.post, "/api/cluster/drain", to: node.url, limit: .seconds(5))
        let status = try answer.document(as: StatusDocument.self)
        say("\(status.node) is \(status.status): it takes no new work, and finishes or hands over what it has")
        if wait { try await awaitEnd(of: node) }
    }

    private func awaitEnd(of node: ClusterState.Node) async throws {
        let progress = Progress()
        while true {
            let document = try await ClusterClient.send(.get, "/api/cluster", to: node.url, limit: .seconds(5))
                .document(as: ClusterDocument.self)
            guard let member = document.members.first(where: { $0.name == node.name }) else {
                throw CommandFailure("\(node.name) does not know itself as a member")
            }
            let busy = member.busy ?? 0
            if busy == 0, member.load.open == 0 { break }
            await progress.show("\(node.name) runs \(busy) tasks, and owns \(member.load.open) that are open")
            try await Task.sleep(for: .milliseconds(200))
        }
        await progress.end()
        say("\(node.name) has nothing left: `\(calledAs) restart \(node.index)` lets it work again")
    }
}
