import ApusMutator
import ApusNodeCore
import ApusPrimitives
import ApusViews
import Testing

@testable import ApusSimulator

@Suite(.secondTier) struct SettingsPropagationTests {
    @Test func aReplacementDoesNotConfirmAChangeForTheProcessThatItReplaced() throws {
        let cluster = try APICluster(nodes: 3)
        cluster.world.run(for: .seconds(3))
        let old = cluster.world.nodes[2]
        let replacement = cluster.world.addNode(seeds: [0, 1], named: old.name)
        cluster.world.network.partition([[0, 1, replacement.index], [old.index]])
        replacement.start()
        try cluster.wait(for: "the replacement") {
            try cluster.newestView.member(old.name)?.id == replacement.identity
        }
        try #require(old.inspect(\.mayStart) == true)
        #expect(try cluster.request("PATCH", "/api/queues/default", #"{"paused": true}"#, at: 0).status == 200)
        #expect(old.inspect(\.mayStart) != true)
    }

    @Test func aRestartDoesNotDelayAChange() throws {
        let cluster = try APICluster(nodes: 3)
        cluster.world.run(for: .seconds(3))
        try cluster.restartNode(2)
        let start = cluster.world.now
        #expect(try cluster.request("PATCH", "/api/queues/default", #"{"paused": true}"#, at: 0).status == 200)
        #expect(cluster.world.now - start < .milliseconds(500))
    }
}
