import ApusPrimitives
import Testing

@testable import ApusMembership

@Suite struct JoiningTests {
    func joinTargets(_ effects: [GossipProtocol.Effect]) -> [String] {
        effects.sent.filter { $0.message.body == .join }.map(\.host)
    }

    @Test func joinIsSentToEverySeedExceptSelf() {
        var rig = GossipRig()
        let effects = rig.handle(.join(seeds: [address("b"), address("a"), address("c"), address("b")]))
        #expect(joinTargets(effects) == ["b", "c"])
        #expect(effects.rumors(to: "b").first == alive("a"))
    }

    /// A node that is searching for a cluster must not mistake an existing member for another searching node.
    @Test func firstJoinCarriesRestoredViewNumber() {
        var rig = GossipRig()
        rig.machine = GossipProtocol(myself: id("a"), profile: profile("a"), viewNumber: 12, seed: 7)
        let effects = rig.handle(.join(seeds: [address("b")]))
        #expect(effects.sent.map(\.message.viewNumber) == [12])
    }

    @Test func isolatedNodeRetriesJoinWithBackoffUpToTenSeconds() {
        var rig = GossipRig()
        _ = rig.handle(.join(seeds: [address("b")]))
        var times: [Int64] = []
        let start = rig.now
        let end = start + .seconds(60)
        while rig.machine.nextDeadline <= end {
            rig.now = rig.machine.nextDeadline
            if !joinTargets(rig.handle(.tick)).isEmpty { times.append((rig.now - start).milliseconds) }
        }
        #expect(times == [200, 600, 1400, 3000, 6200, 12_600, 22_600, 32_600, 42_600, 52_600])
    }

    @Test func welcomeAddsMembersAndTriggersPushPull() {
        var rig = GossipRig()
        _ = rig.handle(.join(seeds: [address("b")]))
        let effects = rig.receive(.welcome, [alive("b"), alive("c")], from: "b")
        #expect(effects.contains(.pushPull(id("b"))))
        #expect(rig.machine.livingOthers.map(\.id) == [id("b"), id("c")])
        #expect(joinTargets(rig.run(for: .seconds(9), acking: ["b", "c"])).isEmpty)
        #expect(!rig.receive(.welcome, [alive("b")], from: "b").contains(.pushPull(id("b"))))
    }

    @Test func welcomeListsAsManyMembersAsFit() throws {
        var rig = GossipRig(peers: (0..<40).map { "n\($0)" })
        let effects = rig.receive(.join, [alive("z")], from: "z")
        let message = try #require(effects.sent.first { $0.message.body == .welcome }?.message)
        #expect(message.rumors.first == alive("a"))
        #expect(message.rumors.count > 10)
        #expect(message.encodedBytes <= GossipMessage.maximumBytes)
        #expect(GossipMessage.maximumBytes - message.encodedBytes < alive("n10").encodedBytes)
        #expect(rig.state("z") == .alive)
    }

    @Test func unknownSenderIsSentAJoin() {
        var rig = GossipRig(peers: ["b"])
        let effects = rig.receive(.ping(sequence: 1, target: id("a")), from: "x")
        #expect(effects.bodies(to: "x") == [.ack(sequence: 1, of: id("a")), .join])
        // The same applies to an unknown generation of a known name.
        #expect(rig.receive(.gossip, from: "b", generation: 11).bodies(to: "b") == [.join])
    }

    @Test func unsolicitedRepliesAreBoundedPerPeriod() {
        var rig = GossipRig(peers: ["b"])
        var replies = 0
        for number in 0..<500 { replies += rig.receive(.gossip, from: "x\(number)").sent.count }
        for number in 0..<500 { replies += rig.receive(.join, from: "y\(number)").sent.count }
        #expect(replies == GossipLimits.unsolicitedReplies)
    }

    @Test func membersOverLimitAreRejectedAndCounted() {
        var rig = GossipRig(peers: (0..<300).map { "n\($0)" })
        #expect(rig.machine.livingOthers.count == Limits.members - 1)
        #expect(rig.machine.rejectedMembers == 45)
        // A newer generation replaces the older one even in a full table.
        _ = rig.receiveRumors([alive("n7", generation: 11)], from: "n7", generation: 11)
        #expect(rig.machine.member(named: name("n7"))?.id == id("n7", 11))
        _ = rig.receiveRumors([dead("n7", generation: 11)], from: "n8")
        _ = rig.receiveRumors([alive("late")], from: "late")
        #expect(rig.state("late") == .alive)
    }

    @Test func seedsAreBounded() {
        var rig = GossipRig()
        for number in 0..<100 { _ = rig.handle(.join(seeds: [address("n\(number)")])) }
        #expect(rig.machine.joins.seeds.count == GossipLimits.seeds)
        #expect(rig.machine.joins.seeds.last == address("n99"))
    }

    @Test func connectedNodePeriodicallyContactsSeedsAndDeadMembers() {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.handle(.join(seeds: [address("b"), address("s")]))
        _ = rig.receiveRumors([dead("c")], from: "b")
        let reached = joinTargets(rig.run(for: .seconds(31), acking: ["b"]))
        #expect(Set(reached) == ["s", "c"])
        #expect(reached.count == 6)
    }

    @Test func repeatedJoinsDoNotDelayContactingDeadMembers() {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.receiveRumors([dead("c")], from: "b")
        var reached = 0
        for _ in 0..<10 {
            _ = rig.handle(.join(seeds: [address("b")]))
            reached += joinTargets(rig.run(for: .seconds(5), acking: ["b"])).filter { $0 == "c" }.count
        }
        #expect(reached == 5)
    }

    @Test func welcomeFromKnownMemberTriggersNoPushPull() {
        var rig = GossipRig(peers: ["b", "c"])
        // The member's seed address differs from the address in its profile.
        #expect(joinTargets(rig.handle(.join(seeds: [address("alias")]))) == ["alias"])
        #expect(!rig.receive(.welcome, [alive("b")], from: "b").contains(.pushPull(id("b"))))
        #expect(rig.receive(.welcome, [alive("d")], from: "d").contains(.pushPull(id("d"))))
    }

    // MARK: Push-pull

    @Test func pushPullWithLiveMemberRunsEveryThirtySeconds() {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.receiveRumors([dead("c")], from: "b")
        let effects = rig.run(for: .seconds(90), acking: ["b"])
        let exchanges = effects.filter { if case .pushPull = $0 { true } else { false } }
        #expect(exchanges.count == 3)
        #expect(exchanges.allSatisfy { $0 == .pushPull(id("b")) })
    }

    func makeRecord(_ text: String, _ state: MemberState = .alive, generation: UInt64 = 10, incarnation: UInt32 = 0)
        -> MemberRecord
    {
        MemberRecord(
            id: id(text, generation), profile: profile(text), state: state, incarnation: Incarnation(incarnation),
            since: Instant(nanoseconds: 500_000_000))
    }

    @Test func mergeFollowsPrecedenceRules() {
        var rig = GossipRig(peers: ["b", "c", "d", "e"])
        let effects = rig.handle(
            .merge(
                [
                    makeRecord("a", .suspect), makeRecord("b"), makeRecord("c", .suspect), makeRecord("d", .dead),
                    makeRecord("e", .left), makeRecord("f"), makeRecord("g", .dead), makeRecord("h", .left),
                ], from: id("b")))
        let states = ["b", "c", "d", "e", "f", "g", "h"].map { rig.state($0) }
        #expect(states == [.alive, .suspect, .dead, .left, .alive, .dead, .left])
        #expect(rig.machine.incarnation == Incarnation(1))
        // Members that are already dead or departed when first seen are listed, but produce no change event.
        #expect(!effects.changes.contains { $0.id == id("g") || $0.id == id("h") })
        #expect(rig.machine.member(named: name("g"))?.since == Instant(nanoseconds: 500_000_000))
    }

    @Test func mergeAdoptsOnlyMoreRecentLoad() {
        var rig = GossipRig(peers: ["b", "c"])
        let load = LoadDigest(ready: 3)
        var remoteRecord = makeRecord("c")
        remoteRecord.load = load
        remoteRecord.viewNumber = 2
        remoteRecord.reportedAt = rig.now + .seconds(5)
        #expect(
            rig.handle(.merge([remoteRecord], from: id("b"))).contains(.loadChanged(id("c"), load, viewNumber: 2))
                == false)
        rig.now += .milliseconds(50)
        #expect(rig.handle(.merge([remoteRecord], from: id("b"))).contains(.loadChanged(id("c"), load, viewNumber: 2)))
        #expect(rig.machine.member(named: name("c"))?.reportedAt == rig.now)
    }

    @Test func mergeFromDeadMemberIsIgnored() {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.receiveRumors([dead("b", by: "c")], from: "c")
        #expect(rig.handle(.merge([makeRecord("c", .dead), makeRecord("x")], from: id("b"))) == [])
        #expect(rig.state("c") == .alive)
        #expect(rig.state("x") == nil)
        // If the dead member has a later view, the local node is the one that must rejoin.
        var leader = makeRecord("b")
        leader.viewNumber = 5
        let effects = rig.handle(.merge([makeRecord("a", .dead), leader], from: id("b")))
        #expect(effects == [.declaredDead(by: id("b"))])
    }

    @Test func tombstonesKeepTheirAgeAndExpireAfterOneDay() {
        var rig = GossipRig(peers: ["b", "c"])
        rig.now += .seconds(90_000)
        var old = makeRecord("x", .dead)
        old.since = rig.now - .seconds(86_401)
        var recent = makeRecord("y", .dead)
        recent.since = rig.now - .seconds(86_000)
        var future = makeRecord("z", .left)
        future.since = rig.now + .seconds(86_000)
        _ = rig.handle(.merge([old, recent, future], from: id("b")))
        #expect(rig.state("x") == nil)
        #expect(rig.state("y") == .dead)
        #expect(rig.machine.member(named: name("z"))?.since == rig.now)
        for _ in 0..<20 {
            rig.now += .seconds(30)
            _ = rig.handle(.tick)
        }
        #expect(rig.state("y") == nil)
        #expect(rig.state("z") == .left)
        // A tombstone does not prevent reuse of the name.
        _ = rig.receiveRumors([alive("z", generation: 11)], from: "z", generation: 11)
        #expect(rig.state("z") == .alive)
    }

    // MARK: Leaving

    @Test func leaveIsRetransmittedAndThenNodeGoesSilent() {
        var rig = GossipRig(peers: ["b", "c", "d"])
        let first = rig.handle(.leave)
        for host in ["b", "c", "d"] { #expect(first.rumors(to: host).contains(left("a"))) }
        #expect(!first.contains(.left))
        let later = rig.run(for: .milliseconds(500))
        #expect(later.last == .left)
        #expect((first + later).allRumors.filter { $0 == left("a") }.count >= 4)
        #expect(rig.machine.nextDeadline == .distantFuture)
        #expect(rig.receive(.ping(sequence: 1, target: id("a")), from: "b") == [])
        #expect(rig.handle(.tick) == [])
        #expect(rig.handle(.viewChanged(number: 3)) == [])
        #expect(rig.machine.member(named: name("a"))?.state == .left)
    }

    @Test func loneNodeLeavesImmediately() {
        var rig = GossipRig()
        #expect(rig.handle(.leave) == [.left])
        #expect(rig.handle(.leave) == [])
    }

    @Test func leavingNodeAcksWithLeaveRumorAndRefutesNothing() {
        var rig = GossipRig(peers: ["b", "c", "d"])
        _ = rig.handle(.leave)
        let effects = rig.receive(
            .ping(sequence: 1, target: id("a")), [suspect("a"), left("a"), dead("a")], from: "b")
        #expect(effects.bodies(to: "b") == [.ack(sequence: 1, of: id("a"))])
        #expect(effects.rumors(to: "b").first == left("a"))
        #expect(rig.machine.incarnation == Incarnation(0))
    }

    @Test func departedMembersAreNotContacted() {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.receiveRumors([left("b")], from: "b")
        let effects = rig.run(for: .seconds(25), acking: ["c"])
        #expect(!effects.sent.contains { $0.host == "b" })
    }

    // MARK: Rejoining

    @Test func restartResetsStateKeepsLiveMembersAndContactsDeadOnes() {
        var rig = GossipRig(peers: ["b", "c", "d"])
        _ = rig.receiveRumors([suspect("a", 3), dead("c")], from: "b")
        let effects = rig.handle(.restart(id("a", 11)))
        #expect(rig.machine.myself == id("a", 11))
        #expect(rig.machine.incarnation == Incarnation(0))
        #expect(rig.machine.localHealthScore == 0)
        #expect(rig.state("c") == nil)
        #expect(joinTargets(effects) == ["c"])
        for host in ["b", "d"] { #expect(effects.rumors(to: host).contains(alive("a", generation: 11))) }
        // A death rumor about the old generation does not affect the new one.
        #expect(!rig.receiveRumors([dead("a")], from: "b").contains(.declaredDead(by: id("b"))))
        #expect(rig.receiveRumors([dead("a", generation: 11)], from: "b").contains(.declaredDead(by: id("b"))))
    }

    @Test func restartAfterLeaveResetsSuspicionTimers() {
        var rig = GossipRig(peers: ["b", "c"])
        _ = rig.receiveRumors([suspect("c", by: "b")], from: "b")
        _ = rig.handle(.leave)
        _ = rig.run(for: .seconds(60))
        let effects = rig.handle(.restart(id("a", 11)))
        #expect(effects.rumors(to: "b").contains(alive("a", generation: 11)))
        #expect(!rig.run(for: .milliseconds(700), acking: ["b"]).pings(to: "b").isEmpty)
        #expect(rig.state("c") == .suspect)
        _ = rig.run(for: .seconds(5), acking: ["b"])
        #expect(rig.state("c") == .dead)
    }
}
