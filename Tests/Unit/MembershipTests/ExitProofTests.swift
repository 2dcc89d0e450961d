import ApusPrimitives
import Testing

@testable import ApusMembership

@Suite struct ExitProofTests {
    /// An event about member `b`, as observed by the local node `a`. The other members are `c`, `d` and `e`.
    enum Step: Sendable {
        case ownProof
        /// An exit proof from the named witness, gossiped by a live member.
        case proof(by: String)
        case unreachable
        case suspect(String)
        case dead(String)
        case left(String)
        case refuted(UInt32)
        /// The local node observes that the named member's process has exited.
        case ownProofOf(String)
    }

    struct Case: CustomTestStringConvertible, Sendable {
        let steps: [Step]
        let state: MemberState
        let isProven: Bool

        init(_ steps: [Step], _ state: MemberState, proven: Bool = false) {
            self.steps = steps
            self.state = state
            isProven = proven
        }

        var testDescription: String { "\(steps) = \(state)\(isProven ? ", proven" : "")" }
    }

    static func apply(_ step: Step, _ rig: inout GossipRig) -> [GossipProtocol.Effect] {
        func deliver(_ rumor: Rumor) -> [GossipProtocol.Effect] {
            let subject = rumor.subject.name.rawValue
            let sender = ["c", "d", "e", "b"].first { $0 != subject && rig.state($0)?.isLiving == true }
            return rig.receiveRumors([rumor], from: sender ?? subject)
        }
        switch step {
        case .ownProof: return rig.handle(.exitProof(id("b")))
        case .proof(let witness): return deliver(suspect("b", by: witness, proof: true))
        case .unreachable: return rig.handle(.portUnreachable(address("b")))
        case .suspect(let other): return deliver(suspect(other, by: "d"))
        case .dead(let other): return deliver(dead(other, by: "d"))
        case .left(let other): return deliver(left(other))
        case .refuted(let incarnation): return deliver(alive("b", incarnation))
        case .ownProofOf(let other): return rig.handle(.exitProof(id(other)))
        }
    }

    /// Cases for five members. A single proof is not enough, and an unreachable port counts as proof only after another
    /// member's proof.
    static let fiveNodeCases: [Case] = [
        Case([.ownProof], .suspect),
        Case([.ownProof, .ownProof, .ownProof], .suspect),
        Case([.ownProof, .proof(by: "a")], .suspect),
        Case([.ownProof, .unreachable, .unreachable], .suspect),
        Case([.ownProof, .proof(by: "c")], .dead, proven: true),
        Case([.proof(by: "c"), .ownProof], .dead, proven: true),
        Case([.proof(by: "c"), .unreachable], .dead, proven: true),
        Case([.unreachable, .proof(by: "c")], .suspect),
        Case([.unreachable, .proof(by: "c"), .unreachable], .dead, proven: true),
        Case([.unreachable, .unreachable], .alive),
        Case([.suspect("b"), .unreachable], .suspect),
        Case([.proof(by: "c")], .suspect),
        Case([.proof(by: "c"), .proof(by: "d"), .proof(by: "e")], .suspect),
        Case([.proof(by: "c"), .proof(by: "d"), .proof(by: "e"), .ownProof], .dead, proven: true),
        // Proofs from unknown nodes, the suspect itself, dead members and departed members do not count.
        Case([.ownProof, .proof(by: "x"), .proof(by: "b")], .suspect),
        Case([.dead("e"), .ownProof, .proof(by: "e")], .suspect),
        Case([.left("e"), .proof(by: "e"), .unreachable], .suspect),
        // A death without proof is unproven, but can be proven later.
        Case([.dead("b")], .dead),
        Case([.ownProof, .dead("b")], .dead),
        Case([.ownProof, .dead("b"), .proof(by: "c")], .dead, proven: true),
        Case([.proof(by: "c"), .dead("b"), .ownProof], .dead, proven: true),
        Case([.dead("b"), .ownProof, .proof(by: "c")], .dead, proven: true),
        Case([.dead("b"), .proof(by: "c"), .unreachable], .dead, proven: true),
        Case([.dead("b"), .proof(by: "c"), .proof(by: "d")], .dead),
        Case([.left("b"), .ownProof, .proof(by: "c")], .left),
        Case([.ownProof, .proof(by: "c"), .left("b")], .left, proven: true),
        // After a refutation, the local node repeats its own proof once. Proofs from other members are void until they
        // are repeated.
        Case([.proof(by: "c"), .refuted(1), .ownProof], .suspect),
        Case([.proof(by: "c"), .refuted(1), .unreachable], .alive),
        Case([.ownProof, .refuted(1)], .suspect),
        Case([.ownProof, .refuted(1), .refuted(2)], .alive),
        Case([.ownProof, .refuted(1), .refuted(2), .proof(by: "c")], .alive),
    ]

    @Test(arguments: fiveNodeCases)
    func exitProofInFiveNodeClusterFollowsTable(_ row: Case) {
        var rig = GossipRig(peers: ["b", "c", "d", "e"])
        for step in row.steps { _ = Self.apply(step, &rig) }
        #expect(rig.state("b") == row.state)
        #expect(rig.machine.member(named: name("b"))?.isExitProven == row.isProven)
        let pendingEvidence = rig.machine.evidence.filter { $0.subject == id("b") }
        #expect(pendingEvidence.isEmpty || !row.isProven)
    }

    /// Cases for three members. The local proof is enough if no other member can confirm it. A suspect can still
    /// confirm.
    static let threeNodeCases: [Case] = [
        Case([.ownProof], .suspect),
        Case([.dead("c"), .ownProof], .dead, proven: true),
        Case([.ownProof, .left("c")], .dead, proven: true),
        Case([.suspect("c"), .ownProof], .suspect),
        Case([.suspect("c"), .ownProof, .dead("c")], .dead, proven: true),
        Case([.ownProof, .dead("b"), .dead("c")], .dead, proven: true),
        Case([.ownProof, .ownProofOf("c")], .dead, proven: true),
        Case([.ownProofOf("c"), .ownProof], .dead, proven: true),
        Case([.dead("c"), .proof(by: "c"), .unreachable], .suspect),
    ]

    @Test(arguments: threeNodeCases)
    func exitProofInThreeNodeClusterFollowsTable(_ row: Case) {
        var rig = GossipRig(peers: ["b", "c"])
        for step in row.steps { _ = Self.apply(step, &rig) }
        #expect(rig.state("b") == row.state)
        #expect(rig.machine.member(named: name("b"))?.isExitProven == row.isProven)
    }

    @Test func exitProofIsGossipedImmediately() {
        var rig = GossipRig(peers: ["b", "c", "d", "e"])
        let effects = rig.handle(.exitProof(id("b")))
        #expect(effects.changes == [MemberChange(id: id("b"), previousState: .alive, state: .suspect)])
        let messagesWithProof = effects.sent.filter { $0.message.rumors.contains(suspect("b", by: "a", proof: true)) }
        #expect(Set(messagesWithProof.map(\.host)).subtracting(["b"]).count >= 2)
        // The suspect is notified too, so that it can refute.
        #expect(messagesWithProof.contains { $0.host == "b" })
    }

    @Test func urgentRumorIsResentExactlyOnce() {
        var rig = GossipRig(peers: ["b", "c", "d"])
        _ = rig.run(for: .milliseconds(200), acking: ["b", "c", "d"])
        // Start a new period, so that no regular gossip falls into the measured interval.
        rig.now = rig.machine.nextDeadline
        _ = rig.handle(.tick)
        _ = rig.handle(.exitProof(id("b")))
        let second = rig.run(for: .milliseconds(50), acking: ["c", "d"])
        #expect(second.bodies(to: "c").contains(.gossip) && second.bodies(to: "d").contains(.gossip))
        #expect(second.allRumors.contains(suspect("b", by: "a", proof: true)))
        let later = rig.run(for: .milliseconds(25), acking: ["c", "d"])
        #expect(!later.sent.contains { $0.message.body == .gossip })
    }

    @Test func provenDeathIsGossipedImmediately() {
        for ownFirst in [true, false] {
            var rig = GossipRig(peers: ["b", "c", "d"])
            let steps = ownFirst ? [Step.ownProof, .proof(by: "c")] : [.proof(by: "c"), .ownProof]
            _ = Self.apply(steps[0], &rig)
            let effects = Self.apply(steps[1], &rig)
            #expect(effects.changes == [MemberChange(id: id("b"), previousState: .suspect, state: .dead)])
            #expect(effects.rumors(to: "d").contains(dead("b", by: "a", proof: true)))
        }
    }

    @Test func provenDeathRumorIsAdopted() {
        var rig = GossipRig(peers: ["b", "c", "d", "e"])
        let effects = rig.receiveRumors([dead("b", by: "c", proof: true)], from: "d")
        #expect(effects.changes == [MemberChange(id: id("b"), previousState: .alive, state: .dead)])
        #expect(rig.machine.member(named: name("b"))?.isExitProven == true)
        #expect(effects.allRumors.contains(dead("b", by: "c", proof: true)))
        #expect(rig.receiveRumors([dead("b", by: "d", proof: true)], from: "d") == [])
    }

    @Test(arguments: [true, false]) func deathCanBeProvenLater(_ byRumor: Bool) {
        var rig = GossipRig(peers: ["b", "c", "d", "e"])
        _ = rig.receiveRumors([dead("b", by: "c")], from: "c")
        _ = rig.run(for: .seconds(3), acking: ["c", "d", "e"])
        if !byRumor { _ = rig.handle(.exitProof(id("b"))) }
        let rumor = byRumor ? dead("b", by: "c", proof: true) : suspect("b", by: "c", proof: true)
        let effects = rig.receiveRumors([rumor], from: "c")
        #expect(effects.changes == [MemberChange(id: id("b"), previousState: .dead, state: .dead)])
        #expect(rig.machine.member(named: name("b"))?.isExitProven == true)
        #expect(effects.allRumors.contains(dead("b", by: byRumor ? "c" : "a", proof: true)))
    }

    @Test func ownProofAboutDeadMemberIsGossiped() {
        var rig = GossipRig(peers: ["b", "c", "d", "e"])
        _ = rig.receiveRumors([dead("b", by: "c")], from: "c")
        let effects = rig.handle(.exitProof(id("b")))
        #expect(effects.allRumors.contains(suspect("b", by: "a", proof: true)))
        // The proof does not replace the death rumor, which is still queued.
        #expect(effects.allRumors.contains(dead("b", by: "c")))
        #expect(effects.changes.isEmpty)
    }

    @Test func pushPullRecordCarriesExitProof() throws {
        var rig = GossipRig(peers: ["b", "c", "d"])
        _ = rig.handle(.exitProof(id("b")))
        _ = rig.receiveRumors([suspect("b", by: "c", proof: true)], from: "c")
        let records = rig.machine.members
        var known = GossipRig(peers: ["b", "c", "d"])
        var fresh = GossipRig(peers: ["d"])
        _ = known.handle(.merge(records, from: id("d")))
        _ = fresh.handle(.merge(records, from: id("d")))
        for machine in [known.machine, fresh.machine] {
            let record = try #require(machine.member(named: name("b")))
            #expect(record.state == .dead && record.isExitProven)
        }
    }

    @Test func ownProofSufficesWhenNoOtherWitnessIsAlive() {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.handle(.exitProof(id("b")))
        #expect(rig.state("b") == .suspect)
        _ = rig.handle(.exitProof(id("c")))
        for text in ["b", "c"] {
            #expect(rig.state(text) == .dead)
            #expect(rig.machine.member(named: name(text))?.isExitProven == true)
        }
    }

    @Test func rumoredProofTriggersPingAndShortensSuspicion() {
        var rig = GossipRig(peers: ["b", "c"])
        let effects = rig.receiveRumors([suspect("b", by: "c", proof: true)], from: "c")
        #expect(effects.pings(to: "b").count == 1)
        #expect(rig.state("b") == .suspect)
        _ = rig.run(for: .milliseconds(799), acking: ["c"])
        #expect(rig.state("b") == .suspect)
        _ = rig.run(for: .milliseconds(1), acking: ["c"])
        #expect(rig.state("b") == .dead)
        #expect(rig.machine.member(named: name("b"))?.isExitProven == false)
    }

    @Test func rumoredProofResendsPingInFlight() throws {
        var rig = GossipRig(peers: ["b", "c"])
        let sequence = try #require(rig.handle(.connectionLost(id("b"))).pings(to: "b").first)
        let effects = rig.receiveRumors([suspect("b", by: "c", proof: true)], from: "c")
        #expect(effects.pings(to: "b") == [sequence])
        // The ICMP error may be lost, so the same proof triggers another ping until the local node has its own proof.
        #expect(rig.receiveRumors([suspect("b", by: "c", proof: true)], from: "c").pings(to: "b") == [sequence])
        _ = rig.handle(.portUnreachable(address("b")))
        #expect(rig.receiveRumors([suspect("b", by: "c", proof: true)], from: "c").pings(to: "b") == [])
    }

    @Test func deadMemberIsPingedToConfirmExit() {
        var rig = GossipRig(peers: ["b", "c", "d"])
        _ = rig.receiveRumors([dead("b", by: "c")], from: "c")
        #expect(rig.receiveRumors([suspect("b", by: "c", proof: true)], from: "c").pings(to: "b").count == 1)
        #expect(rig.machine.probes.own.isEmpty)
    }

    @Test func secondRefutationOverridesExitProof() {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.handle(.exitProof(id("b")))
        // The member may have sent the refutation before it exited, so the local node repeats its proof once.
        let insisting = rig.receiveRumors([alive("b", 1)], from: "b")
        #expect(insisting.rumors(to: "b").contains(suspect("b", 1, by: "a", proof: true)))
        #expect(rig.state("b") == .suspect)
        let effects = rig.receiveRumors([alive("b", 2)], from: "b")
        #expect(effects.changes == [MemberChange(id: id("b"), previousState: .suspect, state: .alive)])
        #expect(rig.machine.evidence.isEmpty)
        // A refuted proof no longer counts.
        _ = rig.receiveRumors([suspect("b", 1, by: "c", proof: true)], from: "c")
        #expect(rig.state("b") == .alive)
    }

    @Test func missedRefutationInvalidatesEarlierProofs() {
        var rig = GossipRig(peers: ["b", "c", "d", "e"])
        _ = rig.receiveRumors([suspect("b", 0, by: "c", proof: true)], from: "c")
        // A suspicion of incarnation 1 implies that the member has refuted incarnation 0.
        _ = rig.receiveRumors([suspect("b", 1, by: "d")], from: "d")
        _ = rig.handle(.portUnreachable(address("b")))
        #expect(rig.state("b") == .suspect)
        _ = rig.receiveRumors([suspect("b", 1, by: "d", proof: true)], from: "d")
        _ = rig.handle(.portUnreachable(address("b")))
        #expect(rig.state("b") == .dead)
    }

    @Test func proofAboutAnotherGenerationIsIgnored() {
        var rig = GossipRig(peers: ["b", "c"])
        #expect(rig.handle(.exitProof(id("b", 9))) == [])
        #expect(rig.handle(.exitProof(id("b", 11))) == [])
        #expect(rig.handle(.exitProof(id("x"))) == [])
        _ = rig.receiveRumors([left("b")], from: "b")
        #expect(rig.handle(.exitProof(id("b"))).changes == [])
        #expect(rig.state("b") == .left)
    }

    @Test func proofAboutOldGenerationDoesNotAffectNewOne() {
        var rig = GossipRig(peers: ["b", "c", "d"])
        _ = rig.handle(.exitProof(id("b")))
        _ = rig.receiveRumors([alive("b", generation: 11)], from: "b", generation: 11)
        #expect(rig.machine.evidence.isEmpty)
        _ = rig.receiveRumors([suspect("b", by: "c", proof: true)], from: "c")
        #expect(rig.state("b") == .alive)
        #expect(rig.machine.member(named: name("b"))?.isExitProven == false)
    }

    @Test func evidenceIsBounded() {
        let peers = (0..<200).map { "n\($0)" }
        var rig = GossipRig(peers: peers)
        for peer in peers { _ = rig.handle(.exitProof(id(peer))) }
        #expect(rig.machine.evidence.count == GossipLimits.evidence)
        #expect(rig.machine.evidence.last?.subject == id("n199"))
    }
}
