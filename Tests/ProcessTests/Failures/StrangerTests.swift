import ApusAPIModel
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Two clusters of the same name on one machine: one gets the address of the other's dead node.
    @Suite struct Strangers {
        private static let task = #"{"task_type": "sleep", "payload": {"milliseconds": 20, "count_file": "runs.txt"}}"#

        @Test func aNodeOfAnotherClusterAtADeadOnesAddressChangesNothing() async throws {
            try await LocalCluster.run { cluster in
                try await LocalCluster.run(.init(nodes: 1)) { other in
                    let (victim, rest) = (cluster.nodes[0], Array(cluster.nodes.dropFirst()))
                    let ids = try await victim.submit(Array(repeating: Self.task, count: 300))
                    let theirs = try await other.nodes[0].submit(Array(repeating: Self.task, count: 50))
                    try await other.nodes[0].kill()
                    try await victim.kill()
                    let stranger = victim.with([
                        "--data", other.nodes[0].data, "--registry", other.redis.url, "--seeds",
                        "127.0.0.1:\(victim.peerPort)",
                    ])
                    try stranger.start()

                    let tasks = try await cluster.outcomes(of: ids, from: rest)
                    #expect(tasks.allSatisfy { $0.status == "completed" })
                    let others = try await other.outcomes(of: theirs, from: [stranger])
                    #expect(others.allSatisfy { $0.status == "completed" })
                    try await cluster.awaitHealthy(rest)
                    try await other.awaitHealthy([stranger])
                    let view = try await rest[0].cluster().view.number
                    try await Task.sleep(for: .seconds(5))
                    try await cluster.awaitHealthy(rest, within: .milliseconds(500))
                    #expect(
                        try await rest[0].cluster().view.number == view, "nobody was taken for dead, or for a member")

                    // Its own node comes back when the address is free again.
                    try await stranger.kill()
                    try victim.start()
                    try await cluster.awaitHealthy()
                    for node in cluster.nodes { #expect(try await node.cluster().lost == 0) }
                }
            }
        }
    }
}
