import ApusAPIModel
import ApusMutator
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Two clusters stay separate even if they share a Redis and one cluster has the other's nodes as seeds.
    @Suite(.secondTier) struct TwoClusters {
        @Test func clustersSharingRedisAndSeedsStaySeparate() async throws {
            try await LocalCluster.run(.init(nodes: 2, name: "left")) { left in
                let foreignPorts = left.nodes.map(\.peerPort)
                let options = LocalCluster.Options(nodes: 2, name: "right", redis: left.redis, extraSeeds: foreignPorts)
                try await LocalCluster.run(options) { right in
                    let leftIDs = try await left.nodes[0].submit(50, "echo", #""left""#)
                    let rightIDs = try await right.nodes[0].submit(50, "echo", #""right""#)
                    #expect(try await left.awaitOutcomes(of: leftIDs).allSatisfy { $0.result?.text == #""left""# })
                    #expect(try await right.awaitOutcomes(of: rightIDs).allSatisfy { $0.result?.text == #""right""# })

                    let documents = (try await left.nodes[0].cluster(), try await right.nodes[0].cluster())
                    #expect(documents.0.id != documents.1.id)
                    #expect(documents.0.id != nil && documents.1.id != nil)
                    #expect(documents.0.name == "left" && documents.1.name == "right")
                    for id in leftIDs.prefix(3) {
                        #expect(try await right.nodes[1].send(.get, "/api/tasks/\(id)").status == 404)
                    }
                    try await left.awaitHealthy()
                    try await right.awaitHealthy()
                    try await left.waitUntil("each cluster stores its results under its own name") {
                        try left.redis.results(of: leftIDs.map(\.description), cluster: "left") == 50
                            && left.redis.results(of: rightIDs.map(\.description), cluster: "right") == 50
                            && left.redis.results(of: leftIDs.map(\.description), cluster: "right") == 0
                    }
                }
            }
        }
    }
}
