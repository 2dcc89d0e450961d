public import ApusPrimitives

/// The reason why a request to a peer failed.
public enum PeerError: Error, Hashable, Sendable {
    /// The node is not in the list that was last passed to `setPeers`.
    case unknownPeer
    /// There is no link to the peer, because the last connection attempt failed or timed out.
    case unreachable(LinkEnd)
    /// Too many bytes or requests are already in flight to this peer. Retry later, or use another node.
    case overloaded
    /// The body exceeds the maximum frame size.
    case tooLarge(bytes: Int)
    /// No response arrived in time. If `sent` is true, the peer may have received the request and may still execute it.
    case timedOut(sent: Bool)
    /// The link ended while the request was in flight.
    case linkLost(LinkEnd)
    /// The peer sent an error response.
    case refused(RemoteError)
    /// The transport was shut down, or not started.
    case shutDown
    /// The listening address could not be bound.
    case cannotListen(Address, String)

    /// Whether the peer may have executed the request. If false, the request can be sent to another node without the
    /// risk of running twice.
    public var mayHaveArrived: Bool {
        switch self {
        case .timedOut(let sent): sent
        case .linkLost: true
        case .refused(let remoteError): remoteError.wasExecuted
        case .unknownPeer, .unreachable, .overloaded, .tooLarge, .shutDown, .cannotListen: false
        }
    }
}

/// The reason why a link ended or could not be established.
public enum LinkEnd: Hashable, Sendable {
    /// This node closed the link, because the peer was removed, this node's identity changed, or the transport shut
    /// down.
    case closed
    /// The peer closed the link deliberately, with a goodbye frame.
    case goodbye
    /// The peer, or a network device in between, closed the link without a goodbye frame.
    case lost
    /// No data arrived for longer than `LinkTuning.silenceTimeout` while responses were overdue.
    case silent
    /// No process listens at the address.
    case connectionRefused
    /// The connection failed with the given system error.
    case unreachable(String)
    /// The peer's handshake message did not arrive within `LinkTuning.helloTimeout`.
    case noHello
    /// One side rejected the other side's handshake message.
    case refused(HandshakeRejection)
    /// The peer violated the protocol.
    case violation(Violation)
    /// A connection limit was reached: `LinkTuning.inboundLinks` or `LinkTuning.foreignLinks`.
    case overCapacity
}

/// The reason why a handshake was rejected. The reason is not transmitted: both sides apply the same rules and reach
/// the same result.
public enum HandshakeRejection: Error, Hashable, Sendable {
    /// The nodes have no protocol version in common. Upgrade the older node, one minor version at a time.
    case versions(theirs: VersionRange)
    /// The peer has a different cluster name. Either a setting differs, or the address belongs to another cluster.
    case clusterName(String)
    /// The peer belongs to another cluster that has the same name but a different cluster ID.
    case cluster(ClusterID)
    /// The node at the address is not the intended node. Either its name or its process generation differs.
    case wrongNode(actual: NodeID)
    /// The address leads back to this node.
    case itself
}

/// A protocol violation by a peer. Only the affected connection is closed.
public enum Violation: Error, Hashable, Sendable {
    /// The frame length is shorter than a header or exceeds the limit.
    case frameLength(UInt32)
    case unknownKind(UInt8)
    /// The frame is invalid in the current state, such as any frame before the hello, a second hello, or a request on
    /// an outbound link.
    case unexpected(FrameKind)
    case malformedHello(String)
    /// More than `Limits.requestsInFlight` requests are pending, or two pending requests have the same number.
    case tooManyRequests
    /// The peer sends requests faster than it reads the responses.
    case responsesNotRead
    /// The bytes buffered for incomplete inbound frames exceeded the node's limit. This connection was closed because
    /// it had been idle the longest among the connections with an incomplete frame.
    case unfinishedFrame
}

/// A link event that is reported for logging and counters.
public enum PeerEvent: Hashable, Sendable {
    /// A connection attempt failed. Repeated failures with the same reason are reported only once.
    case dialFailed(Peer, LinkEnd)
    /// A peer established an inbound link.
    case accepted(NodeID)
    /// An inbound link ended.
    case acceptedEnded(NodeID, LinkEnd)
    /// An inbound connection ended before its handshake succeeded.
    case rejected(from: String, LinkEnd)
    /// The listener temporarily failed to accept connections.
    case acceptFailed(String)
}
