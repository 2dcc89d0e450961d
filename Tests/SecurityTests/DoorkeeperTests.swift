import ApusPrimitives
import Testing

@testable import ApusSecurity

/// Two nodes, and what each makes of the other's datagrams.
@Suite struct DoorkeeperTests {
    private let old = ClusterKey.random()
    private let new = ClusterKey.random()
    private let here = Address(host: "10.0.0.1", port: 9000)
    private let there = Address(host: "10.0.0.2", port: 9000)
    private let ping = Array("AG: as long as the shortest datagram of gossip".utf8)

    private func keeper(_ keys: [ClusterKey], isSealed: Bool = true) throws -> PeerAuthPolicy {
        let keeper = try #require(PeerAuthPolicy(keys.first.map { KeyRing($0, keys) }))
        keeper.requiresKey = isSealed
        return keeper
    }

    /// Each side calls the other `there`.
    @discardableResult
    private func send(_ from: PeerAuthPolicy, _ to: PeerAuthPolicy, at second: Int = 0) -> [PeerAuthPolicy
        .ReceiveResult]
    {
        let now = Instant.zero + .seconds(second)
        return from.outgoingCopies(of: ping, to: there, at: now).map { to.receive($0[...], from: there, at: now) }
    }

    @Test func whoHasNoKeySpeaksAsBefore() throws {
        let (one, other) = (try keeper([]), try keeper([]))
        #expect(one.outgoingCopies(of: ping, to: there, at: .zero) == [ping])
        #expect(send(one, other) + send(one, other) == [.gossip(ping[...]), .gossip(ping[...])])
        #expect(other.key(toDial: there, at: .zero) == nil)
    }

    @Test func anyCommonKeyWillDoAndEachDatagramIsHeardOnce() throws {
        for keys in [[old], [new], [old, new], [new, old]] {
            let (one, other) = (try keeper([new, old]), try keeper(keys))
            for second in 0..<3 {
                #expect(send(one, other, at: second).filter { $0 != .ignored } == [.gossip(ping[...])])
                #expect(send(other, one, at: second).filter { $0 != .ignored } == [.gossip(ping[...])])
            }
            #expect(one.key(toDial: there, at: .zero + .seconds(3)) == (keys == [old] ? old : new))
            #expect(other.mismatches(at: .zero + .seconds(3)).isEmpty)
        }
    }

    @Test func inAnOpenClusterThoseWithTheKeyUseIt() throws {
        let (one, other) = (try keeper([old], isSealed: false), try keeper([old], isSealed: false))
        #expect(send(one, other) == [.gossip(ping[...]), .ignored])
        #expect(send(other, one) == [.gossip(ping[...])])
        #expect(
            !one.outgoingCopies(of: ping, to: there, at: .zero).contains(ping)
                && one.key(toDial: there, at: .zero) == old)

        // It comes back without the key.
        let lacking = try keeper([])
        #expect(send(lacking, one, at: 1) == [.gossip(ping[...])])
        #expect(one.key(toDial: there, at: .zero + .seconds(1)) == nil)
        for second in 1..<4 { #expect(send(one, lacking, at: second) == [.ignored, .gossip(ping[...])]) }
    }

    @Test(arguments: [true, false]) func bothSidesLearnWhyTheyDoNotHearEachOther(hasKey: Bool) throws {
        let (member, stranger) = (try keeper([old]), try keeper(hasKey ? [new] : []))
        #expect(send(stranger, member) + send(stranger, member) == [.ignored, .ignored])
        for second in 1...2 {
            guard case .mismatch(let mismatch, let notice?) = send(stranger, member, at: second)[0] else {
                Issue.record("no notice")
                return
            }
            #expect(mismatch.keys == (hasKey ? [new.id] : []))
            let arrival = stranger.receive(notice[...], from: there, at: .zero + .seconds(second))
            #expect(arrival == (second == 1 ? .ignored : .mismatch(.init(address: there, keys: [old.id]), notice: nil)))
        }
        #expect(member.mismatches(at: .zero + .seconds(3)).count == 1)
        #expect(member.mismatches(at: .zero + .seconds(33)).isEmpty)
    }

    @Test func aNoticeIsNeverLongerThanWhatItAnswers() throws {
        let member = try keeper([old])
        let arrivals = [(0, 6), (1, 6), (2, 7)].map { second, count in
            member.receive(ping.prefix(count), from: there, at: .zero + .seconds(second))
        }
        let notices = arrivals.map { arrival -> Int? in
            if case .mismatch(_, let notice) = arrival { notice?.count } else { nil }
        }
        #expect(notices == [nil, nil, 7])
    }

    @Test func aRemovedKeyServesOnlyWhileAMemberHasNoOther() throws {
        let (one, other) = (try keeper([old]), try keeper([old]))
        send(other, one)
        one.replaceKeyRing(KeyRing(new), at: .zero)
        // A link that fails says nothing of his keys.
        one.handleDialFailure(there, at: .zero)
        one.discardUnneededKeys(for: [there], at: .zero)
        #expect(send(one, other).contains(.gossip(ping[...])) && one.key(accepting: old.id) == old)
        other.replaceKeyRing(KeyRing(new), at: .zero)
        send(other, one, at: 1)
        one.discardUnneededKeys(for: [there], at: .zero)
        #expect(one.removedKeys.isEmpty && one.key(accepting: old.id) == nil)
    }

    @Test func aRemovedKeyEndsInAnyCase() throws {
        let (one, other) = (try keeper([old]), try keeper([old]))
        send(other, one)
        one.replaceKeyRing(KeyRing(new), at: .zero)
        one.discardUnneededKeys(for: [there], at: .zero + PeerAuthPolicy.removedKeyGracePeriod - .milliseconds(1))
        #expect(one.key(accepting: old.id) == old)
        one.discardUnneededKeys(for: [there], at: .zero + PeerAuthPolicy.removedKeyGracePeriod)
        #expect(one.key(accepting: old.id) == nil)
    }

    @Test func aDialThatFailsIsFollowedByOneWithAnotherKey() throws {
        let one = try keeper([old, new])
        let tried = (0..<3).map { _ in
            defer { one.handleDialFailure(there, at: .zero) }
            return one.key(toDial: there, at: .zero)
        }
        #expect(tried == [old, new, old])
    }

    @Test func aFloodOfForgeriesKeepsOnlyUnknownAddressesOutAndForASecond() throws {
        let (member, other) = (try keeper([old]), try keeper([old]))
        send(other, member)
        let good = other.outgoingCopies(of: ping, to: there, at: .zero)[0][...]
        let forged = good.dropLast()
        func flood(_ count: Int) -> Bool {
            (0..<count).allSatisfy { _ in member.receive(forged, from: here, at: .zero) == .forged }
        }
        #expect(flood(PeerAuthPolicy.failuresPerSecond - 1))
        #expect(member.receive(good, from: Address(host: "10.0.0.3", port: 1), at: .zero) == .gossip(ping[...]))
        #expect(flood(1))
        #expect(member.receive(good, from: here, at: .zero) == .forged)
        #expect(member.receive(good, from: there, at: .zero) == .gossip(ping[...]))
        #expect(member.receive(good, from: here, at: .zero + .seconds(1)) == .gossip(ping[...]))
    }
}
