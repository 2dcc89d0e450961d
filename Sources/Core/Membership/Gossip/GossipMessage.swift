public import ApusPrimitives

/// One gossip datagram: the sender and its load, a body, and as many membership updates (rumors) as fit.
public struct GossipMessage: Hashable, Sendable {
    public enum Body: Hashable, Sendable {
        /// Requests an `ack` from `target`. A receiver with any other node ID, such as a restarted process at the same
        /// address, sends no ack.
        case ping(sequence: UInt32, target: NodeID)
        /// Requests that the receiver ping `target` at `address` and relay the ack, or send a `nack` if no ack arrives
        /// in time.
        indirect case pingRequest(sequence: UInt32, target: NodeID, address: Address)
        /// Confirms that the member `of` is alive. Sent by that member, or relayed by a member that pinged it on
        /// request. `sequence` is the number from the ping or ping request.
        case ack(sequence: UInt32, of: NodeID)
        /// Responds to a ping request: the sender is alive, but the ping's target has not responded yet (Lifeguard,
        /// section IV-A).
        case nack(sequence: UInt32)
        /// Requests to join the cluster. The receiver responds with `welcome`. The first membership update in the
        /// message announces that the sender is alive.
        case join
        /// Responds to a join with as many members as fit in the datagram. The joining node gets the remaining members
        /// by exchanging full member lists over TCP.
        case welcome
        /// A message with no request or response of its own, sent only to spread membership updates (rumors).
        case gossip
    }

    public var sender: NodeID
    /// The first half of the sender's cluster ID, or 0 if the sender has no cluster yet.
    public var cluster: UInt64
    public var load: LoadDigest
    /// The number of the cluster view that the sender has installed, or 0 if the sender has no view.
    public var viewNumber: UInt64
    public var body: Body
    public var rumors: [Rumor]

    public init(
        sender: NodeID, cluster: UInt64 = 0, load: LoadDigest, viewNumber: UInt64, body: Body, rumors: [Rumor] = []
    ) {
        self.sender = sender
        self.cluster = cluster
        self.load = load
        self.viewNumber = viewNumber
        self.body = body
        self.rumors = rumors
    }
}

/// Computes encoded sizes, so that the state machine knows what fits in a datagram. The sizes must match `GossipCodec`
/// exactly, which its tests check for every kind of message.
extension GossipMessage {
    /// The bytes that encryption adds to each datagram if the cluster has a key: nonce, tag, key number and spare
    /// bytes.
    public static let encryptionOverheadBytes = 40
    /// The maximum encoded size of a message before encryption.
    public static let maximumBytes = Limits.datagramBytes - encryptionOverheadBytes
    /// The maximum number of membership updates (rumors) per message. A datagram has no space for more, even if every
    /// rumor has the minimum size. The limit also lets the rumor count be encoded in one byte.
    public static let maximumRumors = 112

    /// The size of the header: the magic number, the version and the hash of the cluster name.
    static let headerBytes = 7
    /// The encoded size in bytes of the sender's cluster ID (`cluster`), which is a tagged field at the end of the
    /// message.
    static let clusterBytes = 10

    public var encodedBytes: Int {
        rumors.reduce(encodedBytesWithoutRumors) { $0 + $1.encodedBytes }
    }

    /// The encoded size without the rumors, but including the byte for the rumor count.
    var encodedBytesWithoutRumors: Int {
        Self.headerBytes + sender.encodedBytes + 16 + varintByteCount(of: viewNumber) + body.encodedBytes + 1
            + (cluster == 0 ? 0 : Self.clusterBytes)
    }
}

extension GossipMessage.Body {
    var encodedBytes: Int {
        switch self {
        case .ping(_, let target): 5 + target.encodedBytes
        case .pingRequest(_, let target, let address): 5 + target.encodedBytes + address.encodedBytes
        case .ack(_, let member): 5 + member.encodedBytes
        case .nack: 5
        case .join, .welcome, .gossip: 1
        }
    }
}

extension Rumor {
    var encodedBytes: Int {
        let common = 1 + subject.encodedBytes + varintByteCount(of: UInt64(incarnation.rawValue))
        switch self {
        case .alive(_, _, let profile): return common + profile.encodedBytes
        case .suspect(_, _, let accuser, _), .dead(_, _, let accuser, _): return common + accuser.encodedBytes
        case .left: return common
        }
    }
}

extension NodeName {
    var encodedBytes: Int { 1 + rawValue.utf8.count }
}

extension NodeID {
    var encodedBytes: Int { name.encodedBytes + 8 }
}

extension Address {
    var encodedBytes: Int { varintByteCount(of: UInt64(host.utf8.count)) + host.utf8.count + 2 }
}

extension MemberProfile {
    var encodedBytes: Int { gossip.encodedBytes + peer.encodedBytes + http.encodedBytes + 19 }
}

/// Returns the length of `value` in LEB128 encoding.
func varintByteCount(of value: UInt64) -> Int { max(1, (UInt64.bitWidth - value.leadingZeroBitCount + 6) / 7) }
