import ApusPrimitives
import Testing

@testable import ApusMembership

/// A node joins whom it has asked, and nobody because he greets it.
@Suite struct StrangerTests {
    /// In the cluster 5, with `b`.
    private static func member() -> Rig {
        var rig = Rig(peers: ["b"])
        _ = rig.handle(.viewChanged(number: 1, of: ClusterID(high: 5, low: 0)))
        return rig
    }

    @Test func anotherClusterIsNotHeard() {
        for body in [.join, .welcome, .gossip, .ping(sequence: 1, target: id("a"))] as [GossipMessage.Body] {
            var rig = Self.member()
            let effects = rig.receive(
                body, [alive("x"), dead("b", by: "x"), dead("a", by: "x")], from: "x", cluster: 6)
            #expect(effects == [])
            #expect(rig.state("x") == nil && rig.state("b") == .alive)
            #expect(rig.machine.foreignNodes.recent.map(\.name) == [name("x")])
        }
    }

    /// The node that had the address of `b` has died, and one of another cluster has its name and its address now.
    @Test func whoHasTheAddressOfADeadMemberIsNotItsHeir() {
        var rig = Self.member()
        _ = rig.receive(.gossip, [alive("b", generation: 11)], from: "b", generation: 11, cluster: 6)
        #expect(rig.machine.member(name("b"))?.id == id("b"))
        var other = Rig()
        let greeted = other.receive(.join, [alive("b")], from: "b", cluster: 5)
        #expect(greeted == [], "a node without a cluster joins only whom it has asked")
        #expect(other.machine.members.count == 1)
    }

    @Test func whoWasAskedIsJoined() {
        var rig = Rig()
        _ = rig.handle(.join(seeds: [address("b")]))
        #expect(!rig.receive(.welcome, [alive("b")], from: "b", cluster: 5).isEmpty)
        #expect(rig.state("b") == .alive)
        // From now on it is one of them, whoever speaks.
        _ = rig.receive(.gossip, [alive("c")], from: "c", cluster: 5)
        #expect(rig.state("c") == .alive)
        #expect(rig.receive(.gossip, [alive("d")], from: "d", cluster: 6) == [])
        #expect(rig.state("d") == nil)
    }

    @Test func aNewNodeMayJoinAndNoMore() {
        var rig = Self.member()
        #expect(rig.receive(.gossip, [dead("b", by: "n")], from: "n") == [])
        #expect(rig.state("b") == .alive)
        #expect(!rig.receive(.join, [alive("n")], from: "n").isEmpty)
        #expect(rig.state("n") == .alive)
    }

    @Test func strangersAreBounded() {
        var rig = Self.member()
        for number in 0..<100 { _ = rig.receive(.gossip, from: "x\(number)", cluster: 6) }
        #expect(rig.machine.foreignNodes.recent.count == GossipLimits.foreignNodes)
        #expect(rig.machine.foreignNodes.count == 100)
    }
}
