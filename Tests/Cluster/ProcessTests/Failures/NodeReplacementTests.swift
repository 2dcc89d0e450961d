import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// A node returns after another node has taken its name, or joins after Redis has lost the member list.
    @Suite(.secondTier) struct NodeReplacement {
        /// How the replaced node was taken out of service.
        enum Absence: CaseIterable { case stopped, killed }

        @Test(arguments: Absence.allCases)
        func replacedNodeExitsAndLogsReason(_ absence: Absence) async throws {
            try await LocalCluster.run { cluster in
                let old = cluster.nodes[1]
                let others = [cluster.nodes[0], cluster.nodes[2]]
                absence == .stopped ? try old.signal(SIGSTOP) : try await old.kill()
                try await cluster.waitUntil("the old node is declared dead") {
                    try await others[0].cluster().members.contains { $0.name == old.name && $0.state == "dead" }
                }
                let new = try old.makeReplacement()
                try new.start()
                try await cluster.awaitHealthy(others + [new])
                let before = try old.logLength
                absence == .stopped ? try old.signal(SIGCONT) : try old.start()
                try await old.reap()
                let output = try String(
                    decoding: Data(contentsOf: URL(filePath: old.log)).dropFirst(before), as: UTF8.self)
                #expect(
                    output.contains("was replaced by a newer node at 127.0.0.1:\(new.peerPort)"),
                    "\(output)")
                #expect(output.contains("start this one with its own --name and data directory"), "\(output)")
                try await cluster.awaitHealthy(others + [new])
                // Only the old node reports the problem. The cluster needs no action, and in particular no `recover`.
                for node in others + [new] { try await cluster.awaitStatus(at: node) }
                let tasks = try await cluster.awaitOutcomes(of: new.submit(20, "echo", "1"), from: [new])
                #expect(tasks.allSatisfy { $0.status == "completed" })
            }
        }

        /// If the new node trusted the empty Redis, it would found a separate cluster.
        @Test func newNodeJoinsExistingClusterAfterRedisFlush() async throws {
            try await LocalCluster.run { cluster in
                let fresh = try cluster.nodes[0].makeReplacement().overriding([
                    "--name", "fresh", "--seeds", "127.0.0.1:1",
                ])
                _ = try cluster.redis.execute("FLUSHALL")
                try fresh.start()
                try await cluster.waitUntil("all four nodes form one cluster") {
                    let alive = try await cluster.nodes[0].cluster().members.filter { $0.state == "alive" }
                    return alive.map(\.name).contains("fresh")
                }
                // Other nodes can list a member before that member has installed the view.
                try await cluster.waitUntil("the new node is ready") { await ClusterClient.isNodeReady(at: fresh.url) }
                let ids = try await fresh.submit(20, "echo", "1")
                let tasks = try await cluster.awaitOutcomes(of: ids, from: cluster.nodes)
                #expect(tasks.allSatisfy { $0.status == "completed" })
                // A "healthy" status is meaningful only once the node knows all four members.
                for node in cluster.nodes + [fresh] {
                    try await cluster.waitUntil("\(node.name) knows all members") {
                        try await node.cluster().members.count == 4
                    }
                    try await cluster.awaitStatus(at: node)
                }
            }
        }

        @Test func nodesStartedTogetherReportNoWarnings() async throws {
            try await LocalCluster.run { cluster in
                for node in cluster.nodes {
                    let warnings = try await node.cluster().warnings
                    #expect(warnings == [], "\(node.name)")
                }
            }
        }
    }
}
