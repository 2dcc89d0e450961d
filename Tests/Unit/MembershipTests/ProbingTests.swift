import ApusPrimitives
import Testing

@testable import ApusMembership

@Suite struct ProbingTests {
    /// Runs until `peer` is pinged, and returns the ping's sequence number. The other peers ack their pings.
    func runUntilPing(of peer: String, _ rig: inout GossipRig) -> UInt32? {
        for _ in 0..<20 {
            rig.now = rig.machine.nextDeadline
            let effects = rig.handle(.tick)
            if let sequence = effects.pings(to: peer).first { return sequence }
            for case .send(let message, let target) in effects {
                guard case .ping(let sequence, let member) = message.body else { continue }
                _ = rig.receive(.ack(sequence: sequence, of: member), from: target.host)
            }
        }
        return nil
    }

    @Test func oneMemberIsPingedEachPeriod() {
        var rig = GossipRig(peers: ["b", "c", "d"])
        let effects = rig.run(for: .milliseconds(6000), acking: ["b", "c", "d"])
        let counts = ["b", "c", "d"].map { effects.pings(to: $0).count }
        #expect(counts == [10, 10, 10])
        #expect(effects.pingRequests.isEmpty)
        #expect(rig.machine.localHealthScore == 0)
        #expect(effects.changes.isEmpty)
    }

    @Test func pingIsAckedWithSameSequence() {
        var rig = GossipRig(peers: ["b"])
        let effects = rig.receive(.ping(sequence: 77, target: id("a")), from: "b")
        #expect(effects.bodies(to: "b") == [.ack(sequence: 77, of: id("a"))])
    }

    @Test func pingForAnotherGenerationGetsAliveRumorInsteadOfAck() {
        var rig = GossipRig(peers: ["b"])
        let effects = rig.receive(.ping(sequence: 77, target: id("a", 9)), from: "b")
        #expect(effects.bodies(to: "b") == [.gossip])
        #expect(effects.rumors(to: "b").first == alive("a"))
    }

    @Test func pingForAnotherNameIsIgnored() {
        var rig = GossipRig(peers: ["b"])
        #expect(rig.receive(.ping(sequence: 77, target: id("x")), from: "b") == [])
    }

    @Test func ackTimeoutTriggersThreeIndirectProbes() throws {
        var rig = GossipRig(peers: ["b", "c", "d", "e", "f"])
        let sequence = try #require(runUntilPing(of: "b", &rig))
        let early = rig.run(for: .milliseconds(79))
        #expect(early.pingRequests.isEmpty)
        let late = rig.run(for: .milliseconds(1))
        #expect(late.pingRequests.map(\.sequence) == [sequence, sequence, sequence])
        #expect(Set(late.pingRequests.map(\.host)).count == 3)
        #expect(!late.pingRequests.contains { $0.host == "b" })
    }

    /// The arguments are the peers other than `b`, and the times in milliseconds at which one probe pings the
    /// unresponsive `b`.
    @Test(
        arguments: [([], [0, 80, 160]), (["c"], [0, 80]), (["c", "d"], [0, 80]), (["c", "d", "e"], [0])]
            as [([String], [Int64])]) func directPingIsRepeatedWhenHelpersAreMissing(
            _ others: [String], _ times: [Int64]
        )
    {
        var rig = GossipRig(peers: ["b"] + others)
        _ = rig.run(for: .milliseconds(1), acking: Set(others + ["b"]))
        // Start a probe before the next period begins.
        var pings = rig.handle(.connectionLost(id("b"))).pings(to: "b").map { (Int64(0), $0) }
        let start = rig.now
        while rig.machine.nextDeadline < start + .milliseconds(200) {
            rig.now = rig.machine.nextDeadline
            for sequence in rig.handle(.tick).pings(to: "b") {
                pings.append(((rig.now - start).milliseconds, sequence))
            }
        }
        let probe = pings.first?.1
        #expect(pings.filter { $0.1 == probe }.map(\.0) == times)
    }

    @Test func threeNodeClusterUsesRemainingNodeAsHelper() throws {
        var rig = GossipRig(peers: ["b", "c"])
        _ = try #require(runUntilPing(of: "b", &rig))
        #expect(rig.run(for: .milliseconds(80)).pingRequests.map(\.host) == ["c"])
    }

    @Test func suspectsAreNotUsedAsHelpers() throws {
        var rig = GossipRig(peers: ["b", "c", "d"])
        _ = rig.receiveRumors([suspect("c", by: "d")], from: "d")
        _ = try #require(runUntilPing(of: "b", &rig))
        #expect(rig.run(for: .milliseconds(80)).pingRequests(about: "b").map(\.host) == ["d"])
    }

    @Test func lateAckStillCounts() throws {
        var rig = GossipRig(peers: ["b", "c"])
        let sequence = try #require(runUntilPing(of: "b", &rig))
        _ = rig.run(for: .milliseconds(150))
        _ = rig.receive(.ack(sequence: sequence, of: id("b")), from: "b")
        _ = rig.run(for: .milliseconds(50))
        #expect(rig.state("b") == .alive)
    }

    @Test func ackRelayedByHelperCounts() throws {
        var rig = GossipRig(peers: ["b", "c"])
        let sequence = try #require(runUntilPing(of: "b", &rig))
        _ = rig.run(for: .milliseconds(100))
        _ = rig.receive(.ack(sequence: sequence, of: id("b")), from: "c")
        _ = rig.run(for: .milliseconds(100))
        #expect(rig.state("b") == .alive)
    }

    @Test func ackWithWrongSequenceOrSenderIsIgnored() throws {
        var rig = GossipRig(peers: ["b", "c", "d"])
        let sequence = try #require(runUntilPing(of: "b", &rig))
        _ = rig.receive(.ack(sequence: sequence &+ 1, of: id("b")), from: "b")
        _ = rig.receive(.ack(sequence: sequence, of: id("c")), from: "c")
        _ = rig.receive(.ack(sequence: sequence, of: id("b")), from: "d")
        _ = rig.receive(.ack(sequence: sequence, of: id("b", 9)), from: "b", generation: 9)
        _ = rig.run(for: .milliseconds(200))
        #expect(rig.state("b") == .suspect)
    }

    @Test func unresponsiveMemberIsSuspectedAndNotifiedAtEndOfPeriod() throws {
        var rig = GossipRig(peers: ["b", "c", "d"])
        _ = try #require(runUntilPing(of: "b", &rig))
        _ = rig.run(for: .milliseconds(199))
        #expect(rig.state("b") == .alive)
        let effects = rig.run(for: .milliseconds(1))
        #expect(effects.changes == [MemberChange(id: id("b"), previousState: .alive, state: .suspect)])
        #expect(effects.rumors(to: "b").contains(suspect("b", by: "a")))
    }

    @Test func everyPingToSuspectCarriesSuspicion() throws {
        var rig = GossipRig(peers: ["b", "c", "d"])
        _ = rig.receiveRumors([suspect("b", by: "c")], from: "c")
        let effects = rig.run(for: .milliseconds(1500), acking: ["b", "c", "d"])
        let messages = effects.sent.filter { $0.host == "b" }.map(\.message).filter {
            if case .ping = $0.body { true } else { false }
        }
        #expect(messages.count > 1)
        for message in messages { #expect(message.rumors.first == suspect("b", by: "c")) }
    }

    @Test func acksAloneDoNotRefuteSuspicion() {
        var rig = GossipRig(peers: ["b", "c", "d"])
        _ = rig.receiveRumors([suspect("b", by: "c")], from: "c")
        _ = rig.run(for: .milliseconds(1000), acking: ["b", "c", "d"])
        #expect(rig.state("b") == .suspect)
    }

    @Test func unrefutedSuspectIsDeclaredDeadAtDeadline() {
        var rig = GossipRig(peers: ["b", "c", "d", "e"])
        _ = rig.receiveRumors([suspect("b", by: "c")], from: "c")
        _ = rig.run(for: .milliseconds(4799), acking: ["b", "c", "d", "e"])
        #expect(rig.state("b") == .suspect)
        let effects = rig.run(for: .milliseconds(1), acking: ["b", "c", "d", "e"])
        #expect(effects.changes == [MemberChange(id: id("b"), previousState: .suspect, state: .dead)])
        // The death is sent immediately to three other members and to the dead member itself.
        for host in ["b", "c", "d", "e"] { #expect(effects.rumors(to: host).contains(dead("b", by: "a"))) }
    }

    @Test func confirmationsShortenSuspicion() {
        var rig = GossipRig(peers: ["b", "c", "d", "e"])
        _ = rig.receiveRumors([suspect("b", by: "c")], from: "c")
        _ = rig.receiveRumors([suspect("b", by: "d")], from: "d")
        _ = rig.receiveRumors([suspect("b", by: "d")], from: "e")
        // After one confirmation, the timeout is 4.8 - 4 x log 2 / log 3 = 2.276 s.
        var other = rig
        _ = other.run(for: .milliseconds(2275), acking: ["b", "c", "d", "e"])
        #expect(other.state("b") == .suspect)
        _ = other.run(for: .milliseconds(2), acking: ["b", "c", "d", "e"])
        #expect(other.state("b") == .dead)
        // After two confirmations, the timeout is 0.8 s, but a late confirmation still leaves the suspect one probe
        // duration.
        _ = rig.run(for: .milliseconds(1500), acking: ["b", "c", "d", "e"])
        _ = rig.receiveRumors([suspect("b", by: "e")], from: "e")
        _ = rig.run(for: .milliseconds(199), acking: ["b", "c", "d", "e"])
        #expect(rig.state("b") == .suspect)
        _ = rig.run(for: .milliseconds(1), acking: ["b", "c", "d", "e"])
        #expect(rig.state("b") == .dead)
    }

    @Test func confirmationsAreGossipedOnlyWhileNeeded() {
        var rig = GossipRig(peers: ["b", "c", "d", "e", "f"])
        for accuser in ["c", "d", "e", "f"] { _ = rig.receiveRumors([suspect("b", by: accuser)], from: accuser) }
        let spread = ["c", "d", "e", "f"].map { rig.machine.queue.contains(suspect("b", by: $0)) }
        #expect(spread == [true, true, true, false])
    }

    @Test func ownFailedProbeConfirmsExistingSuspicion() throws {
        var rig = GossipRig(peers: ["b", "c", "d", "e"])
        _ = rig.receiveRumors([suspect("b", by: "c")], from: "c")
        _ = try #require(runUntilPing(of: "b", &rig))
        let effects = rig.run(for: .milliseconds(200), acking: ["c", "d", "e"])
        #expect(rig.machine.suspicions.first?.accusers == [name("c"), name("a")])
        #expect(effects.allRumors.contains(suspect("b", by: "a")))
    }

    @Test func twoNodeClusterUsesMinimumSuspicionTimeout() {
        var rig = GossipRig(peers: ["b"])
        _ = rig.receiveRumors([suspect("b", by: "x")], from: "b")
        _ = rig.run(for: .milliseconds(799))
        #expect(rig.state("b") == .suspect)
        _ = rig.run(for: .milliseconds(1))
        #expect(rig.state("b") == .dead)
    }

    // MARK: Local health

    @Test func failedProbeWithoutHelpersWorsensLocalHealth() throws {
        var rig = GossipRig(peers: ["b"])
        _ = try #require(runUntilPing(of: "b", &rig))
        _ = rig.run(for: .milliseconds(200))
        #expect(rig.machine.localHealthScore == 1)
    }

    @Test(arguments: [(["c", "d", "e"], 0), (["c", "d"], 1), (["c"], 2), ([], 3)])
    func eachMissingNackWorsensLocalHealth(_ nacking: [String], _ score: Int) throws {
        var rig = GossipRig(peers: ["b", "c", "d", "e"])
        _ = try #require(runUntilPing(of: "b", &rig))
        _ = rig.run(for: .milliseconds(200), nacking: Set(nacking))
        #expect(rig.machine.localHealthScore == score)
    }

    @Test func nacksCountOncePerHelperAndFromHelpersOnly() throws {
        var rig = GossipRig(peers: ["b", "c", "d"])
        let sequence = try #require(runUntilPing(of: "b", &rig))
        _ = rig.run(for: .milliseconds(100))
        for sender in ["c", "c", "b", "x"] { _ = rig.receive(.nack(sequence: sequence), from: sender) }
        _ = rig.run(for: .milliseconds(100))
        #expect(rig.machine.localHealthScore == 1)
    }

    @Test func ackImprovesHealthAndPoorHealthExtendsTimeouts() throws {
        var rig = GossipRig(peers: ["b", "c"])
        rig.machine.pacing.health.worsenScore(by: 3)
        let sequence = try #require(rig.handle(.connectionLost(id("b"))).pings(to: "b").first)
        let early = rig.run(for: .milliseconds(319))
        #expect(early.pingRequests.isEmpty)
        #expect(rig.run(for: .milliseconds(1)).pingRequests.map(\.sequence) == [sequence])
        _ = rig.receive(.ack(sequence: sequence, of: id("b")), from: "b")
        #expect(rig.machine.localHealthScore == 2)
        // The period that started in the first 200 ms lasts 800 ms.
        let late = rig.run(for: .milliseconds(479))
        let sequences = (early + late).sent.compactMap { sent in
            if case .ping(let sequence, _) = sent.message.body { sequence } else { nil }
        }
        #expect(Set(sequences).subtracting([sequence]).count == 1)
    }

    @Test func localPauseDoesNotCountAgainstPeers() throws {
        var rig = GossipRig(peers: ["b", "c", "d"])
        _ = rig.receiveRumors([suspect("c", by: "d")], from: "d")
        let sequence = try #require(runUntilPing(of: "b", &rig))
        rig.now += .seconds(60)
        let effects = rig.handle(.tick)
        #expect(effects.changes.isEmpty)
        #expect(rig.machine.localHealthScore == 1)
        _ = rig.receive(.ack(sequence: sequence, of: id("b")), from: "b")
        _ = rig.receiveRumors([alive("c", 1)], from: "c")
        _ = rig.run(for: .milliseconds(100), acking: ["b", "c", "d"])
        #expect(["b", "c", "d"].map { rig.state($0) } == [.alive, .alive, .alive])
    }

    // MARK: Indirect probes

    @Test func helperPingsTargetAndRelaysAck() throws {
        var rig = GossipRig(peers: ["b", "c"])
        let request = GossipMessage.Body.pingRequest(sequence: 5, target: id("c"), address: address("elsewhere"))
        let sequence = try #require(rig.receive(request, from: "b").pings(to: "c").first)
        #expect(sequence != 5)
        let effects = rig.receive(.ack(sequence: sequence, of: id("c")), [alive("c", 1)], from: "c")
        #expect(effects.bodies(to: "b") == [.ack(sequence: 5, of: id("c"))])
        #expect(effects.rumors(to: "b").contains(alive("c", 1)))
        #expect(rig.run(for: .milliseconds(100)).bodies(to: "b").allSatisfy { $0 != .nack(sequence: 5) })
    }

    @Test func helperSendsOneNackAndStillRelaysLateAck() throws {
        var rig = GossipRig(peers: ["b", "c"])
        let request = GossipMessage.Body.pingRequest(sequence: 5, target: id("c"), address: address("c"))
        let sequence = try #require(rig.receive(request, from: "b").pings(to: "c").first)
        #expect(!rig.run(for: .milliseconds(63)).bodies(to: "b").contains(.nack(sequence: 5)))
        let later = rig.run(for: .milliseconds(100)).bodies(to: "b").filter { $0 == .nack(sequence: 5) }
        #expect(later.count == 1)
        let effects = rig.receive(.ack(sequence: sequence, of: id("c")), from: "c")
        #expect(effects.bodies(to: "b") == [.ack(sequence: 5, of: id("c"))])
    }

    @Test func helperNacksImmediatelyForDeadTarget() {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.receiveRumors([dead("c", by: "b")], from: "b")
        let request = GossipMessage.Body.pingRequest(sequence: 5, target: id("c"), address: address("c"))
        let effects = rig.receive(request, from: "b")
        #expect(effects.bodies(to: "b") == [.nack(sequence: 5)])
        #expect(effects.rumors(to: "b").first == dead("c", by: "a"))
    }

    @Test func relaysAreBounded() {
        var rig = GossipRig(peers: ["b", "x"])
        for number in 0..<UInt32(GossipLimits.relays + 50) {
            _ = rig.receive(
                .pingRequest(sequence: number, target: id("x"), address: address("x")), from: "b")
        }
        #expect(rig.machine.probes.relayed.count == GossipLimits.relays)
        let effects = rig.receive(.pingRequest(sequence: 9999, target: id("x"), address: address("x")), from: "b")
        #expect(effects.bodies(to: "b") == [.nack(sequence: 9999)])
        _ = rig.run(for: .seconds(3), acking: ["b"])
        #expect(rig.machine.probes.relayed.isEmpty)
    }

    // MARK: Hints

    @Test func lostConnectionStartsProbeUnlessOneIsInFlight() {
        var rig = GossipRig(peers: ["b", "c"])
        #expect(rig.handle(.connectionLost(id("b"))).pings(to: "b").count == 1)
        #expect(rig.handle(.connectionLost(id("b"))) == [])
        #expect(rig.handle(.connectionLost(id("c", 9))) == [])
        #expect(rig.handle(.connectionLost(id("nobody"))) == [])
        #expect(rig.state("b") == .alive)
    }

    @Test func unreachablePortStartsDirectAndThenIndirectProbe() {
        var rig = GossipRig(peers: ["b", "c"])
        #expect(rig.handle(.portUnreachable(address("b"))).pings(to: "b").count == 1)
        #expect(rig.handle(.portUnreachable(address("b"))).pingRequests.map(\.host) == ["c"])
        #expect(rig.handle(.portUnreachable(address("b"))) == [])
        #expect(rig.handle(.portUnreachable(address("nobody"))) == [])
        _ = rig.run(for: .milliseconds(200), acking: ["c"])
        #expect(rig.state("b") == .suspect)
    }

    @Test func repeatedUnreachablePortTriggersOnePing() {
        var rig = GossipRig(peers: ["b"])
        var pings = 0
        for _ in 0..<20 { pings += rig.handle(.portUnreachable(address("b"))).pings(to: "b").count }
        #expect(pings == 1)
    }

    @Test func probesInFlightAreBounded() {
        var rig = GossipRig(peers: (0..<100).map { "n\($0)" })
        for number in 0..<100 { _ = rig.handle(.connectionLost(id("n\(number)"))) }
        #expect(rig.machine.probes.own.count == GossipLimits.probes)
    }

    @Test func loadAndViewNumberArePiggybackedAndReported() {
        var rig = GossipRig(peers: ["b"])
        let load = LoadDigest(ready: 7, unfinished: 9, headPriority: 10, freeSlots: 3)
        #expect(
            rig.receive(.gossip, from: "b", load: load, view: 4) == [.loadChanged(id("b"), load, viewNumber: 4)])
        #expect(rig.receive(.gossip, from: "b", load: load, view: 4) == [])
        #expect(rig.machine.member(named: name("b"))?.load == load)
        #expect(rig.machine.member(named: name("b"))?.reportedAt == rig.now)
        _ = rig.handle(.loadChanged(load))
        _ = rig.handle(.viewChanged(number: 8))
        let sent = rig.run(for: .milliseconds(400), acking: ["b"]).sent
        #expect(!sent.isEmpty)
        for (message, _) in sent { #expect(message.load == load && message.viewNumber == 8) }
    }
}
