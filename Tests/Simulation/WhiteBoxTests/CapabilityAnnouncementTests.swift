import ApusMutator
import ApusPrimitives
import ApusViews
import Testing

@testable import ApusNodeCore
@testable import ApusSimulator

/// How a node learns the zones and task types of its peers.
@Suite(.secondTier) struct CapabilityAnnouncementTests {
    @Test func aNewConnectionGetsItsAnnouncementWithoutARelay() throws {
        let cluster = try APICluster(nodes: 3)
        let (network, nodes) = (cluster.world.network, cluster.world.nodes)
        let peer = nodes[1].name
        network.setDropsLargePackets(true, from: 0, to: 1)
        nodes[0].inspect { $0.context.queue.onLoop { $0.linkProber.suspectLink(to: peer) } }
        try cluster.wait(for: "the probes") { nodes[0].inspect { $0.context.links.isLossy(peer) } == true }
        let before = try #require(nodes[1].inspect { $0.context.capabilities.announcementCount })
        network.cutPath(from: 0, to: 2)
        network.resetConnections(between: 0, and: 1)
        cluster.world.run(for: .milliseconds(300))
        #expect(nodes[1].inspect { $0.context.capabilities.announcementCount } == before + 1)
    }

    @Test func aLateAnnouncementOfAReplacedProcessDoesNotHideItsSuccessor() throws {
        let cluster = try APICluster(nodes: 2) { $0.network.topology = Topology(.zones, domains: [0, 1]) }
        let replaced = NodeID(name: cluster.world.nodes[1].name, generation: Generation(1))
        cluster.world.nodes[0].inspect {
            $0.context.capabilities.record(NodeCapabilities(types: [], queues: [], zone: "old"), of: replaced)
        }
        #expect(try cluster.request("GET", "/api/cluster", at: 0)["zones.names"] == #"["zone-0","zone-1"]"#)
    }
}
