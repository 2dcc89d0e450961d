import ApusPrimitives
import Testing

@testable import ApusMembership

/// Checks that a node joins only a cluster that it has contacted itself, and ignores nodes of other clusters.
@Suite struct ForeignNodesTests {
    /// Returns a node that is a member of cluster 5, together with `b`.
    private static func makeClusterMember() -> GossipRig {
        var rig = GossipRig(peers: ["b"])
        _ = rig.handle(.viewChanged(number: 1, of: ClusterID(high: 5, low: 0)))
        return rig
    }

    @Test func messagesFromAnotherClusterAreIgnored() {
        for body in [.join, .welcome, .gossip, .ping(sequence: 1, target: id("a"))] as [GossipMessage.Body] {
            var rig = Self.makeClusterMember()
            let effects = rig.receive(
                body, [alive("x"), dead("b", by: "x"), dead("a", by: "x")], from: "x", cluster: 6)
            #expect(effects == [])
            #expect(rig.state("x") == nil && rig.state("b") == .alive)
            #expect(rig.machine.foreignNodes.recent.map(\.name) == [name("x")])
        }
    }

    /// Member `b` has died, and a node of another cluster now has its name and address.
    @Test func foreignNodeAtMemberAddressDoesNotReplaceMember() {
        var rig = Self.makeClusterMember()
        _ = rig.receive(.gossip, [alive("b", generation: 11)], from: "b", generation: 11, cluster: 6)
        #expect(rig.machine.member(named: name("b"))?.id == id("b"))
        var other = GossipRig()
        let greeted = other.receive(.join, [alive("b")], from: "b", cluster: 5)
        #expect(greeted == [], "a node without a cluster joins only through peers that it contacted")
        #expect(other.machine.members.count == 1)
    }

    @Test func nodeAdoptsClusterOfContactedSeed() {
        var rig = GossipRig()
        _ = rig.handle(.join(seeds: [address("b")]))
        #expect(!rig.receive(.welcome, [alive("b")], from: "b", cluster: 5).isEmpty)
        #expect(rig.state("b") == .alive)
        // From now on, the node accepts messages from any member of cluster 5.
        _ = rig.receive(.gossip, [alive("c")], from: "c", cluster: 5)
        #expect(rig.state("c") == .alive)
        #expect(rig.receive(.gossip, [alive("d")], from: "d", cluster: 6) == [])
        #expect(rig.state("d") == nil)
    }

    @Test func nodeWithoutClusterMayOnlyJoin() {
        var rig = Self.makeClusterMember()
        #expect(rig.receive(.gossip, [dead("b", by: "n")], from: "n") == [])
        #expect(rig.state("b") == .alive)
        #expect(!rig.receive(.join, [alive("n")], from: "n").isEmpty)
        #expect(rig.state("n") == .alive)
    }

    @Test func foreignNodeListIsBounded() {
        var rig = Self.makeClusterMember()
        for number in 0..<100 { _ = rig.receive(.gossip, from: "x\(number)", cluster: 6) }
        #expect(rig.machine.foreignNodes.recent.count == GossipLimits.foreignNodes)
        #expect(rig.machine.foreignNodes.count == 100)
    }
}
