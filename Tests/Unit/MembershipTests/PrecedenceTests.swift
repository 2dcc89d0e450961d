import ApusPrimitives
import Testing

@testable import ApusMembership

/// Tests every combination of member state and rumor. Member `b` starts at generation 10 and incarnation 5.
@Suite struct PrecedenceTests {
    struct Case: CustomTestStringConvertible, Sendable {
        let state: MemberState
        let rumor: Rumor
        let result: MemberState
        let incarnation: UInt32

        var testDescription: String { "\(state) + \(rumor.state)(\(rumor.incarnation)) = \(result)" }
    }

    static func rumors(_ incarnation: UInt32) -> [Rumor] {
        [alive("b", incarnation), suspect("b", incarnation), dead("b", incarnation), left("b", incarnation)]
    }

    /// The expected state and incarnation after each kind of rumor at a lower, the same and a higher incarnation.
    static let table: [Case] = {
        func row(_ state: MemberState, _ results: [[(MemberState, UInt32)]]) -> [Case] {
            zip([4, 5, 6], results).flatMap { incarnation, row in
                zip(rumors(incarnation), row).map {
                    Case(state: state, rumor: $0, result: $1.0, incarnation: $1.1)
                }
            }
        }
        // Columns: alive, suspect, dead, left. Rows: incarnation 4, 5, 6.
        return row(
            .alive,
            [
                [(.alive, 5), (.alive, 5), (.dead, 5), (.left, 5)],
                [(.alive, 5), (.suspect, 5), (.dead, 5), (.left, 5)],
                [(.alive, 6), (.suspect, 6), (.dead, 6), (.left, 6)],
            ])
            + row(
                .suspect,
                [
                    [(.suspect, 5), (.suspect, 5), (.dead, 5), (.left, 5)],
                    [(.suspect, 5), (.suspect, 5), (.dead, 5), (.left, 5)],
                    [(.alive, 6), (.suspect, 6), (.dead, 6), (.left, 6)],
                ])
            + row(
                .dead,
                [
                    [(.dead, 5), (.dead, 5), (.dead, 5), (.left, 5)],
                    [(.dead, 5), (.dead, 5), (.dead, 5), (.left, 5)],
                    [(.dead, 5), (.dead, 5), (.dead, 5), (.left, 6)],
                ])
            + row(
                .left,
                [
                    [(.left, 5), (.left, 5), (.left, 5), (.left, 5)],
                    [(.left, 5), (.left, 5), (.left, 5), (.left, 5)],
                    [(.left, 5), (.left, 5), (.left, 5), (.left, 5)],
                ])
    }()

    static func makeRig(_ state: MemberState) -> GossipRig {
        var rig = GossipRig(peers: ["c", "d", "e"])
        _ = rig.receiveRumors([alive("b", 5)], from: "b")
        switch state {
        case .alive: break
        case .suspect: _ = rig.receiveRumors([suspect("b", 5, by: "c")], from: "c")
        case .dead: _ = rig.receiveRumors([dead("b", 5, by: "c")], from: "c")
        case .left: _ = rig.receiveRumors([left("b", 5)], from: "c")
        }
        return rig
    }

    @Test(arguments: table)
    func rumorOfSameGenerationFollowsPrecedenceTable(_ row: Case) throws {
        var rig = Self.makeRig(row.state)
        #expect(rig.state("b") == row.state)
        let effects = rig.receiveRumors([row.rumor], from: "c")
        let record = try #require(rig.machine.member(named: name("b")))
        #expect(record.state == row.result)
        #expect(record.incarnation == Incarnation(row.incarnation))
        let expected =
            row.state == row.result ? [] : [MemberChange(id: id("b"), previousState: row.state, state: row.result)]
        #expect(effects.changes == expected)
    }

    @Test(arguments: MemberState.allCases, 0..<4)
    func rumorOfOlderGenerationIsIgnored(_ state: MemberState, _ kind: Int) {
        var rig = Self.makeRig(state)
        let before = rig.machine.member(named: name("b"))
        let rumors = [
            alive("b", 99, generation: 9), suspect("b", 99, generation: 9), dead("b", 99, generation: 9),
            left("b", 99, generation: 9),
        ]
        let effects = rig.receiveRumors([rumors[kind]], from: "c")
        #expect(rig.machine.member(named: name("b")) == before)
        #expect(effects.changes.isEmpty)
        #expect(!rig.machine.queue.contains(rumors[kind]))
    }

    @Test func senderOfOlderGenerationRumorIsCorrected() {
        var rig = Self.makeRig(.alive)
        let effects = rig.receiveRumors([alive("b", 0, generation: 9)], from: "c")
        #expect(effects.rumors(to: "c").first == alive("b", 5))
    }

    @Test(arguments: MemberState.allCases)
    func newerGenerationReplacesOlderImmediately(_ state: MemberState) throws {
        var rig = Self.makeRig(state)
        let effects = rig.receiveRumors([alive("b", 0, generation: 11)], from: "c")
        let record = try #require(rig.machine.member(named: name("b")))
        #expect(record.id == id("b", 11))
        #expect(record.state == .alive)
        #expect(record.incarnation == Incarnation(0))
        let end = state.isLiving ? [MemberChange(id: id("b"), previousState: state, state: .dead)] : []
        #expect(effects.changes == end + [MemberChange(id: id("b", 11), previousState: nil, state: .alive)])
        #expect(rig.machine.suspicions.isEmpty)
        #expect(rig.machine.livingOthers.count == 4)
    }

    @Test(arguments: [MemberState.alive, .suspect], 0..<3)
    func anyRumorOfNewerGenerationMarksOlderDead(_ state: MemberState, _ kind: Int) {
        var rig = Self.makeRig(state)
        let rumors = [suspect("b", generation: 11), dead("b", generation: 11), left("b", generation: 11)]
        let effects = rig.receiveRumors([rumors[kind]], from: "c")
        #expect(effects.changes == [MemberChange(id: id("b"), previousState: state, state: .dead)])
        #expect(rig.machine.member(named: name("b"))?.id == id("b"))
    }

    @Test func unknownMemberIsAddedOnlyByAliveRumor() {
        var rig = GossipRig(peers: ["c"])
        for rumor in [suspect("b"), dead("b"), left("b")] {
            #expect(rig.receiveRumors([rumor], from: "c").changes == [])
            #expect(rig.state("b") == nil)
        }
        #expect(
            rig.receiveRumors([alive("b")], from: "c").changes == [
                MemberChange(id: id("b"), previousState: nil, state: .alive)
            ])
    }

    @Test func repeatedRumorIsNeitherAppliedNorGossiped() {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.run(for: .seconds(5), acking: ["b", "c"])
        #expect(rig.machine.queue.isEmpty)
        let effects = rig.receiveRumors([alive("b")], from: "c")
        #expect(effects.changes.isEmpty)
        #expect(rig.machine.queue.isEmpty)
    }

    @Test func changedProfileRequiresHigherIncarnation() {
        var rig = GossipRig(peers: ["b"])
        #expect(rig.receiveRumors([alive("b", 0, slots: 9)], from: "b").changes == [])
        #expect(rig.machine.member(named: name("b"))?.profile.slots == 4)
        let effects = rig.receiveRumors([alive("b", 1, slots: 9)], from: "b")
        #expect(effects.changes == [MemberChange(id: id("b"), previousState: .alive, state: .alive)])
        #expect(rig.machine.member(named: name("b"))?.profile.slots == 9)
    }

    @Test func higherIncarnationAloneIsGossipedWithoutChangeEvent() {
        var rig = GossipRig(peers: ["b"])
        #expect(rig.receiveRumors([alive("b", 3)], from: "b").changes == [])
        #expect(rig.machine.queue.contains(alive("b", 3)))
    }

    @Test func senderOfAliveRumorAboutDeadMemberIsCorrected() {
        var rig = Self.makeRig(.dead)
        #expect(rig.receiveRumors([alive("b", 9)], from: "c").rumors(to: "c").first == dead("b", 5, by: "a"))
    }

    @Test func refutationEndsSuspicionAndNextOneStartsFresh() {
        var rig = GossipRig(peers: ["b", "c", "d"])
        _ = rig.receiveRumors([suspect("b", by: "c")], from: "c")
        _ = rig.run(for: .seconds(2), acking: ["b", "c", "d"])
        _ = rig.receiveRumors([alive("b", 1)], from: "b")
        #expect(rig.machine.suspicions.isEmpty)
        _ = rig.run(for: .seconds(10), acking: ["b", "c", "d"])
        #expect(rig.state("b") == .alive)
        _ = rig.receiveRumors([suspect("b", 1, by: "d")], from: "d")
        #expect(rig.machine.suspicions.map(\.accusers) == [[name("d")]])
    }

    @Test func sinceChangesOnlyWithMemberState() {
        var rig = GossipRig(peers: ["b", "c", "d"])
        let joined = rig.now
        rig.now += .milliseconds(30)
        _ = rig.receiveRumors([alive("b", 1)], from: "b")
        #expect(rig.machine.member(named: name("b"))?.since == joined)
        rig.now += .milliseconds(30)
        _ = rig.receiveRumors([suspect("b", 1, by: "c")], from: "c")
        #expect(rig.machine.member(named: name("b"))?.since == rig.now)
    }
}
