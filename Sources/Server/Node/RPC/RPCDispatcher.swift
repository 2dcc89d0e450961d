import ApusPeers
import ApusPrimitives
import ApusViews
import ApusWire
import Synchronization

/// Dispatches messages from peer connections to the actors that `CallTable` names. A peer's bytes are untrusted, so a
/// message that cannot be decoded is rejected and logged. So is a message that the sender may not send (see
/// `SenderPolicy`).
///
/// A connection starts with a hello that names the sender and its cluster. The sender's role determines its messages:
///
/// - Any sender may use `pushPull`, `view`, `permit` and `capabilities`, which it needs to join or to learn that it was
///   removed.
/// - A node that gossip reports as alive may also use `status` and `workerTypes`.
/// - A member may use every message. Membership is checked by name and not by generation, because only the next view
///   lists a restarted process. A node without a view relies on gossip for this check.
///
/// A rejected message gets a response with the reason. Unknown nodes are logged at most once a minute. They are limited
/// to 64 connections and to frames of 64 KB, so that they cannot lock members out.
final class RPCDispatcher: PeerDelegate {
    private let node: NodeContext
    /// The number of messages from unknown nodes that were rejected since the last log line, and the time of that line.
    private let unloggedRejections = Mutex<(count: Int, since: Instant?)>((0, nil))

    init(_ node: NodeContext) { self.node = node }

    func received(request frame: Frame, from peer: NodeID, reply: @escaping PeerReply) {
        dispatchFrame(frame, from: peer, reply: reply)
    }
    func received(message frame: Frame, from peer: NodeID) { dispatchFrame(frame, from: peer, reply: nil) }

    private func dispatchFrame(_ frame: Frame, from peer: NodeID, reply: PeerReply?) {
        node.meters.onLoop.peerMessages += reply == nil ? 1 : 2
        do throws(WireError) {
            let row = try CallTable.row(of: frame)
            guard isSenderAllowed(peer, for: row) else { return rejectMessage(from: peer, tag: row.tag, reply: reply) }
            guard let suspects = node.platform.suspects else { return try row.dispatch(frame, node, peer, reply) }
            let isDispatched = try suspects.handleMessageUnlessSuspect(
                digest: WorkDigest.compute(frame, from: peer.name)
            ) {
                () throws(WireError) in
                try row.dispatch(frame, node, peer, reply)
            }
            if !isDispatched { throw .invalid("message that previously crashed this node") }
        } catch {
            node.logger.warning(
                "rejected a message from a peer",
                metadata: ["from": "\(peer)", "tag": "\(frame.tag)", "reason": "\(error)"])
            reply?(RemoteError("\(node.name) cannot decode the request: \(error)", wasExecuted: false).frame)
        }
    }

    // MARK: Sender checks

    private func isSenderAllowed(_ peer: NodeID, for row: CallTable.Row) -> Bool {
        return switch row.senderPolicy {
        case .anyNode: true
        case .knownPeers: node.isNameListedInView(peer) || isKnownPeer(peer)
        case .members: node.isNameListedInView(peer) || node.view == nil && isKnownPeer(peer)
        }
    }

    /// Returns whether `peer` is this node or one of the processes that this node connects to. Used to check a
    /// message's sender while this node has no view, and therefore no member list.
    private func isKnownPeer(_ peer: NodeID) -> Bool { node.nodeID(named: peer.name) == peer }

    private func rejectMessage(from peer: NodeID, tag: MessageTag, reply: PeerReply?) {
        reply?(RemoteError.notMember(peer.name, rejectedBy: node.name).frame)
        // If gossip knows the sender, log the rejection only at debug level. Such messages are normal: a joining node
        // may send too early, and a removed node may not know of its removal yet.
        guard !node.membership.onLoop({ $0.members }).contains(where: { $0.id.name == peer.name }) else {
            return node.logger.debug(
                "rejected a message from a node that is not currently a member",
                metadata: ["from": "\(peer)", "tag": "\(tag)"])
        }
        if tag == .adminRequest { node.unauthenticatedPeers.recordRejectedCommand(from: peer.name, at: node.now) }
        let count = unloggedRejections.withLock { [now = node.now] unloggedRejections -> Int? in
            unloggedRejections.count += 1
            if let since = unloggedRejections.since, now - since < Limits.rejectionLogInterval { return nil }
            defer { unloggedRejections = (0, now) }
            return unloggedRejections.count
        }
        guard let count else { return }
        node.logger.warning(
            "rejected a members-only message from an unknown node",
            metadata: ["from": "\(peer)", "tag": "\(tag)", "refused since the last such line": "\(count)"])
    }

    // MARK: Links

    func linkDidOpen(to peer: NodeID, protocolVersion: UInt16) {
        node.logger.debug("peer connected", metadata: ["peer": "\(peer)", "version": "\(protocolVersion)"])
        node.links.recordLinkUp(to: peer)
        node.links.missing.recordLinkUp(to: peer.name)
        node.platform.suspects?.updateInvestigations { $0.removeInvestigation(of: peer) }
        // Send this node's task types and queues first, because the peer needs them to decide which tasks this node may
        // run.
        node.announceCapabilities(to: peer)
        node.workerRequests.onLoop { $0.sendTypes(to: peer) }
        node.permitManager.onLoop { $0.requestPermitIfInvalid() }
        node.views.onLoop { $0.handleLinkOpened() }
        node.slots.onLoop { $0.refreshStealVictims() }
        node.queue.onLoop { $0.scheduleTurn() }
    }

    func linkDidClose(to peer: NodeID, reason: LinkEnd) {
        node.logger.info("peer disconnected", metadata: ["peer": "\(peer)", "reason": "\(reason)"])
        node.links.recordLinkDown(to: peer, wasUnexpected: reason == .lost)
        node.links.missing.recordLinkDown(to: peer.name, reason: reason, at: node.now)
        // After an unexpected disconnect, first report the peer's running tasks as possible causes of a crash. The
        // calls below may start those tasks on this node, which must know by then to isolate them.
        if reason != .goodbye, reason != .closed {
            node.reportCrashSuspects(of: peer, wasClosedByPeer: reason == .lost)
        }
        if reason == .silent { node.queue.onLoop { $0.linkProber.suspectLink(to: peer.name) } }
        node.queue.onLoop { $0.handleLinkDown(to: peer) }
        node.slots.onLoop { $0.refreshStealVictims() }
        node.membership.onLoop { $0.handle(.connectionLost(peer)) }
    }

    func peerProcessExited(_ peer: NodeID) {
        node.logger.warning("peer process exited", metadata: ["peer": "\(peer)"])
        node.membership.onLoop { $0.handle(.exitProof(peer)) }
    }

    func handlePeerEvent(_ event: PeerEvent) {
        switch event {
        case .accepted: node.logger.debug("peer connection event", metadata: ["event": "\(event)"])
        case .acceptedEnded(let peer, let reason):
            node.logger.debug("peer connection event", metadata: ["event": "\(event)"])
            if reason == .lost { node.reportCrashSuspects(of: peer, wasClosedByPeer: true, isInboundLink: true) }
        case .dialFailed(let peer, let reason):
            node.links.missing.recordLinkDown(to: peer.id.name, reason: reason, at: node.now)
            node.logger.warning(
                "cannot connect to a peer",
                metadata: ["peer": "\(peer.id)", "address": "\(peer.address)", "reason": "\(reason.explanation)"])
        case .rejected(let address, let reason):
            if reason == .overCapacity { node.unauthenticatedPeers.recordRejectedConnection(at: node.now) }
            node.ignore(
                "rejected a peer connection from \(address): \(reason.explanation)", at: .link,
                effect: "the connection was closed",
                raisesWarning: false)
        case .acceptFailed(let reason):
            node.ignore(
                "cannot accept peer connections: \(reason)", at: .link,
                effect: "other nodes cannot connect to this node")
        }
    }
}

extension Limits {
    /// The minimum interval between log lines about rejected messages from unknown nodes.
    fileprivate static let rejectionLogInterval = Duration.seconds(60)
}
