import ApusEventLoop
import ApusPrimitives
import Synchronization

/// Tracks which peers this node should be linked to, and which of those links are up. Callable from any thread.
///
/// `ViewDriver` sets the peers from gossip and the view. `RPCDispatcher` records the links that the transport opens and
/// closes.
final class LinkTable: Sendable {
    private struct State {
        var peers: [NodeName: NodeID] = [:]  // Bound: at most one entry per member.
        var stores: [NodeName: StoreID] = [:]  // Bound: at most one entry per member.
        /// The process at the other end of each open link.
        var links: [NodeName: NodeID] = [:]  // Bound: at most one entry per member.
        /// Peers that should be linked but are not, with the time since which the link has been missing.
        var unlinked: [NodeID: Instant] = [:]  // Bound: at most one entry per member.
        /// The time at which each link was last lost. Entries expire, because nodes may use a new name on each start
        /// and only recent losses matter.
        var lostLinks = BoundedTable<NodeName, Instant>(
            "lost_links", limit: Limits.members, age: .seconds(3600), whenFull: .dropOldest)
        /// The peers whose links drop large packets (`LinkProber`).
        var lossy: [NodeName] = []
        var changeCount: UInt64 = 0
        var relayCount: UInt64 = 0
    }

    let roundTripTimes = RoundTripTimes()
    /// The reasons why links are down, for warnings.
    let missing = MissingLinks()
    private let clock: any Scheduler
    private let state = Mutex(State())

    init(clock: any Scheduler) { self.clock = clock }

    // MARK: Peers

    /// The processes that this node should be linked to, by name.
    var peers: [NodeName: NodeID] { state.withLock { $0.peers } }

    /// Returns the ID of the data store of the peer that currently has this name, or nil if there is no such peer.
    func storeID(of name: NodeName) -> StoreID? { state.withLock { $0.stores[name] } }

    /// Replaces the processes that this node should be linked to, and their store IDs.
    func setPeers(_ peers: [NodeName: NodeID], stores: [NodeName: StoreID]) {
        state.withLock { [now = clock.now] state in
            state.stores = stores
            state.peers = peers
            let missing = peers.values.filter { state.links[$0.name] != $0 }
            state.unlinked = Dictionary(
                missing.map { ($0, state.unlinked[$0] ?? now) }, uniquingKeysWith: { first, _ in first })
        }
    }

    // MARK: Links

    /// Returns whether the current process with this name is linked. A link to an earlier generation, which may still
    /// be open, does not count.
    func isLinked(_ name: NodeName) -> Bool {
        state.withLock { state in state.peers[name].map { state.links[name] == $0 } ?? false }
    }

    func isLinked(_ id: NodeID) -> Bool { state.withLock { $0.links[id.name] == id } }

    /// Returns whether the node is linked, and the link carries messages of any size.
    func isUsable(_ name: NodeName) -> Bool { isLinked(name) && !isLossy(name) }

    /// Whether some peer can receive large messages, or relay them.
    var canSendLargeMessages: Bool { state.withLock { $0.lossy.count < max(2, $0.peers.count) } }

    /// Returns false if the link to the node drops large packets, and so do the links to all possible relays.
    func canSendLargeMessages(to name: NodeName) -> Bool {
        state.withLock { !$0.lossy.contains(name) || $0.lossy.count < $0.peers.count }
    }

    func isLossy(_ name: NodeName) -> Bool { state.withLock { $0.lossy.contains(name) } }
    func setLossyPeers(_ names: [NodeName]) { state.withLock { $0.lossy = names } }

    /// The names of the nodes with an open link, sorted.
    var linkedNames: [NodeName] { state.withLock { $0.links.keys.indexSorted() } }

    /// The number of times that any link went up or down.
    var changeCount: UInt64 { state.withLock { $0.changeCount } }

    /// Returns the time since which the link to `process` has been missing, or nil if the link is up or not needed.
    func linkOutageStart(to process: NodeID) -> Instant? { state.withLock { $0.unlinked[process] } }

    /// Returns the last time at which a peer with this name closed its connection unexpectedly. Nil if that has not
    /// happened within the last hour.
    func lastLinkLossTime(to name: NodeName) -> Instant? {
        state.withLock { [now = clock.now] in $0.lostLinks.value(of: name, at: now) }
    }

    func recordLinkUp(to id: NodeID) {
        state.withLock { state in
            state.links[id.name] = id
            state.unlinked[id] = nil
            state.changeCount += 1
        }
    }

    /// Records that the link to a peer is down.
    ///
    /// - Parameter wasUnexpected: Whether the peer closed the connection without announcing it first.
    func recordLinkDown(to id: NodeID, wasUnexpected: Bool) {
        state.withLock { [now = clock.now] state in
            if wasUnexpected { state.lostLinks.set(id.name, to: now, at: now) }
            if state.links[id.name] == id { state.links[id.name] = nil }
            if state.peers[id.name] == id { state.unlinked[id] = now }
            state.changeCount += 1
        }
    }

    /// Returns a connected peer to use as a relay to `target`, or nil if there is none. Successive calls rotate among
    /// the connected peers, because any one of them may be unable to reach `target`.
    func nextRelayNode(to target: NodeID) -> NodeID? {
        state.withLock { state in
            let candidates = state.peers.values.filter {
                $0 != target && state.links[$0.name] == $0 && !state.lossy.contains($0.name)
            }.indexSorted()
            guard !candidates.isEmpty else { return nil }
            state.relayCount += 1
            return candidates[Int(truncatingIfNeeded: state.relayCount) % candidates.count]
        }
    }

    var tableStats: TableStats { state.withLock { [now = clock.now] in $0.lostLinks.stats(at: now) } }
}
