import ApusPeers
import ApusPrimitives
import ApusWire
import Synchronization

/// Dispatches messages from peer connections to the actors that `CallTable` names. A peer's bytes are untrusted, so a
/// message that cannot be decoded is rejected and logged. So is a message that the sender may not send (see `Speaker`).
///
/// A connection starts with a hello that names the sender and its cluster. The sender's role determines its messages:
///
/// - Any sender may use `pushPull`, `view`, `permit` and `serves`, which it needs to join or to learn that it was
///   removed.
/// - A node that gossip reports as alive may also use `status` and `types`.
/// - A member may use every message. Membership is checked by name and not by generation, because only the next view
///   lists a restarted process. A node without a view relies on gossip for this check.
///
/// A rejected message gets a response with the reason. Unknown nodes are logged at most once a minute. They are limited
/// to 64 connections and to frames of 64 KB, so that they cannot lock members out.
final class Switchboard: PeerDelegate {
    private let node: NodeContext
    /// Messages of strangers that were refused since the last one that the log tells of.
    private let untold = Mutex<(count: Int, since: Instant?)>((0, nil))

    init(_ node: NodeContext) { self.node = node }

    func received(request frame: Frame, from peer: NodeID, reply: @escaping PeerReply) { receive(frame, peer, reply) }
    func received(message frame: Frame, from peer: NodeID) { receive(frame, peer, nil) }

    private func receive(_ frame: Frame, _ peer: NodeID, _ reply: PeerReply?) {
        do throws(WireError) {
            let row = try CallTable.row(of: frame)
            guard isHeard(peer, with: row) else { return turnAway(peer, row.tag, reply) }
            guard let suspects = node.suspects else { return try row.take(frame, node, peer, reply) }
            let isTaken = try suspects.take(WorkDigest.of(frame, from: peer.name)) { () throws(WireError) in
                try row.take(frame, node, peer, reply)
            }
            if !isTaken { throw .invalid("message that previously crashed this node") }
        } catch {
            node.logger.warning(
                "rejected a message from a peer",
                metadata: ["from": "\(peer)", "tag": "\(frame.tag)", "reason": "\(error)"])
            reply?(Objection("\(node.name) cannot decode the request: \(error)", isCarriedOut: false).frame)
        }
    }

    // MARK: Strangers

    /// Nodes of every release match this phrase to tell a membership race from a replica that cannot read their entries.
    static let membersOnly = "answers this to members of its cluster only"

    private func isHeard(_ peer: NodeID, with row: CallTable.Row) -> Bool {
        return switch row.speaker {
        case .anybody: true
        case .acquaintances: node.views.lists(peer) || isAcquainted(with: peer)
        case .members: node.views.lists(peer) || node.view == nil && isAcquainted(with: peer)
        }
    }

    /// A node without a view has nothing else to go by. It hears only whom it has asked itself.
    private func isAcquainted(with peer: NodeID) -> Bool { node.process(peer.name) == peer }

    private func turnAway(_ peer: NodeID, _ tag: MessageTag, _ reply: PeerReply?) {
        let reason = "\(peer.name) is not a cluster member (\(node.name) \(Self.membersOnly))"
        reply?(Objection(reason, isCarriedOut: false).frame)
        // Who joins may have said it a moment too early, and who was removed does not know that yet.
        guard !actors.membership.onLoop({ $0.members }).contains(where: { $0.id.name == peer.name }) else {
            return node.logger.debug(
                "rejected a message from a node that is not currently a member",
                metadata: ["from": "\(peer)", "tag": "\(tag)"])
        }
        if tag == .order { node.intrusions.refusedOrder(of: peer.name, at: node.now) }
        let count = untold.withLock { [now = node.now] untold -> Int? in
            untold.count += 1
            if let since = untold.since, now - since < Limits.refusalInterval { return nil }
            defer { untold = (0, now) }
            return untold.count
        }
        guard let count else { return }
        node.logger.warning(
            "rejected a members-only message from an unknown node",
            metadata: ["from": "\(peer)", "tag": "\(tag)", "refused since the last such line": "\(count)"])
    }

    // MARK: Links

    private var actors: Colleagues { node.colleagues }

    func linkUp(_ peer: NodeID, version: UInt16) {
        node.logger.debug("peer connected", metadata: ["peer": "\(peer)", "version": "\(version)"])
        node.linkUp(peer)
        node.missingLinks.closed(to: peer.name)
        node.suspects?.changeInquests { $0.forget(peer) }
        // First of all that it hears by this link: what it grants depends on it.
        node.tell(.serves, Repertoire(types: actors.slots.taskTypes, queues: node.configuration.takenQueues), to: peer)
        actors.desk.onLoop { $0.tellTypes(to: peer) }
        node.fence.linkUp()
        node.views.reconsider()
        actors.slots.onLoop { $0.peersChanged() }
        actors.queue.onLoop { $0.turn() }
    }

    func linkDown(_ peer: NodeID, _ reason: LinkEnd) {
        node.logger.info("peer disconnected", metadata: ["peer": "\(peer)", "reason": "\(reason)"])
        node.linkDown(peer, isLost: reason == .lost)
        node.missingLinks.opened(to: peer.name, reason, at: node.now)
        // Before anything else happens here: it may begin the same.
        if reason != .goodbye, reason != .closed {
            node.suspectWork(of: peer, isLost: reason == .lost)
        }
        actors.queue.onLoop { $0.linkDown(peer) }
        actors.slots.onLoop { $0.peersChanged() }
        actors.membership.onLoop { $0.handle(.connectionLost(peer)) }
    }

    func processGone(_ peer: NodeID) {
        node.logger.warning("peer process exited", metadata: ["peer": "\(peer)"])
        actors.membership.onLoop { $0.handle(.exitProof(peer)) }
    }

    func peerEvent(_ event: PeerEvent) {
        switch event {
        case .accepted: node.logger.debug("peer connection event", metadata: ["event": "\(event)"])
        case .acceptedEnded(let peer, let reason):
            node.logger.debug("peer connection event", metadata: ["event": "\(event)"])
            if reason == .lost { node.suspectWork(of: peer, isLost: true, isInbound: true) }
        case .dialFailed(let peer, let reason):
            node.missingLinks.opened(to: peer.id.name, reason, at: node.now)
            node.logger.warning(
                "cannot connect to a peer",
                metadata: ["peer": "\(peer.id)", "address": "\(peer.address)", "reason": "\(reason.sentence)"])
        case .rejected(let address, let reason):
            if reason == .overCapacity { node.intrusions.turnedAway(at: node.now) }
            node.ignore(
                "rejected a peer connection from \(address): \(reason.sentence)", at: .link,
                "the connection was closed",
                isComplaint: false)
        case .acceptFailed(let reason):
            node.ignore(
                "cannot accept peer connections: \(reason)", at: .link, "other nodes cannot connect to this node")
        }
    }
}

extension Limits {
    /// The log tells of refused strangers once in so long.
    fileprivate static let refusalInterval = Duration.seconds(60)
}
