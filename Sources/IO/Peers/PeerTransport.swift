public import ApusPrimitives

/// The identity and address of a node to maintain a link to.
public struct Peer: Hashable, Sendable {
    public let id: NodeID
    public let address: Address

    public init(id: NodeID, address: Address) {
        self.id = id
        self.address = address
    }
}

/// Receives the result of a request. Called exactly once on the event loop, and never before the requesting call has
/// returned.
public typealias PeerCompletion = (Result<Frame, PeerError>) -> Void

/// Sends the response to one request. Must be called on the event loop. Only the first call has an effect. If the
/// closure is never called, the request times out.
public typealias PeerReply = @Sendable (Frame) -> Void

/// The response to a request that was sent to an address, with the identity of the responding node.
public struct IdentifiedResponse: Hashable, Sendable {
    public let peer: NodeID
    public let cluster: ClusterID?
    public let frame: Frame
}

/// The interface to a node's peer links, implemented by `PeerLinks`.
///
/// Every function is called on the event loop and returns immediately. Requests and messages to one peer arrive in
/// order, but responses may arrive in any order. Frames are queued while a link is being dialed. Between two dials they
/// fail immediately, so that a caller learns of a dead peer before its timeout.
public protocol PeerTransport: AnyObject, Sendable {
    /// Starts listening and delivering events to `delegate`, which is retained until `shutdown` returns. Call this
    /// method only once. `setPeers` and `setIdentity` may be called earlier, but requests fail until the transport has
    /// started.
    ///
    /// - Returns: The listening address, with the assigned port if port 0 was requested.
    func start(delegate: any PeerDelegate) async throws(PeerError) -> Address

    /// Closes every link gracefully and stops the transport. Requests in flight fail. Call this method even if `start`
    /// failed or was never called, and keep the event loop running until it returns.
    func shutdown() async

    /// Sets this node's identity. If the node ID changes, every link is closed gracefully and reconnected. If only the
    /// cluster ID changes, only the links to nodes of another cluster are closed.
    func setIdentity(_ node: NodeID, cluster: ClusterID?)

    /// Maintains links to exactly these peers, ignoring this node itself. Idempotent. The link to a removed peer is
    /// closed with a goodbye, and its requests fail.
    func setPeers(_ peers: [Peer])

    /// Sends a request to `peer`, which must have been passed to `setPeers`.
    func request(_ frame: Frame, to peer: NodeID, within timeout: Duration, _ completion: @escaping PeerCompletion)

    /// Sends a request to the process at `address`, over a temporary connection that closes after the response. Used to
    /// join through seeds, to fetch a view, and whenever the peer's generation is unknown or irrelevant.
    func request(
        _ frame: Frame, at address: Address, within timeout: Duration,
        _ completion: @escaping (Result<IdentifiedResponse, PeerError>) -> Void)

    /// Sends a one-way message to `peer`, on a best-effort basis.
    ///
    /// - Returns: False if the message certainly will not arrive, because the peer is unknown, has no link, or has too
    ///   much data queued.
    @discardableResult
    func send(_ frame: Frame, to peer: NodeID) -> Bool

    /// Writes all queued frames to the kernel now instead of at the end of the event loop turn, so that they are
    /// delivered even if this process crashes right afterward.
    func flush()
}

/// Receives the events of a transport. All calls are made on the event loop, in order for each link.
public protocol PeerDelegate: AnyObject, Sendable {
    func received(request: Frame, from peer: NodeID, reply: @escaping PeerReply)
    func received(message: Frame, from peer: NodeID)

    /// Called when the link to `peer` opens, with the negotiated protocol version.
    func linkDidOpen(to peer: NodeID, protocolVersion: UInt16)

    /// Called when an established link has ended and its requests have failed. The link is redialed if it is still
    /// needed.
    func linkDidClose(to peer: NodeID, reason: LinkEnd)

    /// Called when the peer's process appears to have exited: the peer closed an established link without a goodbye
    /// frame, and its port refused a connection right afterward. The call follows `linkDidClose`, within milliseconds
    /// of a `kill -9`. A network device between two nodes can cause the same signs, so a second member, if there is
    /// one, must confirm the exit (rule R3).
    func peerProcessExited(_ peer: NodeID)

    /// Called with events to log. Unknown nodes can trigger some events on every connection, so rate-limit the log.
    func handlePeerEvent(_ event: PeerEvent)
}
