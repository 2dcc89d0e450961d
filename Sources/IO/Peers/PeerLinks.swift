public import ApusEventLoop
public import ApusPrimitives

/// A node's links to its peers, over TCP or a simulated network. The node's actors share this object, which verifies that
/// they call its `LinkManager` on the event loop. `init` and the async methods can be called from any thread.
public final class PeerLinks: PeerTransport {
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

    public func start(delegate: any PeerDelegate) async throws(PeerError) -> Address {
        try await manager.run { manager in
            Result { () throws(PeerError) in try manager.startListening(delegate: delegate) }
        }.get()
    }

    public func shutdown() async {
        await withCheckedContinuation { continuation in manager.execute { $0.shutdown { continuation.resume() } } }
    }

    public func setIdentity(_ node: NodeID, cluster: ClusterID?) { manager.value.setIdentity(node, cluster: cluster) }
    public func setPeers(_ peers: [Peer]) { manager.value.setPeers(peers) }

    public func request(
        _ frame: Frame, to peer: NodeID, within timeout: Duration, _ completion: @escaping PeerCompletion
    ) { manager.value.request(frame, to: peer, within: timeout, completion) }

    public func request(
        _ frame: Frame, at address: Address, within timeout: Duration,
        _ completion: @escaping (Result<IdentifiedResponse, PeerError>) -> Void
    ) { manager.value.request(frame, at: address, within: timeout, completion) }

    @discardableResult
    public func send(_ frame: Frame, to peer: NodeID) -> Bool { manager.value.send(frame, to: peer) }
    public func flush() { manager.value.flush() }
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
