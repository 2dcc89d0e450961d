import ApusAPIReports
import ApusMutator
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// The commands that manage the nodes of a cluster that `up` did not start.
    @Suite(.secondTier) struct NodesCommands {
        private struct NodeList: Decodable {
            var nodes: [MemberDocument]
        }

        private func apus(_ arguments: String..., at cluster: LocalCluster) async throws -> (
            code: Int32, output: String
        ) {
            try await Binary.run(arguments + ["--node", cluster.nodes[0].url], home: cluster.workDirectory + "/home")
        }

        @Test func nodesAreListedDrainedAndRemovedThroughAnyNode() async throws {
            try await LocalCluster.run(LocalCluster.Options(hasRedis: false)) { cluster in
                let table = try await apus("nodes", at: cluster).output
                #expect(table.hasPrefix("NODE    STATE") && table.contains("\nnode-3  alive"), "\(table)")

                _ = try await cluster.nodes[1].submit(20, "sleep", #"{"milliseconds": 200}"#)
                let drain = try await apus("drain", "node-2", "--wait", at: cluster)
                #expect(drain.code == 0 && drain.output.contains("Node node-2 is drained."), "\(drain.output)")
                let json = try await apus("nodes", "--json", at: cluster).output
                let nodes = try JSONDecoder().decode(NodeList.self, from: Data(json.utf8)).nodes
                #expect(nodes.map(\.load.isDraining) == [false, true, false])
                #expect(nodes[1].load.open == 0 && nodes[1].busy == 0)

                let unknown = try await apus("nodes", "drain", "node-9", at: cluster)
                #expect(unknown.code == 1 && unknown.output.hasPrefix("Error: "), "\(unknown.output)")
                let level = try await apus("nodes", "log-level", "node-3", "debug", "--for", "1m", at: cluster)
                #expect(level.output == "Log level of node-3 set to debug for 60s.\n")

                let removal = try await apus("nodes", "remove", "node-2", at: cluster)
                #expect(removal.output == "Node node-2 is leaving the cluster.\n")
                let hasLeft = try await pollUntil(within: .seconds(30), every: .milliseconds(100)) {
                    try await cluster.nodes[0].cluster().members.contains { $0.name == "node-2" && $0.state == "left" }
                }
                #expect(hasLeft)
            }
        }

        @Test func portInUseIsReportedAsSingleErrorLine() async throws {
            try await LocalCluster.run(LocalCluster.Options(nodes: 2, hasRedis: false)) { cluster in
                let address = "127.0.0.1:\(cluster.nodes[0].httpPort)"
                let peer = try LocalCluster.choosePorts(1)[0]
                let (code, output) = try await Binary.run(
                    [
                        "node", "--http", address, "--peer", "127.0.0.1:\(peer)", "--data",
                        cluster.workDirectory + "/other",
                    ],
                    home: cluster.workDirectory + "/home")
                let lines = output.split(separator: "\n")
                #expect(code == 1 && lines.count == 1, "\(output)")
                #expect(output.hasPrefix("Error: ") && output.contains(address), "\(output)")
            }
        }
    }
}
