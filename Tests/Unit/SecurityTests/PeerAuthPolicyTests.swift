import ApusPrimitives
import Testing

@testable import ApusSecurity

/// Tests how two nodes with various keys handle each other's datagrams.
@Suite struct PeerAuthPolicyTests {
    private let old = ClusterKey.random()
    private let new = ClusterKey.random()
    private let here = Address(host: "10.0.0.1", port: 9000)
    private let there = Address(host: "10.0.0.2", port: 9000)
    private let ping = Array("AG: as long as the shortest datagram of gossip".utf8)

    private func makePolicy(_ keys: [ClusterKey], requiresKey: Bool = true) throws -> PeerAuthPolicy {
        let policy = try #require(PeerAuthPolicy(keys.first.map { KeyRing($0, keys) }))
        policy.requiresKey = requiresKey
        return policy
    }

    /// Sends a ping, and returns the receiver's result for each copy. Each side sees the other at the address `there`.
    @discardableResult
    private func send(_ from: PeerAuthPolicy, _ to: PeerAuthPolicy, at second: Int = 0) -> [PeerAuthPolicy
        .ReceiveResult]
    {
        let now = Instant.zero + .seconds(second)
        return from.outgoingCopies(of: ping, to: there, at: now).map { to.receive($0[...], from: there, at: now) }
    }

    @Test func nodesWithoutKeysUsePlaintext() throws {
        let (one, other) = (try makePolicy([]), try makePolicy([]))
        #expect(one.outgoingCopies(of: ping, to: there, at: .zero) == [ping])
        #expect(send(one, other) + send(one, other) == [.gossip(ping[...]), .gossip(ping[...])])
        #expect(other.key(toDial: there, at: .zero) == nil)
    }

    @Test func anyCommonKeyDeliversEachDatagramOnce() throws {
        for keys in [[old], [new], [old, new], [new, old]] {
            let (one, other) = (try makePolicy([new, old]), try makePolicy(keys))
            for second in 0..<3 {
                #expect(send(one, other, at: second).filter { $0 != .ignored } == [.gossip(ping[...])])
                #expect(send(other, one, at: second).filter { $0 != .ignored } == [.gossip(ping[...])])
            }
            #expect(one.key(toDial: there, at: .zero + .seconds(3)) == (keys == [old] ? old : new))
            #expect(other.persistentKeyMismatches(at: .zero + .seconds(3)).isEmpty)
        }
    }

    @Test func optionalKeyIsUsedWhenBothNodesHaveIt() throws {
        let (one, other) = (try makePolicy([old], requiresKey: false), try makePolicy([old], requiresKey: false))
        #expect(send(one, other) == [.gossip(ping[...]), .ignored])
        #expect(send(other, one) == [.gossip(ping[...])])
        #expect(
            !one.outgoingCopies(of: ping, to: there, at: .zero).contains(ping)
                && one.key(toDial: there, at: .zero) == old)

        // The peer restarts without the key.
        let keyless = try makePolicy([])
        #expect(send(keyless, one, at: 1) == [.gossip(ping[...])])
        #expect(one.key(toDial: there, at: .zero + .seconds(1)) == nil)
        for second in 1..<4 { #expect(send(one, keyless, at: second) == [.ignored, .gossip(ping[...])]) }
    }

    @Test(arguments: [true, false]) func keyMismatchIsReportedOnBothSides(hasKey: Bool) throws {
        let (member, outsider) = (try makePolicy([old]), try makePolicy(hasKey ? [new] : []))
        #expect(send(outsider, member) + send(outsider, member) == [.ignored, .ignored])
        for second in 1...2 {
            guard case .mismatch(let mismatch, let notice?) = send(outsider, member, at: second)[0] else {
                Issue.record("expected a notice")
                return
            }
            #expect(mismatch.keys == (hasKey ? [new.id] : []))
            let arrival = outsider.receive(notice[...], from: there, at: .zero + .seconds(second))
            #expect(arrival == (second == 1 ? .ignored : .mismatch(.init(address: there, keys: [old.id]), notice: nil)))
        }
        #expect(member.persistentKeyMismatches(at: .zero + .seconds(3)).count == 1)
        #expect(member.persistentKeyMismatches(at: .zero + .seconds(33)).isEmpty)
    }

    @Test func mismatchNoticeIsNeverLongerThanTriggeringDatagram() throws {
        let member = try makePolicy([old])
        let arrivals = [(0, 6), (1, 6), (2, 7)].map { second, count in
            member.receive(ping.prefix(count), from: there, at: .zero + .seconds(second))
        }
        let notices = arrivals.map { arrival -> Int? in
            if case .mismatch(_, let notice) = arrival { notice?.count } else { nil }
        }
        #expect(notices == [nil, nil, 7])
    }

    @Test func removedKeyIsAcceptedOnlyWhileAMemberNeedsIt() throws {
        let (one, other) = (try makePolicy([old]), try makePolicy([old]))
        send(other, one)
        one.replaceKeyRing(KeyRing(new), at: .zero)
        // A failed dial is no evidence of which keys the peer has.
        one.switchKeyAfterDialFailure(to: there, at: .zero)
        one.discardUnneededKeys(for: [there], at: .zero)
        #expect(send(one, other).contains(.gossip(ping[...])) && one.acceptedKey(withID: old.id) == old)
        other.replaceKeyRing(KeyRing(new), at: .zero)
        send(other, one, at: 1)
        one.discardUnneededKeys(for: [there], at: .zero)
        #expect(one.removedKeys.isEmpty && one.acceptedKey(withID: old.id) == nil)
    }

    @Test func removedKeyExpiresAfterGracePeriod() throws {
        let (one, other) = (try makePolicy([old]), try makePolicy([old]))
        send(other, one)
        one.replaceKeyRing(KeyRing(new), at: .zero)
        one.discardUnneededKeys(for: [there], at: .zero + PeerAuthPolicy.removedKeyGracePeriod - .milliseconds(1))
        #expect(one.acceptedKey(withID: old.id) == old)
        one.discardUnneededKeys(for: [there], at: .zero + PeerAuthPolicy.removedKeyGracePeriod)
        #expect(one.acceptedKey(withID: old.id) == nil)
    }

    @Test func failedDialTriesNextKey() throws {
        let one = try makePolicy([old, new])
        let tried = (0..<3).map { _ in
            defer { one.switchKeyAfterDialFailure(to: there, at: .zero) }
            return one.key(toDial: there, at: .zero)
        }
        #expect(tried == [old, new, old])
    }

    @Test func forgeryFloodBlocksOnlyUnknownAddressesForOneSecond() throws {
        let (member, other) = (try makePolicy([old]), try makePolicy([old]))
        send(other, member)
        let good = other.outgoingCopies(of: ping, to: there, at: .zero)[0][...]
        let forged = good.dropLast()
        func sendForgeries(_ count: Int) -> Bool {
            (0..<count).allSatisfy { _ in member.receive(forged, from: here, at: .zero) == .forged }
        }
        #expect(sendForgeries(PeerAuthPolicy.failuresPerSecond - 1))
        #expect(member.receive(good, from: Address(host: "10.0.0.3", port: 1), at: .zero) == .gossip(ping[...]))
        #expect(sendForgeries(1))
        #expect(member.receive(good, from: here, at: .zero) == .forged)
        #expect(member.receive(good, from: there, at: .zero) == .gossip(ping[...]))
        #expect(member.receive(good, from: here, at: .zero + .seconds(1)) == .gossip(ping[...]))
    }
}
