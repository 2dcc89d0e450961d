import ApusPeers
import ApusPrimitives
import ApusWire

/// Determines which requests a peer understands while nodes of different releases share a cluster.
///
/// A peer's feature level is requested on first use and then cached, because it is fixed for the life of a process.
///
/// `@unchecked`: accessed only on the event loop.
final class PeerFeatureLevels: @unchecked Sendable {
    private let node: NodeContext
    /// The feature level that each process has reported.
    private var levels: [NodeID: UInt64] = [:]  // Bound: one entry per member.

    init(_ node: NodeContext) { self.node = node }

    /// Calls `done` with whether the node is reachable and supports `featureLevel`. An older release would ignore an
    /// unknown request, and the caller would wait for the timeout.
    func checkSupport(
        _ name: NodeName, featureLevel: UInt64, _ done: @escaping @Sendable (Bool) -> Void
    ) {
        guard name != node.name else { return done(true) }
        guard let peer = node.links.peers[name], node.rpc.isReachable(peer) else { return done(false) }
        if let known = levels[peer] { return done(known >= featureLevel) }
        node.rpc.call(.status, (), at: peer, within: .seconds(2)) { [self] result in
            // Dropped: an unresponsive node is queried again later, and other components report its absence.
            if case .success(let status) = result {
                levels[peer] = status.featureLevel
            }
            done((levels[peer] ?? 0) >= featureLevel)
        }
    }

    /// Evicts the processes that are no longer members. `HistoryRecorder` calls this before each replication round,
    /// which follows every view change.
    func removeProcesses(notIn members: Set<NodeID>) { levels = levels.filter { members.contains($0.key) } }
}
