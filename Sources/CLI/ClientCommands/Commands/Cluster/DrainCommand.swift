import ApusAPIReports
import ArgumentParser
import Foundation

struct DrainCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "drain", abstract: "Stop a node from taking new tasks.",
        discussion: """
            The node finishes its running tasks and hands the others to its peers. It stays in the cluster, and takes \
            tasks again after a restart. Without --node, a node of the local cluster takes precedence over APUS_URL.

            Example: apus drain node-2 --wait --node https://queue.example.com
            """)

    @Argument(help: "Node name. In the local cluster, its <index> is enough: 2 for node-2.")
    var name: String

    @Flag(help: "Wait until the node has no tasks left.")
    var wait = false

    @OptionGroup var options: CommonOptions

    private static let requestTimeout = Duration.seconds(5)

    func run() async throws {
        let local = try matchingLocalNode()
        let name = local?.name ?? name
        let client = try makeClient(for: local)
        let (document, response) = try await client.request(
            .post, "/api/nodes/\(try escapedPathSegment(name, objectKind: "node"))/drain", as: StatusDocument.self)
        options.printResponse(response, orMessage: "Node \(document.node) is draining and takes no new tasks.")
        guard wait else { return }
        try await waitUntilDrained(nodeName: name, client: client)
        guard !options.json else { return }
        let restart = local != nil ? "Run `\(programName) restart \(name)`" : "Restart it"
        printOutput("Node \(name) is drained. \(restart) to put it back in service.")
    }

    /// Returns the node of the local cluster that the argument names, or nil if the argument does not name one.
    ///
    /// A local node takes precedence over `APUS_URL`. Earlier releases drained only local nodes, and an existing script
    /// must not suddenly drain a remote node of the same name.
    private func matchingLocalNode() throws -> LocalClusterState.Node? {
        guard options.cluster.node == nil, let index = LocalNodeIndex(argument: name) else { return nil }
        let home = LocalClusterDirectory()
        guard options.cluster.isLocal else { return try home.loadState()?.node(number: index.number) }
        return try home.requireNode(number: index.number, in: home.requireState())
    }

    /// Creates the client for the request. A local node gets the request directly, so draining it does not depend on
    /// its peers.
    private func makeClient(for local: LocalClusterState.Node?) throws -> ClusterClient {
        let client = try options.cluster.makeClient()
        guard let node = local else { return client }
        guard node.processStatus == .running else {
            throw CommandFailure("\(node.name) is not running (\(node.processStatus.displayText(at: .now)))")
        }
        return ClusterClient(nodes: [node.url])
    }

    private func waitUntilDrained(nodeName name: String, client: ClusterClient) async throws {
        let progress = ProgressLine()
        while true {
            let cluster = try await client.fetchFirstAcceptableResponse("/api/cluster", within: Self.requestTimeout) {
                $0.status == 200
            }
            .decodeSuccessBody(as: ClusterDocument.self)
            guard let remaining = try Self.describeRemainingWork(ofNode: name, in: cluster) else { break }
            if !options.json { await progress.show("Waiting for \(name): \(remaining)") }
            try await Task.sleep(for: .milliseconds(200))
        }
        await progress.clear()
    }

    /// Describes the work that the node still has, or returns nil if it is drained.
    static func describeRemainingWork(ofNode name: String, in cluster: ClusterDocument) throws -> String? {
        guard let member = cluster.members.first(where: { $0.name == name }),
            !["dead", "left", "absent"].contains(member.state)
        else { throw CommandFailure("\(name) stopped before it finished draining; see `apus status`") }
        // `busy` is nil if the draining node did not respond. The load that the cluster reports for the node may then
        // be out of date, so the node does not count as drained yet.
        guard let busy = member.busy else { return "no response" }
        if busy == 0, member.load.open == 0 { return nil }
        return "\(pluralize(busy, "running task")), \(pluralize(member.load.open, "unfinished task"))"
    }
}
