import ApusPrimitives
import Testing

@testable import ApusMembership

/// Checks that no input from any sender causes a trap or makes a collection exceed its bound.
@Suite struct HostileInputTests {
    static let names = ["a", "b", "c", "d", "x", "y"]
    static let numbers: [UInt64] = [0, 1, 9, 10, 11, .max - 1, .max]

    static func randomID(_ random: inout SeededGenerator) -> NodeID {
        id(names[Int.random(in: 0..<names.count, using: &random)], randomNumber(&random))
    }

    static func randomNumber(_ random: inout SeededGenerator) -> UInt64 {
        numbers[Int.random(in: 0..<numbers.count, using: &random)]
    }

    static func randomRumor(_ random: inout SeededGenerator) -> Rumor {
        let subject = randomID(&random)
        let incarnation = Incarnation(UInt32(truncatingIfNeeded: randomNumber(&random)))
        let accuser = randomID(&random).name
        switch Int.random(in: 0..<6, using: &random) {
        case 0: return .alive(subject, incarnation, profile(accuser.rawValue))
        case 1: return .suspect(subject, incarnation, by: accuser, hasProof: false)
        case 2: return .suspect(subject, incarnation, by: accuser, hasProof: true)
        case 3: return .dead(subject, incarnation, by: accuser, isProven: false)
        case 4: return .dead(subject, incarnation, by: accuser, isProven: true)
        default: return .left(subject, incarnation)
        }
    }

    static func randomMessage(_ random: inout SeededGenerator) -> GossipMessage {
        let sequence = UInt32(truncatingIfNeeded: randomNumber(&random))
        let bodies: [GossipMessage.Body] = [
            .ping(sequence: sequence, target: randomID(&random)),
            .pingRequest(sequence: sequence, target: randomID(&random), address: address("x")),
            .ack(sequence: sequence, of: randomID(&random)), .nack(sequence: sequence), .join, .welcome, .gossip,
        ]
        return GossipMessage(
            sender: randomID(&random), load: LoadDigest(ready: .max), viewNumber: randomNumber(&random),
            body: bodies[Int.random(in: 0..<bodies.count, using: &random)],
            rumors: (0..<Int.random(in: 0..<6, using: &random)).map { _ in randomRumor(&random) })
    }

    static func randomEvent(_ random: inout SeededGenerator) -> GossipProtocol.Event {
        switch Int.random(in: 0..<40, using: &random) {
        case 0..<8: return .tick
        case 8: return .exitProof(randomID(&random))
        case 9: return .connectionLost(randomID(&random))
        case 10: return .portUnreachable(address("b"))
        case 11: return .join(seeds: [address("s\(randomNumber(&random) % 200)")])
        case 12: return .viewChanged(number: randomNumber(&random))
        case 13:
            let records = (0..<20).map { _ in
                MemberRecord(
                    id: randomID(&random), profile: profile("x"),
                    state: MemberState.allCases[Int.random(in: 0..<4, using: &random)],
                    incarnation: Incarnation(UInt32(truncatingIfNeeded: randomNumber(&random))),
                    since: Instant(nanoseconds: Int64(bitPattern: randomNumber(&random))),
                    viewNumber: randomNumber(&random),
                    reportedAt: Instant(nanoseconds: Int64(bitPattern: randomNumber(&random))),
                    isExitProven: Bool.random(using: &random))
            }
            return .merge(records, from: randomID(&random))
        default: return .received(randomMessage(&random), from: address("x"))
        }
    }

    @Test(arguments: 0..<20)
    func randomEventsKeepStateWithinBounds(_ seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        var rig = GossipRig(peers: ["b", "c", "d"], seed: seed)
        var deathDeclarations = 0
        for step in 0..<3000 {
            rig.now += .microseconds(Int64.random(in: 0..<20_000, using: &random))
            let effects = rig.handle(Self.randomEvent(&random))
            for (message, _) in effects.sent {
                #expect(message.encodedBytes <= GossipMessage.maximumBytes)
                #expect(message.sender == rig.machine.myself)
            }
            if effects.contains(where: { if case .declaredDead = $0 { true } else { false } }) {
                deathDeclarations += 1
            }
            if step == 2500 { _ = rig.handle(.leave) }
            let names = rig.machine.members.map(\.id.name)
            #expect(names == Set(names).sorted())
            for suspicion in rig.machine.suspicions {
                #expect(rig.machine.member(named: suspicion.subject.name)?.state == .suspect)
            }
            for record in rig.machine.members where record.state.isLiving { #expect(!record.isExitProven) }
            #expect(
                rig.machine.livingOthers
                    == rig.machine.members.filter { record in
                        record.state.isLiving && record.id.name != rig.machine.myself.name
                    })
        }
        #expect(deathDeclarations <= 1)
        #expect(rig.machine.members.count <= Self.names.count)
        #expect(rig.machine.joins.seeds.count <= GossipLimits.seeds)
        #expect(rig.machine.probes.own.count <= GossipLimits.probes)
        #expect(rig.machine.probes.relayed.count <= GossipLimits.relays)
        #expect(rig.machine.queue.count <= GossipLimits.rumors)
        #expect(rig.machine.evidence.count <= GossipLimits.evidence)
    }

    /// After every event, each suspect has a suspicion and each suspicion has a suspect.
    @Test(arguments: 0..<10)
    func protocolKeepsWorkingAfterRandomEvents(_ seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        var rig = GossipRig(peers: ["b", "c", "d"], seed: seed)
        for _ in 0..<1000 {
            rig.now += .milliseconds(1)
            _ = rig.handle(Self.randomEvent(&random))
            let suspects = rig.machine.members.filter { $0.state == .suspect }.map(\.id)
            #expect(suspects == rig.machine.suspicions.map(\.subject).sorted())
        }
        _ = rig.receiveRumors([alive("fresh")], from: "fresh")
        let effects = rig.run(for: .seconds(30), acking: ["fresh"])
        #expect(effects.pings(to: "fresh").count > 3)
        #expect(rig.state("fresh") == .alive)
        // Members that never ack have been declared dead by now.
        #expect(rig.machine.livingOthers.map(\.id) == [id("fresh")])
    }

    @Test func rumorsAboutUnknownNodesKeepStateBounded() {
        var rig = GossipRig(peers: ["b"])
        for round in 0..<20 {
            _ = rig.receiveRumors((0..<112).map { alive("n\(round * 112 + $0)") }, from: "b")
        }
        #expect(rig.machine.members.count == Limits.members)
        for round in 0..<20 {
            _ = rig.receiveRumors((0..<112).map { dead("n\(round * 112 + $0)") }, from: "b")
            _ = rig.receiveRumors((0..<112).map { alive("m\(round * 112 + $0)") }, from: "b")
        }
        #expect(rig.machine.members.count <= Limits.members + GossipLimits.tombstones)
        #expect(rig.machine.queue.count <= GossipLimits.rumors)
    }
}
