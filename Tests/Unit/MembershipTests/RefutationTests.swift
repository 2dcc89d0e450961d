import ApusPrimitives
import Testing

@testable import ApusMembership

/// Tests how the local node (`a`, generation 10) reacts to rumors about itself.
@Suite struct RefutationTests {
    @Test(arguments: [UInt32(0), 5])
    func suspicionIsRefutedImmediatelyWithHigherIncarnation(_ incarnation: UInt32) {
        var rig = GossipRig(peers: ["b", "c", "d"])
        let effects = rig.receiveRumors([suspect("a", incarnation, by: "b")], from: "b")
        #expect(rig.machine.incarnation == Incarnation(incarnation + 1))
        #expect(rig.machine.localHealthScore == 1)
        for host in ["b", "c", "d"] { #expect(effects.rumors(to: host).contains(alive("a", incarnation + 1))) }
    }

    @Test func staleSuspicionCorrectsSenderWithoutNewIncarnation() {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.receiveRumors([suspect("a", 4, by: "c")], from: "c")
        let effects = rig.receiveRumors([suspect("a", 4, by: "b")], from: "b")
        #expect(rig.machine.incarnation == Incarnation(5))
        #expect(rig.machine.localHealthScore == 1)
        #expect(effects.rumors(to: "b").first == alive("a", 5))
    }

    @Test func suspicionWithExitProofIsAlsoRefuted() {
        var rig = GossipRig(peers: ["b", "c"])
        let effects = rig.receiveRumors([suspect("a", by: "b", proof: true)], from: "b")
        #expect(rig.machine.incarnation == Incarnation(1))
        #expect(effects.rumors(to: "b").contains(alive("a", 1)))
    }

    @Test func ackCarriesRefutationOfSuspicionInPing() {
        var rig = GossipRig(peers: ["b", "c"])
        let effects = rig.receive(.ping(sequence: 1, target: id("a")), [suspect("a", by: "b")], from: "b")
        let ack = effects.sent.first { $0.message.body == .ack(sequence: 1, of: id("a")) }
        #expect(ack?.message.rumors.contains(alive("a", 1)) == true)
    }

    @Test func maximumIncarnationDoesNotOverflow() {
        var rig = GossipRig(peers: ["b"])
        _ = rig.receiveRumors([suspect("a", .max, by: "b")], from: "b")
        _ = rig.receiveRumors([suspect("a", .max, by: "b"), alive("a", .max)], from: "b")
        #expect(rig.machine.incarnation == Incarnation(.max))
    }

    @Test func aliveRumorWithHigherIncarnationRaisesOwnIncarnation() {
        var rig = GossipRig(peers: ["b"])
        _ = rig.receiveRumors([alive("a", 7)], from: "b")
        #expect(rig.machine.incarnation == Incarnation(8))
        _ = rig.receiveRumors([alive("a", 8)], from: "b")
        _ = rig.receiveRumors([alive("a", 3)], from: "b")
        #expect(rig.machine.incarnation == Incarnation(8))
        #expect(rig.machine.localHealthScore == 0)
    }

    @Test(arguments: [dead("a", 0), dead("a", 9), left("a", 0)])
    func deathRumorAboutSelfIsReportedOnce(_ deathRumor: Rumor) {
        var rig = GossipRig(peers: ["b", "c"])
        let effects = rig.receiveRumors([deathRumor], from: "b")
        #expect(effects.contains(.declaredDead(by: id("b"))))
        #expect(!rig.receiveRumors([deathRumor], from: "c").contains(.declaredDead(by: id("c"))))
        #expect(rig.machine.member(named: name("a"))?.state == .alive)
    }

    @Test func deathRumorAboutOlderGenerationIsIgnored() {
        var rig = GossipRig(peers: ["b"])
        let effects = rig.receiveRumors([dead("a", generation: 9), left("a", generation: 9)], from: "b")
        #expect(effects == [])
    }

    @Test func aliveRumorAboutOlderGenerationIsCorrected() {
        var rig = GossipRig(peers: ["b"])
        #expect(rig.receiveRumors([alive("a", generation: 9)], from: "b").rumors(to: "b").first == alive("a"))
    }

    @Test func laterGenerationThatAcksIsReportedOnceAsNameConflict() throws {
        var rig = GossipRig(peers: ["b"])
        for generation in [11, .max] as [UInt64] {
            let rival = id("a", generation)
            let challenge = rig.receive(.gossip, from: "a", generation: generation)
            #expect(!challenge.contains(.nameTaken(rival)), "a single datagram could be forged")
            let sequence = try #require(
                challenge.sent.compactMap { sent -> UInt32? in
                    if case .ping(let sequence, rival) = sent.message.body { sequence } else { nil }
                }.first)
            let stray = rig.receive(.ack(sequence: sequence &+ 1, of: rival), from: "a", generation: generation)
            #expect(!stray.contains(.nameTaken(rival)))
            let confirmation = rig.receive(.ack(sequence: sequence, of: rival), from: "a", generation: generation)
            #expect(confirmation.contains(.nameTaken(rival)))
            #expect(rig.receive(.gossip, from: "a", generation: generation) == [])
        }
        #expect(rig.machine.myself == id("a"))
        #expect(rig.machine.members.count == 2)
    }

    @Test func rumoredLaterGenerationIsNameConflictAfterTimeout() {
        var rig = GossipRig(peers: ["b"])
        let taken = GossipProtocol.Effect.nameTaken(id("a", 11))
        #expect(!rig.receiveRumors([alive("a", generation: 11)], from: "b").contains(taken))
        rig.now = rig.now + rig.machine.settings.nameConflictTimeout
        #expect(rig.receiveRumors([alive("a", generation: 11)], from: "b").contains(taken))
        #expect(!rig.receiveRumors([alive("a", generation: 11)], from: "b").contains(taken))
    }

    /// In this situation, the other members respond to none of the node's pings.
    @Test func laterGenerationIsLearnedEvenFromDeadMembers() {
        func makeIsolatedRig() -> GossipRig {
            var rig = GossipRig(peers: ["b", "c"])
            _ = rig.receiveRumors([dead("b", by: "c")], from: "c")
            return rig
        }
        var rig = makeIsolatedRig()
        #expect(
            rig.receiveRumors([alive("a", generation: 11)], from: "b") == [], "replying to a reply would loop forever")
        rig.now = rig.now + rig.machine.settings.nameConflictTimeout
        #expect(rig.receiveRumors([alive("a", generation: 11)], from: "b") == [.nameTaken(id("a", 11))])
        rig = makeIsolatedRig()
        #expect(rig.receiveRumors([dead("a", generation: 11)], from: "b") == [.laterGenerationEnded(id("a", 11))])
    }

    /// This can happen when a node restarts with a new disk and a clock that was set back.
    @Test func endOfLaterGenerationIsReportedOnce() {
        for deathRumor in [dead("a", generation: 11), left("a", generation: 11)] {
            var rig = GossipRig(peers: ["b"])
            _ = rig.receiveRumors([alive("a", generation: 11)], from: "b")
            #expect(rig.receiveRumors([deathRumor], from: "b").contains(.laterGenerationEnded(id("a", 11))))
            #expect(!rig.receiveRumors([deathRumor], from: "b").contains(.laterGenerationEnded(id("a", 11))))
            _ = rig.handle(.restart(id("a", 12)))
            #expect(rig.receiveRumors([deathRumor], from: "b") == [])
        }
        var rig = GossipRig(peers: ["b"])
        // A node restarts with the next generation, and needs headroom to do so again.
        let generation = UInt64.max - 1
        let highest = dead("a", generation: generation)
        #expect(!rig.receiveRumors([highest], from: "b").contains(.laterGenerationEnded(id("a", generation))))
        rig.now = rig.now + rig.machine.settings.nameConflictTimeout
        #expect(
            rig.receiveRumors([highest], from: "b").contains(.nameTaken(id("a", generation))),
            "there is no higher incarnation")
    }

    @Test func messagesFromOwnNameAreIgnored() {
        var rig = GossipRig(peers: ["b"])
        #expect(rig.receive(.ping(sequence: 1, target: id("a")), [dead("a")], from: "a") == [])
        #expect(rig.receive(.gossip, [dead("a")], from: "a", generation: 9) == [])
    }

    @Test func deadSenderIsIgnoredAndNotifiedOfItsDeath() {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.receiveRumors([dead("b", by: "c")], from: "c")
        let effects = rig.receive(.ping(sequence: 1, target: id("a")), [dead("c"), alive("x")], from: "b")
        #expect(effects.bodies(to: "b") == [.gossip])
        #expect(effects.rumors(to: "b").first == dead("b", by: "a"))
        #expect(rig.state("c") == .alive)
        #expect(rig.state("x") == nil)
    }

    @Test func olderGenerationIsNotifiedOfNewerOne() {
        var rig = GossipRig()
        _ = rig.receiveRumors([alive("b", 0, generation: 11)], from: "b", generation: 11)
        let effects = rig.receive(.join, [alive("b", 7)], from: "b", generation: 10)
        #expect(effects.rumors(to: "b").first == alive("b", 0, generation: 11))
        #expect(rig.machine.member(named: name("b"))?.id == id("b", 11))
    }

    /// The arguments are the local view number, the peer's view number, and whether the local node (the smaller name)
    /// must rejoin.
    @Test(arguments: [(3, 2, false), (2, 3, true), (2, 2, false)] as [(UInt64, UInt64, Bool)])
    func onlyOneOfTwoMutuallyDeadNodesRejoins(_ own: UInt64, _ other: UInt64, _ mustRejoin: Bool) {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.handle(.viewChanged(number: own))
        _ = rig.receiveRumors([dead("b", by: "c")], from: "c")
        let effects = rig.receiveRumors([dead("a", by: "b")], from: "b", view: other)
        #expect(effects.contains(.declaredDead(by: id("b"))) == mustRejoin)
        #expect(effects.rumors(to: "b").contains(dead("b", by: "a")) == !mustRejoin)
    }

    @Test func unknownAndJoiningNodesCannotAccuseOthers() {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.receiveRumors([dead("b"), alive("y")], from: "x")
        _ = rig.receive(.join, [alive("x"), suspect("b", by: "x"), dead("c", by: "x")], from: "x")
        #expect(["b", "c", "x", "y"].map { rig.state($0) } == [.alive, .alive, .alive, .alive])
        _ = rig.receiveRumors([dead("c", by: "x")], from: "x")
        #expect(rig.state("c") == .dead)
    }

    /// The arguments are the local view number, the unknown node's view number, and whether the local node (the smaller
    /// name) must rejoin.
    @Test(arguments: [(3, 2, false), (2, 3, true), (2, 2, false)] as [(UInt64, UInt64, Bool)])
    func deathRumorFromUnknownNodeCountsOnlyWithLaterView(
        _ own: UInt64, _ other: UInt64, _ mustRejoin: Bool
    ) {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.handle(.viewChanged(number: own))
        let effects = rig.receive(.join, [alive("x"), dead("a", by: "x")], from: "x", view: other)
        #expect(effects.contains(.declaredDead(by: id("x"))) == mustRejoin)
        #expect((effects.rumors(to: "x").first == dead("x", by: "a")) == !mustRejoin)
        #expect((rig.state("x") == nil) == !mustRejoin)
    }
}
