import ApusAPIModel
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Nodes that come back where others have gone on, and a Redis that has forgotten who runs.
    @Suite struct Replacement {
        /// How the one that was replaced was away.
        enum Absence: CaseIterable { case stopped, killed }

        @Test(arguments: Absence.allCases)
        func whoWasReplacedEndsAndSaysSo(_ absence: Absence) async throws {
            try await LocalCluster.run { cluster in
                let old = cluster.nodes[1]
                let others = [cluster.nodes[0], cluster.nodes[2]]
                absence == .stopped ? try old.signal(SIGSTOP) : try await old.kill()
                try await cluster.await("it is given up") {
                    try await others[0].cluster().members.contains { $0.name == old.name && $0.state == "dead" }
                }
                let new = try old.elsewhere()
                try new.start()
                try await cluster.awaitHealthy(others + [new])
                let before = try old.logLength
                absence == .stopped ? try old.signal(SIGCONT) : try old.start()
                try await old.reap()
                let said = try String(
                    decoding: Data(contentsOf: URL(filePath: old.log)).dropFirst(before), as: UTF8.self)
                #expect(
                    said.contains("was replaced by a newer node at 127.0.0.1:\(new.peerPort)"),
                    "\(said)")
                #expect(said.contains("start this one with its own --name and data directory"), "\(said)")
                try await cluster.awaitHealthy(others + [new])
                // Cause and cure are for whoever runs the old one. The cluster needs nothing, least of all `recover`.
                for node in others + [new] { try await cluster.awaitStatus(at: node) }
                let tasks = try await cluster.outcomes(of: new.submit(20, "echo", "1"), from: [new])
                #expect(tasks.allSatisfy { $0.status == "completed" })
            }
        }

        /// It would begin a cluster of its own if it took the empty Redis at its word.
        @Test func aNewNodeJoinsThoughRedisHasJustBeenEmptied() async throws {
            try await LocalCluster.run { cluster in
                let fresh = try cluster.nodes[0].elsewhere().with(["--name", "fresh", "--seeds", "127.0.0.1:1"])
                _ = try cluster.redis.ask("FLUSHALL")
                try fresh.start()
                try await cluster.await("all four are one cluster") {
                    let alive = try await cluster.nodes[0].cluster().members.filter { $0.state == "alive" }
                    return alive.map(\.name).contains("fresh")
                }
                let ids = try await fresh.submit(20, "echo", "1")
                let tasks = try await cluster.outcomes(of: ids, from: cluster.nodes)
                #expect(tasks.allSatisfy { $0.status == "completed" })
                // "Healthy" is true only if it is said of all four.
                for node in cluster.nodes + [fresh] {
                    try await cluster.await("\(node.name) knows all") { try await node.cluster().members.count == 4 }
                    try await cluster.awaitStatus(at: node)
                }
            }
        }

        @Test func nodesThatStartTogetherWarnOfNobody() async throws {
            try await LocalCluster.run { cluster in
                for node in cluster.nodes {
                    let warnings = try await node.cluster().warnings
                    #expect(warnings == [], "\(node.name)")
                }
            }
        }
    }
}
