public import ApusPrimitives

/// Decides how a node encrypts its traffic to each peer, and whose datagrams it accepts. Does no I/O, and is not
/// thread-safe.
///
/// A node sends each datagram once for each of its keys, and the receiver uses the first copy that it can decrypt. Any
/// shared key therefore works, and every node learns which keys its peers have. Connections use one of the shared keys.
///
/// In an unauthenticated cluster, a node also sends a plain copy to peers without a known shared key. Apus 1.1 logs the
/// encrypted copies as unreadable. A cluster can thus get its key node by node, and all traffic is already encrypted
/// when plain traffic is disabled. The view's required field `isSealed` is set only after every member has confirmed
/// that it has the key.
///
/// A sender that is rejected repeatedly gets a *notice* with the IDs of this node's keys: `"AS" · 0 · ids`. Anyone can
/// forge a notice, so it affects no decision. It only lets both sides report why they cannot communicate.
///
/// A node with a cluster key accepts only peers that have the key, unless its view marks the cluster as
/// unauthenticated. The membership checks of `Strangers` and `Switchboard` are not authentication, because anyone can
/// use a member's name.
public final class Doorkeeper {
    public enum Arrival: Equatable, Sendable {
        case gossip(ArraySlice<UInt8>)
        /// Another copy of what has come, or the first refusal of somebody who may yet send one that opens.
        case nothing
        /// It names a key of this node, and was not made with it.
        case forged
        /// - Parameter notice: to be sent back.
        case mismatch(Mismatch, notice: [UInt8]?)
    }

    /// Somebody with whom this node has no key in common.
    public struct Mismatch: Equatable, Sendable {
        public var address: Address
        /// Empty: he has none.
        public var keys: [KeyID]
    }

    /// The last datagram of somebody, and in which forms it came.
    private struct Heard {
        var datagram: ArraySlice<UInt8>
        /// Nil: plain.
        var forms: Set<KeyID?>  // Bound: the keys of this node.
        var at: Instant
        /// To be dialled with, since another key has failed after that datagram.
        var guess: KeyID?
    }

    private struct Refused {
        var keys: [KeyID]
        var toldAt: Instant
        var isTold = false
    }

    /// Datagrams that may fail to open in a second. Beyond that only known addresses are tried: refusing costs more than parsing.
    static let failuresPerSecond = 2000
    /// How long a key that was taken out of the file serves members who have no other. An orchestrator takes about a minute to bring a
    /// file to all machines.
    public static let lingering = Duration.seconds(120)
    private static let noticeBeginning: [UInt8] = [UInt8(ascii: "A"), UInt8(ascii: "S"), 0]
    private static let noticeInterval = Duration.milliseconds(500)

    /// Nil: this node has no key, and always speaks plainly.
    public private(set) var ring: KeyRing?
    /// Keys that the file has no more, and until when they serve.
    public private(set) var removed: [(key: ClusterKey, until: Instant)] = []
    /// Whether the node takes nothing but what is sealed.
    public var isSealed = false

    private let seal: DatagramSeal?
    private var heard = Table<Address, Heard>(
        "keys_of_others", limit: 4 * Limits.members, age: .seconds(3600), whenFull: .dropOldest)
    private var refused = Table<Address, Refused>("key_mismatches", limit: 16, age: .seconds(30), whenFull: .dropOldest)
    private var failures = (count: 0, since: Instant.zero)

    /// Nil: there is a key, and this OpenSSL cannot seal.
    public init?(_ ring: KeyRing?) {
        self.ring = ring
        seal = ring == nil ? nil : DatagramSeal()
        if ring != nil, seal == nil { return nil }
    }

    public var acceptsPlain: Bool { ring == nil || !isSealed }
    private var keys: [ClusterKey] { (ring?.keys ?? []) + removed.map(\.key) }

    public func figures(at now: Instant) -> [TableFigure] { [heard.figure(at: now), refused.figure(at: now)] }

    // MARK: Keys

    /// The file has changed. What it has no more serves until `release` lets it go.
    public func replace(_ new: KeyRing, at now: Instant) {
        guard let old = ring else { return }
        ring = new
        removed += old.keys.map { ($0, now + Self.lingering) }
        removed = removed.filter { new[$0.key.id] == nil }.suffix(KeyRing.capacity)
    }

    /// Whether the node at this address is not known to have any key of the file.
    public func lacksKeys(_ address: Address, at now: Instant) -> Bool {
        heard.value(of: address, at: now)?.forms.isDisjoint(with: (ring?.ids ?? []).map { Optional($0) }) ?? true
    }

    /// Lets go of removed keys that none of the members needs, or whose time is up.
    public func release(for members: [Address], at now: Instant) {
        let needed = members.filter { lacksKeys($0, at: now) }.compactMap { heard.value(of: $0, at: now)?.forms }
        removed.removeAll { key, until in now >= until || !needed.contains { $0.contains(key.id) } }
    }

    // MARK: Links

    public func key(accepting id: KeyID) -> ClusterKey? { keys.first { $0.id == id } }

    /// Nil: plainly.
    public func key(toDial address: Address, at now: Instant) -> ClusterKey? {
        let guess = heard.value(of: address, at: now)?.guess.flatMap { key(accepting: $0) }
        return guess ?? commonKey(with: address, at: now) ?? (acceptsPlain ? nil : ring?.first)
    }

    /// The other side may have given that key up since it was last heard: the next dial tries another way.
    public func dialFailed(_ address: Address, at now: Instant) {
        guard !acceptsPlain, let tried = key(toDial: address, at: now), let place = keys.firstIndex(of: tried) else {
            heard.remove(address)
            return
        }
        var known = heard.value(of: address, at: now) ?? Heard(datagram: [], forms: [], at: now)
        known.guess = keys[(place + 1) % keys.count].id
        heard.set(address, to: known, at: now)
    }

    /// What came from `source` is of a member that is reached at other addresses, too.
    public func note(_ addresses: [Address], beside source: Address, at now: Instant) {
        guard let known = heard.value(of: source, at: now) else { return }
        for address in addresses where address != source { heard.set(address, to: known, at: now) }
    }

    private func commonKey(with address: Address, at now: Instant) -> ClusterKey? {
        heard.value(of: address, at: now).flatMap { known in keys.first { known.forms.contains($0.id) } }
    }

    // MARK: Datagrams

    /// What is to leave for one datagram of gossip.
    public func copies(of datagram: [UInt8], to address: Address, at now: Instant) -> [[UInt8]] {
        guard let seal else { return [datagram] }
        let sealed = keys.compactMap { seal.seal(datagram, with: $0) }
        return acceptsPlain && commonKey(with: address, at: now) == nil ? sealed + [datagram] : sealed
    }

    public func receive(_ bytes: ArraySlice<UInt8>, from address: Address, at now: Instant) -> Arrival {
        if bytes.starts(with: Self.noticeBeginning) {
            let ids = Array(bytes.dropFirst(Self.noticeBeginning.count).prefix(4 * KeyRing.capacity))
            let theirs = (0..<ids.count / 4).map { KeyID(ids[4 * $0..<4 * $0 + 4]) }
            return refuse(address, having: theirs, answeringUpTo: 0, at: now)
        }
        guard let id = DatagramSeal.key(of: bytes) else {
            return acceptsPlain
                ? accept(bytes, as: nil, from: address, at: now)
                : refuse(address, having: [], answeringUpTo: bytes.count, at: now)
        }
        guard let seal, let key = key(accepting: id) else {
            return refuse(address, having: [id], answeringUpTo: bytes.count, at: now)
        }
        if now - failures.since >= .seconds(1) { failures = (0, now) }
        guard failures.count < Self.failuresPerSecond || heard.value(of: address, at: now) != nil else {
            return .forged
        }
        guard bytes.count <= Limits.datagramBytes, let datagram = seal.open(bytes, with: key) else {
            failures.count += 1
            return .forged
        }
        return accept(datagram[...], as: id, from: address, at: now)
    }

    /// Those that have lasted, the oldest first.
    public func mismatches(at now: Instant) -> [Mismatch] {
        refused.all(at: now).filter(\.value.isTold).map { Mismatch(address: $0.key, keys: $0.value.keys) }
    }

    private func accept(
        _ datagram: ArraySlice<UInt8>, as form: KeyID?, from address: Address, at now: Instant
    ) -> Arrival {
        if refused.count > 0 { refused.remove(address) }
        guard ring != nil else { return .gossip(datagram) }
        // The same bytes later, or in the same form, are a new datagram: a join is repeated as it was.
        if let last = heard.value(of: address, at: now), last.datagram == datagram, !last.forms.contains(form),
            now - last.at < Self.noticeInterval
        {
            heard.change(address) { $0.forms.insert(form) }
            return .nothing
        }
        heard.set(address, to: Heard(datagram: datagram.prefix(Limits.datagramBytes), forms: [form], at: now), at: now)
        return .gossip(datagram)
    }

    /// - Parameter room: a notice is never longer than what it answers, so nobody can have more sent to a third party than he sends.
    private func refuse(_ address: Address, having theirs: [KeyID], answeringUpTo room: Int, at now: Instant) -> Arrival
    {
        guard let before = refused.value(of: address, at: now) else {
            refused.set(address, to: Refused(keys: theirs, toldAt: now), at: now)
            return .nothing
        }
        guard now - before.toldAt >= Self.noticeInterval else { return .nothing }
        refused.set(address, to: Refused(keys: theirs, toldAt: now, isTold: true), at: now)
        let notice = Self.noticeBeginning + (ring?.ids ?? []).flatMap(\.bytes)
        return .mismatch(Mismatch(address: address, keys: theirs), notice: notice.count <= room ? notice : nil)
    }
}
