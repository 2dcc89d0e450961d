public import ApusPrimitives

/// Decides how a node encrypts its traffic to each peer, and whose datagrams it accepts. Does no I/O, and is not
/// thread-safe.
///
/// A node sends each datagram once for each of its keys, and the receiver uses the first copy that it can decrypt. Any
/// shared key therefore works, and every node learns which keys its peers have. Connections use one of the shared keys.
///
/// In an unauthenticated cluster, a node also sends a plaintext copy to peers without a known shared key. A key can
/// thus be rolled out node by node, and all traffic is already encrypted when plaintext is disabled. The view's required
/// field `requiresClusterKey` is set only after every member has confirmed that it has the key.
///
/// A sender that is rejected repeatedly gets a *notice* with the IDs of this node's keys: `"AS" · 0 · ids`. Anyone can
/// forge a notice, so it affects no decision. It only lets both sides report why they cannot communicate.
///
/// A node with a cluster key accepts only peers that have the key, unless its view marks the cluster as
/// unauthenticated. The membership checks of `ForeignNodes` and `RPCDispatcher` are not authentication, because anyone
/// can use a member's name.
public final class PeerAuthPolicy {
    public enum ReceiveResult: Equatable, Sendable {
        case gossip(ArraySlice<UInt8>)
        /// The datagram needs no action. Either it is a duplicate, or it was rejected and reporting is postponed.
        /// Reporting is postponed because the sender may still send another copy, encrypted with a key that this node
        /// has.
        case ignored
        /// The datagram's header has the ID of one of this node's keys, but the datagram could not be decrypted with
        /// that key.
        case forged
        /// The sender shares no key with this node. `notice` is a datagram to send back that lists this node's key IDs,
        /// or nil if no reply should be sent.
        case mismatch(Mismatch, notice: [UInt8]?)
    }

    /// A peer that shares no key with this node.
    public struct Mismatch: Equatable, Sendable {
        public var address: Address
        /// The IDs of the peer's keys. Empty if the peer has no key.
        public var keys: [KeyID]
    }

    /// The last datagram received from a peer, and the keys that the peer encrypted it with. A peer sends one copy of
    /// each datagram per key.
    private struct PeerKeyState {
        var datagram: ArraySlice<UInt8>
        /// The IDs of the keys with which the received copies of the peer's last datagram were encrypted. A nil element
        /// stands for a plaintext copy.
        var keyIDs: Set<KeyID?>  // Bound: one entry per key of this node.
        var at: Instant
        /// The key for the next connection attempt. Nil unless a connection attempt has failed since the peer's last
        /// datagram.
        var nextKeyToTry: KeyID?
    }

    private struct RejectedPeer {
        var keys: [KeyID]
        var lastNoticeAt: Instant
        var isReported = false
    }

    /// The maximum number of decryption failures per second. Above this rate, only datagrams from known addresses are
    /// decrypted, because rejecting a forged datagram costs more CPU time than parsing a valid one.
    static let failuresPerSecond = 2000
    /// How long a key that was removed from the key file stays usable for members that have no other key. The period
    /// covers the minute or so that an orchestrator takes to distribute a new file to all machines.
    public static let removedKeyGracePeriod = Duration.seconds(120)
    private static let noticeMagic: [UInt8] = [UInt8(ascii: "A"), UInt8(ascii: "S"), 0]
    private static let noticeInterval = Duration.milliseconds(500)

    /// This node's keys. Nil if the node has no key and always uses plaintext.
    public private(set) var ring: KeyRing?
    /// Keys that were removed from the key file, with the end of their grace period.
    public private(set) var removedKeys: [(key: ClusterKey, until: Instant)] = []
    /// Whether the node accepts only encrypted traffic.
    public var requiresKey = false

    private let cipher: DatagramCipher?
    private var peers = BoundedTable<Address, PeerKeyState>(
        "keys_of_others", limit: 4 * Limits.members, age: .seconds(3600), whenFull: .dropOldest)
    private var rejectedPeers = BoundedTable<Address, RejectedPeer>(
        "key_mismatches", limit: 16, age: .seconds(30), whenFull: .dropOldest)
    private var failures = (count: 0, since: Instant.zero)

    /// Creates a policy for the given keys. Returns nil if `ring` is set but OpenSSL does not provide the datagram
    /// cipher.
    public init?(_ ring: KeyRing?) {
        self.ring = ring
        cipher = ring == nil ? nil : DatagramCipher()
        if ring != nil, cipher == nil { return nil }
    }

    public var acceptsPlain: Bool { ring == nil || !requiresKey }
    private var keys: [ClusterKey] { (ring?.keys ?? []) + removedKeys.map(\.key) }

    public func tableStats(at now: Instant) -> [TableStats] { [peers.stats(at: now), rejectedPeers.stats(at: now)] }

    // MARK: Keys

    /// Installs the keys of a changed key file. Removed keys stay usable until `discardUnneededKeys` drops them.
    public func replaceKeyRing(_ newRing: KeyRing, at now: Instant) {
        guard let old = ring else { return }
        ring = newRing
        removedKeys += old.keys.map { ($0, now + Self.removedKeyGracePeriod) }
        removedKeys = removedKeys.filter { newRing[$0.key.id] == nil }.suffix(KeyRing.capacity)
    }

    /// Returns whether the peer at `address` has none of the keys in this node's current key file. Also returns true if
    /// the peer's keys are unknown.
    public func peerLacksCurrentKeys(address: Address, at now: Instant) -> Bool {
        peers.value(of: address, at: now)?.keyIDs.isDisjoint(with: (ring?.ids ?? []).map { Optional($0) }) ?? true
    }

    /// Discards removed keys that no member needs or whose grace period has ended.
    public func discardUnneededKeys(for members: [Address], at now: Instant) {
        let needed = members.filter { peerLacksCurrentKeys(address: $0, at: now) }.compactMap {
            peers.value(of: $0, at: now)?.keyIDs
        }
        removedKeys.removeAll { key, until in now >= until || !needed.contains { $0.contains(key.id) } }
    }

    // MARK: Links

    public func acceptedKey(withID id: KeyID) -> ClusterKey? { keys.first { $0.id == id } }

    /// Returns the key for a connection to `address`, or nil to connect in plaintext.
    public func key(toDial address: Address, at now: Instant) -> ClusterKey? {
        let nextKeyToTry = peers.value(of: address, at: now)?.nextKeyToTry.flatMap { acceptedKey(withID: $0) }
        return nextKeyToTry ?? commonKey(with: address, at: now) ?? (acceptsPlain ? nil : ring?.first)
    }

    /// Makes the next connection attempt to `address` use another key, because the peer may no longer have the key that
    /// just failed.
    public func switchKeyAfterDialFailure(to address: Address, at now: Instant) {
        guard !acceptsPlain, let tried = key(toDial: address, at: now), let index = keys.firstIndex(of: tried) else {
            peers.remove(address)
            return
        }
        var known = peers.value(of: address, at: now) ?? PeerKeyState(datagram: [], keyIDs: [], at: now)
        known.nextKeyToTry = keys[(index + 1) % keys.count].id
        peers.set(address, to: known, at: now)
    }

    /// Copies the key IDs recorded for the address `source` to `addresses`, which are other addresses of the same
    /// member.
    public func copyKnownKeys(to addresses: [Address], from source: Address, at now: Instant) {
        guard let known = peers.value(of: source, at: now) else { return }
        for address in addresses where address != source { peers.set(address, to: known, at: now) }
    }

    private func commonKey(with address: Address, at now: Instant) -> ClusterKey? {
        peers.value(of: address, at: now).flatMap { known in keys.first { known.keyIDs.contains($0.id) } }
    }

    // MARK: Datagrams

    /// Returns the copies to send for one gossip datagram: one per key, plus a plaintext copy if needed.
    public func outgoingCopies(of datagram: [UInt8], to address: Address, at now: Instant) -> [[UInt8]] {
        guard let cipher else { return [datagram] }
        let encrypted = keys.compactMap { cipher.encrypt(datagram, with: $0) }
        return acceptsPlain && commonKey(with: address, at: now) == nil ? encrypted + [datagram] : encrypted
    }

    public func receive(_ bytes: ArraySlice<UInt8>, from address: Address, at now: Instant) -> ReceiveResult {
        if bytes.starts(with: Self.noticeMagic) {
            let ids = Array(bytes.dropFirst(Self.noticeMagic.count).prefix(4 * KeyRing.capacity))
            let offeredKeys = (0..<ids.count / 4).map { KeyID(ids[4 * $0..<4 * $0 + 4]) }
            return rejectDatagram(from: address, peerKeys: offeredKeys, maxNoticeBytes: 0, at: now)
        }
        guard let id = DatagramCipher.keyID(of: bytes) else {
            return acceptsPlain
                ? acceptDatagram(bytes, keyID: nil, from: address, at: now)
                : rejectDatagram(from: address, peerKeys: [], maxNoticeBytes: bytes.count, at: now)
        }
        guard let cipher, let key = acceptedKey(withID: id) else {
            return rejectDatagram(from: address, peerKeys: [id], maxNoticeBytes: bytes.count, at: now)
        }
        if now - failures.since >= .seconds(1) { failures = (0, now) }
        guard failures.count < Self.failuresPerSecond || peers.value(of: address, at: now) != nil else {
            return .forged
        }
        guard bytes.count <= Limits.datagramBytes, let datagram = cipher.decrypt(bytes, with: key) else {
            failures.count += 1
            return .forged
        }
        return acceptDatagram(datagram[...], keyID: id, from: address, at: now)
    }

    /// Returns the peers whose key mismatch has persisted, oldest first.
    public func persistentKeyMismatches(at now: Instant) -> [Mismatch] {
        rejectedPeers.unexpiredEntries(at: now).filter(\.value.isReported).map {
            Mismatch(address: $0.key, keys: $0.value.keys)
        }
    }

    private func acceptDatagram(
        _ datagram: ArraySlice<UInt8>, keyID: KeyID?, from address: Address, at now: Instant
    ) -> ReceiveResult {
        if rejectedPeers.count > 0 { rejectedPeers.remove(address) }
        guard ring != nil else { return .gossip(datagram) }
        // A peer sends one copy of each datagram per key, so ignore a datagram if the same bytes just arrived under a
        // different key. Treat any other repeat as a new datagram, because join requests are resent unchanged.
        if let last = peers.value(of: address, at: now), last.datagram == datagram, !last.keyIDs.contains(keyID),
            now - last.at < Self.noticeInterval
        {
            peers.modifyValue(of: address) { $0.keyIDs.insert(keyID) }
            return .ignored
        }
        peers.set(
            address, to: PeerKeyState(datagram: datagram.prefix(Limits.datagramBytes), keyIDs: [keyID], at: now),
            at: now)
        return .gossip(datagram)
    }

    /// Records a rejected datagram, and reports a key mismatch if the sender has been rejected before.
    ///
    /// - Parameter maxNoticeBytes: The maximum size of the reply that lists this node's key IDs. The reply is never
    ///   larger than the datagram that caused it, which prevents amplification attacks.
    private func rejectDatagram(
        from address: Address, peerKeys offeredKeys: [KeyID], maxNoticeBytes: Int, at now: Instant
    )
        -> ReceiveResult
    {
        guard let before = rejectedPeers.value(of: address, at: now) else {
            rejectedPeers.set(address, to: RejectedPeer(keys: offeredKeys, lastNoticeAt: now), at: now)
            return .ignored
        }
        guard now - before.lastNoticeAt >= Self.noticeInterval else { return .ignored }
        rejectedPeers.set(address, to: RejectedPeer(keys: offeredKeys, lastNoticeAt: now, isReported: true), at: now)
        let notice = Self.noticeMagic + (ring?.ids ?? []).flatMap(\.bytes)
        return .mismatch(
            Mismatch(address: address, keys: offeredKeys), notice: notice.count <= maxNoticeBytes ? notice : nil)
    }
}
