import ApusPeers
import ApusPrimitives
import ApusViews
import ApusWire

/// Finds links that carry small packets but drop large ones, as a wrong MTU does. Gossip and handshakes pass such a
/// link, so nothing else shows why its connections keep hanging.
///
/// A peer is probed only after a timeout, and until a large message gets through. Each probe has a connection of its
/// own, because a lost packet blocks everything behind it.
final class LinkProber {
    private struct Suspect {
        /// `distantFuture` while a probe is in progress.
        var nextProbe: Instant
        var losses = 0
    }

    /// The small probe of a link that is known to be lossy. The peer's own connections may work, so it has to be told.
    static let lossNotice: [UInt8] = [1]

    private let node: NodeContext
    /// When each peer last sent `lossNotice`.
    private var notices: [NodeID: Instant] = [:]  // Bound: at most one entry per peer.
    private var suspects: [NodeID: Suspect] = [:]  // Bound: at most one entry per peer.
    /// The peers whose links drop large packets, sorted.
    private var lossyPeers: [NodeName] = []
    /// Whether the links to all peers drop large packets. With one peer, neither end can tell whose fault that is.
    private(set) var isIsolated = false
    /// When a large probe last returned from any peer.
    private var lastSuccess: Instant?
    /// The first and the latest of the consecutive calls of `mayBeIsolated` that no probe has answered.
    private var doubt: (since: Instant, latest: Instant)?

    init(_ node: NodeContext) { self.node = node }

    func suspectLink(to name: NodeName) {
        guard let peer = node.links.peers[name], suspects[peer] == nil else { return }
        suspects[peer] = Suspect(nextProbe: node.now)
    }

    func recordLossNotice(from peer: NodeID) {
        if notices.updateValue(node.now, forKey: peer) == nil { suspectAllLinks() }
    }

    /// The fault of one link may be at this end, in which case the other links have it too.
    private func suspectAllLinks() { for name in node.links.peers.keys { suspectLink(to: name) } }

    /// Returns true, and probes the voters, unless a large message has just got through. The caller must ask again.
    /// After `Limits.isolationDoubtPeriod`, returns false in any case.
    func mayBeIsolated(on queue: isolated OwnedQueue) -> Bool {
        let (now, peers) = (node.now, node.links.peers)
        guard peers.count > 1, let view = queue.view, lastSuccess.map({ now - $0 > Limits.replicaTimeout }) ?? true
        else { return false }
        let since = doubt.flatMap { now - $0.latest < Limits.isolationDoubtPeriod ? $0.since : nil } ?? now
        doubt = (since, now)
        // A node can change the view only if it reaches a voter.
        for voter in view.voters { suspectLink(to: voter.name) }
        startDueProbes(on: queue)
        return now - since < Limits.isolationDoubtPeriod
    }

    func check(on queue: isolated OwnedQueue) {
        guard !suspects.isEmpty || !notices.isEmpty || !lossyPeers.isEmpty else { return }
        let peers = node.links.peers
        suspects = suspects.filter { peers[$0.key.name] == $0.key }
        notices = notices.filter { peers[$0.key.name] == $0.key && node.now - $0.value < Limits.linkProbeTimeout * 3 }
        let measured = suspects.filter { $0.value.losses >= Limits.lostLinkProbes }.keys
        lossyPeers = Set(measured).union(notices.keys).map(\.name).indexSorted()
        node.links.setLossyPeers(lossyPeers)
        isIsolated = !node.links.canSendLargeMessages
        startDueProbes(on: queue)
    }

    private func startDueProbes(on queue: isolated OwnedQueue) {
        for peer in suspects.filter({ $0.value.nextProbe <= node.now }).keys.indexSorted() {
            guard let address = queue.view?.member(peer.name)?.profile.peer else { continue }
            suspects[peer]?.nextProbe = .distantFuture
            queue.startTask { queue in
                await queue.linkProber.probe(peer, at: address, on: queue)
            }
        }
    }

    private func probe(_ peer: NodeID, at address: Address, on _: isolated OwnedQueue) async {
        let small = suspects[peer]?.losses ?? 0 >= Limits.lostLinkProbes ? Self.lossNotice : []
        let large = [UInt8](repeating: 0, count: Limits.linkProbeBytes)
        let arrived = await concurrentMap([small, large]) { [node] bytes -> Bool in
            let frame = node.rpc.encodeFrame(.echo, .echo, bytes)
            let timeout = Limits.linkProbeTimeout + node.links.roundTripTimes.requestLatencyAllowance(to: peer.name) * 2
            return await node.awaitCallbackOnLoop { done in
                node.transport.request(frame, at: address, within: timeout) { result in
                    if case .success = result { done(true) } else { done(false) }
                }
            }
        }
        if arrived[1] { (lastSuccess, doubt) = (node.now, nil) }
        guard arrived == [true, false] else { return suspects[peer] = nil }
        if suspects.values.allSatisfy({ $0.losses == 0 }) { suspectAllLinks() }
        suspects[peer]?.losses += 1
        suspects[peer]?.nextProbe = node.now
    }

    var warning: String? {
        guard !lossyPeers.isEmpty else { return nil }
        return
            "the link from \(node.name) to \(lossyPeers.map(\.rawValue).joined(separator: ", ")) drops large packets, so "
            + (isIsolated ? "\(node.name) cannot replicate and accepts no tasks" : "it is not used for replication")
            + "; check the MTU of the network between these nodes"
    }
}

extension Limits {
    /// The size of a large probe, which exceeds a jumbo frame.
    static let linkProbeBytes = 16 << 10
    static let linkProbeTimeout = Duration.milliseconds(1500)
    /// The number of consecutive rounds in which only the small probe must return.
    static let lostLinkProbes = 2
    /// The time within which an isolated node finds that out and hands over its ledgers, if any node can take them.
    static let isolationDoubtPeriod = Duration.seconds(15)
}
