public import ApusEventLoop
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

/// The response to a request that was sent to an address, with the identity of the responding node.
public struct IdentifiedResponse: Hashable, Sendable {
    public let peer: NodeID
    public let cluster: ClusterID?
    public let frame: Frame
}

/// A node's links to its peers, over TCP or a simulated network.
///
/// Requests and messages to one peer arrive in order, but responses may arrive in any order. Frames are queued while a
/// link is being dialed. Between two dials they fail immediately, so that a caller learns of a dead peer before its
/// timeout.
///
/// The node's actors share this object. `init` and the async methods can be called from any thread. The other methods
/// verify that they are called on the event loop, and return immediately.
public final class PeerLinks: Sendable {
    public struct Settings: Sendable {
        /// The listening address. Port 0 selects any free port.
        public var address: Address
        public var clusterName: String
        public var node: NodeID
        /// The cluster ID, or nil until the node has joined a cluster.
        public var cluster: ClusterID?
        public var versions = VersionRange.current
        public var tuning = LinkTuning()
        /// The seed for the redial jitter.
        public var seed: UInt64

        public init(address: Address, clusterName: String, node: NodeID, cluster: ClusterID?, seed: UInt64) {
            self.address = address
            self.clusterName = clusterName
            self.node = node
            self.cluster = cluster
            self.seed = seed
        }
    }

    private let manager: LoopBound<LinkManager>

    public init(_ settings: Settings, on network: any StreamNetwork, scheduler: any Scheduler) {
        manager = LoopBound(sending: LinkManager(settings, on: network, scheduler: scheduler), to: scheduler)
    }

    /// Starts listening and delivering events to `delegate`, which is retained until `shutdown` returns. Call this
    /// method only once. `setPeers` and `setIdentity` may be called earlier, but requests fail until the transport has
    /// started.
    ///
    /// - Returns: The listening address, with the assigned port if port 0 was requested.
    public func start(delegate: any PeerDelegate) async throws(PeerError) -> Address {
        try await manager.run { manager in
            Result { () throws(PeerError) in try manager.startListening(delegate: delegate) }
        }.get()
    }

    /// Closes every link gracefully and stops the transport. Requests in flight fail. Call this method even if `start`
    /// failed or was never called, and keep the event loop running until it returns.
    public func shutdown() async {
        await withCheckedContinuation { continuation in manager.execute { $0.shutdown { continuation.resume() } } }
    }

    /// Sets this node's identity. If the node ID changes, every link is closed gracefully and reconnected. If only the
    /// cluster ID changes, only the links to nodes of another cluster are closed.
    public func setIdentity(_ node: NodeID, cluster: ClusterID?) { manager.value.setIdentity(node, cluster: cluster) }

    /// Maintains links to exactly these peers, ignoring this node itself. Idempotent. The link to a removed peer is
    /// closed with a goodbye, and its requests fail.
    public func setPeers(_ peers: [Peer]) { manager.value.setPeers(peers) }

    /// Sends a request to `peer`, which must have been passed to `setPeers`.
    public func request(
        _ frame: Frame, to peer: NodeID, within timeout: Duration, _ completion: @escaping PeerCompletion
    ) { manager.value.request(frame, to: peer, within: timeout, completion) }

    /// Sends a request to the process at `address`, over a temporary connection that closes after the response. Used to
    /// join through seeds, to fetch a view, and whenever the peer's generation is unknown or irrelevant.
    public func request(
        _ frame: Frame, at address: Address, within timeout: Duration,
        _ completion: @escaping (Result<IdentifiedResponse, PeerError>) -> Void
    ) { manager.value.request(frame, at: address, within: timeout, completion) }

    /// Sends a one-way message to `peer`, on a best-effort basis.
    ///
    /// - Returns: False if the message certainly will not arrive, because the peer is unknown, has no link, or has too
    ///   much data queued.
    @discardableResult
    public func send(_ frame: Frame, to peer: NodeID) -> Bool { manager.value.send(frame, to: peer) }

    /// Writes all queued frames to the kernel now instead of at the end of the event loop turn, so that they are
    /// delivered even if this process crashes right afterward.
    public func flush() { manager.value.flush() }

    /// Returns the bytes of requests and messages for `peer` that the kernel has not accepted yet.
    public func queuedBytes(to peer: NodeID) -> Int { manager.value.queuedBytes(to: peer) }

    /// Returns the link counters, which are all zero unless the transport is running.
    public func counters() async -> LinkCounters { await manager.run { $0.counters } }

    /// The number of outbound links plus all other connections.
    public var count: Int { manager.value.count }

    /// Closes up to `count` connections for which `isUnwanted` returns true. Each peer gets a goodbye frame, so that
    /// the peer does not assume that this node crashed. Outbound links reconnect.
    public func closeConnections(atMost count: Int = .max, where isUnwanted: (any ByteStream) -> Bool) {
        manager.value.closeConnections(atMost: count, where: isUnwanted)
    }

    /// Closes every link. Pending requests fail, and later requests fail immediately.
    package func closeAllLinks() { manager.value.closeAllLinks() }
}
