import ApusPrimitives
import ApusWire

/// Determines which requests a peer understands while nodes of different releases share a cluster.
///
/// A peer's feature level is requested on first use and then cached, because it is fixed for the life of a process.
actor PeerFeatureLevels: NodeActor {
    nonisolated let node: NodeContext
    /// The feature level that each process has reported.
    private var levels: [NodeID: UInt64] = [:]  // Bound: at most one entry per member.

    init(_ node: NodeContext) { self.node = node }

    /// Calls `completion` with true if the node is reachable and supports `featureLevel`. Check this before sending a
    /// newer kind of request, because an older release never responds to a request that it does not know.
    func queryWhetherPeer(
        _ name: NodeName, supportsFeatureLevel: UInt64, completion: @escaping @Sendable (Bool) -> Void
    ) {
        guard name != node.name else { return completion(true) }
        guard let peer = node.links.peers[name], node.rpc.isReachable(peer) else { return completion(false) }
        if let known = levels[peer] { return completion(known >= supportsFeatureLevel) }
        node.rpc.call(.status, (), at: peer, within: .seconds(2)) { [self] result in
            // Dropped: the RPC error, because the next query retries and other components report unreachable nodes.
            if case .success(let status) = result {
                levels[peer] = status.featureLevel
            }
            completion((levels[peer] ?? 0) >= supportsFeatureLevel)
        }
    }

    /// Removes the cached feature levels of processes that are no longer members. `HistoryRecorder` calls this before
    /// each round of history replication, and every view change triggers such a round.
    func removeProcesses(notIn members: Set<NodeID>) { levels = levels.filter { members.contains($0.key) } }
}
