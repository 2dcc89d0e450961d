import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Two clusters with the same name run on one machine, and a node of one cluster takes the address of a dead node
    /// of the other.
    @Suite(.secondTier) struct ForeignNodes {
        private static let task = #"{"task_type": "sleep", "payload": {"milliseconds": 20, "count_file": "runs.txt"}}"#

        @Test func foreignNodeAtAddressOfDeadNodeIsIgnored() async throws {
            try await LocalCluster.run { cluster in
                try await LocalCluster.run(.init(nodes: 1)) { other in
                    let (victim, survivors) = (cluster.nodes[0], Array(cluster.nodes.dropFirst()))
                    let ids = try await victim.submit(Array(repeating: Self.task, count: 300))
                    let foreignIDs = try await other.nodes[0].submit(Array(repeating: Self.task, count: 50))
                    try await other.nodes[0].kill()
                    try await victim.kill()
                    let foreignNode = victim.overriding([
                        "--data", other.nodes[0].dataDirectory, "--registry", other.redis.url, "--seeds",
                        "127.0.0.1:\(victim.peerPort)",
                    ])
                    try foreignNode.start()

                    let tasks = try await cluster.awaitOutcomes(of: ids, from: survivors)
                    #expect(tasks.allSatisfy { $0.status == "completed" })
                    let others = try await other.awaitOutcomes(of: foreignIDs, from: [foreignNode])
                    #expect(others.allSatisfy { $0.status == "completed" })
                    try await cluster.awaitHealthy(survivors)
                    try await other.awaitHealthy([foreignNode])
                    // The view number may still change, because a new cluster raises its feature level.
                    let members = {
                        try await survivors[0].cluster().members.map { "\($0.name) \($0.state) \($0.generation)" }
                    }
                    let before = try await members()
                    try await Task.sleep(for: .seconds(5))
                    try await cluster.awaitHealthy(survivors)
                    #expect(try await members() == before, "no node was declared dead or admitted as a member")

                    // The original node can rejoin once its address is free again.
                    try await foreignNode.kill()
                    try victim.start()
                    try await cluster.awaitHealthy()
                    for node in cluster.nodes { #expect(try await node.cluster().lost == 0) }
                }
            }
        }
    }
}
