import ApusPrimitives
import Testing

@testable import ApusMembership

/// Tests each Lifeguard extension with `hasLifeguard` on and off.
@Suite struct LifeguardTests {
    static func makeRig(_ hasLifeguard: Bool, peers: [String] = ["b", "c", "d", "e"]) -> GossipRig {
        var settings = GossipProtocol.Settings()
        settings.hasLifeguard = hasLifeguard
        return GossipRig(peers: peers, settings: settings)
    }

    @Test(arguments: [true, false]) func localHealthIsTrackedOnlyWithLifeguard(_ hasLifeguard: Bool) {
        var rig = Self.makeRig(hasLifeguard)
        _ = rig.run(for: .milliseconds(700))
        #expect((rig.machine.localHealthScore > 0) == hasLifeguard)
        _ = rig.handle(.restart(id("a", 11)))
        _ = rig.run(for: .milliseconds(700))
        #expect((rig.machine.localHealthScore > 0) == hasLifeguard)
    }

    @Test(arguments: [true, false]) func helpersSendNacksOnlyWithLifeguard(_ hasLifeguard: Bool) {
        var rig = Self.makeRig(hasLifeguard)
        let request = GossipMessage.Body.pingRequest(sequence: 5, target: id("c"), address: address("c"))
        _ = rig.receive(request, from: "b")
        let later = rig.run(for: .milliseconds(100)).bodies(to: "b")
        #expect(later.contains(.nack(sequence: 5)) == hasLifeguard)
        // If the target is known to be dead, the helper sends the death rumor with or without Lifeguard.
        _ = rig.receiveRumors([dead("c", by: "d")], from: "d")
        let effects = rig.receive(request, from: "b")
        #expect(effects.bodies(to: "b") == [hasLifeguard ? .nack(sequence: 5) : .gossip])
        #expect(effects.rumors(to: "b").first == dead("c", by: "a"))
    }

    /// Otherwise any sender could make a node send datagrams to an arbitrary address.
    @Test func helpersPingOnlyKnownMembers() {
        var rig = GossipRig(peers: ["b"])
        let request = GossipMessage.Body.pingRequest(sequence: 5, target: id("x"), address: address("victim"))
        let effects = rig.receive(request, from: "b")
        #expect(effects.bodies(to: "victim").isEmpty)
        #expect(effects.bodies(to: "b") == [.nack(sequence: 5)])
        // A known member is pinged at its known address, not at the address in the request.
        let other = GossipMessage.Body.pingRequest(sequence: 6, target: id("b"), address: address("victim"))
        let pings = rig.receive(other, from: "c")
        #expect(pings.bodies(to: "victim").isEmpty && pings.pings(to: "b").count == 1)
    }

    @Test(arguments: [(true, 4800), (false, 800)])
    func unconfirmedSuspicionLastsLongerWithLifeguard(_ hasLifeguard: Bool, _ milliseconds: Int64) {
        var rig = Self.makeRig(hasLifeguard)
        _ = rig.receiveRumors([suspect("b", by: "c")], from: "c")
        _ = rig.run(for: .milliseconds(milliseconds - 1), acking: ["b", "c", "d", "e"])
        #expect(rig.state("b") == .suspect)
        _ = rig.run(for: .milliseconds(1), acking: ["b", "c", "d", "e"])
        #expect(rig.state("b") == .dead)
    }

    @Test(arguments: [true, false]) func confirmationsAreGossipedOnlyWithLifeguard(_ hasLifeguard: Bool) {
        var rig = Self.makeRig(hasLifeguard)
        _ = rig.receiveRumors([suspect("b", by: "c")], from: "c")
        _ = rig.receiveRumors([suspect("b", by: "d")], from: "d")
        #expect(rig.machine.queue.contains(suspect("b", by: "c")))
        #expect(rig.machine.queue.contains(suspect("b", by: "d")) == hasLifeguard)
    }

    @Test(arguments: [true, false]) func pingCarriesSuspicionOnlyWithLifeguard(_ hasLifeguard: Bool) {
        var rig = Self.makeRig(hasLifeguard)
        _ = rig.receiveRumors([suspect("b", by: "c")], from: "c")
        // The rumor's retransmissions are used up by then, so only Lifeguard adds it to pings to the suspect.
        let effects = rig.run(for: .milliseconds(790), acking: ["c", "d", "e"])
        let pings = effects.sent.filter { sent in
            if case .ping = sent.message.body { sent.host == "b" } else { false }
        }
        #expect(pings.contains { $0.message.rumors.contains(suspect("b", by: "c")) } == hasLifeguard)
    }

    @Test(arguments: [true, false]) func ackCarriesSuspicionOnlyWithLifeguard(_ hasLifeguard: Bool) {
        var rig = Self.makeRig(hasLifeguard)
        _ = rig.receiveRumors([suspect("b", by: "c")], from: "c")
        _ = rig.run(for: .milliseconds(700), acking: ["c", "d", "e"])
        #expect(rig.machine.queue.isEmpty)
        let effects = rig.receive(.ping(sequence: 1, target: id("a")), from: "b")
        #expect(effects.bodies(to: "b") == [.ack(sequence: 1, of: id("a"))])
        #expect(effects.rumors(to: "b") == (hasLifeguard ? [suspect("b", by: "c")] : []))
    }

    /// Each period probes one suspect in addition to the member that is next in the round.
    @Test func suspectWithEarliestDeadlineIsProbedEveryPeriod() {
        let others = (0..<20).map { "n\($0)" }
        var rig = GossipRig(peers: ["b", "c"] + others)
        _ = rig.receiveRumors([suspect("c", by: "n1")], from: "n1")
        _ = rig.receiveRumors([suspect("b", by: "n1"), suspect("b", by: "n2")], from: "n2")
        var effects: [GossipProtocol.Effect] = []
        for _ in 0..<5 { effects += rig.run(for: .milliseconds(200), acking: Set(others + ["b", "c"])) }
        #expect(effects.pings(to: "b").count >= 5)
        #expect(effects.pings(to: "c").count <= 1)
        let pings = effects.sent.filter { if case .ping = $0.message.body { true } else { false } }
        #expect(pings.count <= 10)
    }

    @Test func ackCarriesRefutationOfStaleSuspicion() {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.receiveRumors([suspect("a", by: "c")], from: "c")
        _ = rig.run(for: .seconds(2), acking: ["b", "c"])
        let effects = rig.receive(.ping(sequence: 9, target: id("a")), [suspect("a", by: "b")], from: "b")
        #expect(effects.bodies(to: "b") == [.ack(sequence: 9, of: id("a"))])
        #expect(effects.rumors(to: "b") == [alive("a", 1)])
    }

    @Test func indirectProbeCarriesSuspicionAndRelaysIncarnation() throws {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.receiveRumors([suspect("b", by: "c")], from: "c")
        _ = rig.handle(.connectionLost(id("b")))
        let indirectProbe = rig.run(for: .milliseconds(80)).sent.first { sent in
            if case .pingRequest = sent.message.body { sent.host == "c" } else { false }
        }
        #expect(try #require(indirectProbe).message.rumors.contains(suspect("b", by: "c")))

        var helper = GossipRig(peers: ["b", "c"])
        _ = helper.receiveRumors([alive("c", 4)], from: "c")
        _ = helper.run(for: .seconds(3), acking: ["b", "c"])
        let request = GossipMessage.Body.pingRequest(sequence: 5, target: id("c"), address: address("c"))
        let sequence = try #require(helper.receive(request, from: "b").pings(to: "c").first)
        let effects = helper.receive(.ack(sequence: sequence, of: id("c")), from: "c")
        #expect(effects.rumors(to: "b") == [alive("c", 4)])
    }
}
