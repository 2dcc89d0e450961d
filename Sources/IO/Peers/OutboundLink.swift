import ApusEventLoop
import ApusPrimitives

/// The outbound link to one peer. Dials, redials, and detects whether a lost peer's process has exited. Its states are:
///
/// - `connected`: A `Connection` exists, and queues frames until it is open.
/// - `waiting`: The link is between two dials. Frames fail immediately, with the reason of the last failure.
/// - `ended`: The link is no longer needed.
///
/// An exit is proven if an open connection is reset or closed without a goodbye, and a dial within
/// `LinkTuning.exitProofWindow` finds the port closed. A process listens for as long as it runs, and sends a goodbye
/// when it shuts down cleanly, so only a killed process shows both signs.
final class OutboundLink: ConnectionOwner {
    private enum State {
        case connected(Connection)
        case waiting(LinkEnd, any ScheduledAction)
        case ended
    }

    let peer: Peer
    private let links: LinkManager
    private var state = State.ended
    private var redial: RedialBackoff
    /// The time at which the link opened, or nil if it is not open.
    private var openedAt: Instant?
    private var exitProofDeadline: Instant?
    private var reportedFailure: LinkEnd?

    init(to peer: Peer, links: LinkManager, seed: UInt64) {
        self.peer = peer
        self.links = links
        redial = RedialBackoff(seed: seed)
        // Discard the first backoff delay, which is zero, because the first connection attempt starts right here.
        _ = redial.nextDelay()
        dial()
    }

    var connection: Connection? { if case .connected(let connection) = state { connection } else { nil } }
    var queuedBytes: Int { connection?.queuedBytes ?? 0 }

    func sendRequest(_ frame: Frame, deadline: Instant, _ completion: @escaping PeerCompletion) {
        switch state {
        case .connected(let connection): connection.sendRequest(frame, deadline: deadline, caller: .peer(completion))
        case .waiting(let reason, _): links.deliveries.enqueue { _ in completion(.failure(.unreachable(reason))) }
        case .ended: links.deliveries.enqueue { _ in completion(.failure(.unreachable(.closed))) }
        }
    }

    /// Queues a one-way message. Returns false if there is no connection, in which case the message is dropped.
    func trySendMessage(_ frame: Frame) -> Bool {
        guard case .connected(let connection) = state else { return false }
        connection.sendMessage(frame)
        return true
    }

    private func dial() {
        let connection = links.makeConnection(.dialled(expecting: peer.id), owner: self)
        state = .connected(connection)
        links.dial(connection, to: peer.address)
    }

    /// Closes the connection, which triggers a reconnect whose handshake gives the peer this node's new identity.
    func reconnect() { connection?.close(reason: .closed) }

    /// Closes the connection if the peer's handshake is no longer acceptable. Called after this node has learned its
    /// cluster ID.
    func closeIfPeerIsIncompatible() { connection?.closeIfPeerIsIncompatible() }

    func close() {
        let last = state
        state = .ended
        switch last {
        case .connected(let connection):
            connection.close(reason: .closed)
            if openedAt != nil { links.deliveries.enqueue { [peer] in $0?.linkDidClose(to: peer.id, reason: .closed) } }
            openedAt = nil
        case .waiting(_, let timer): timer.cancel()
        case .ended: break
        }
    }

    // MARK: ConnectionOwner

    func connectionDidOpen(_ connection: Connection, protocolVersion: UInt16) {
        openedAt = links.scheduler.now
        exitProofDeadline = nil
        reportedFailure = nil
        links.deliveries.enqueue { [peer] in $0?.linkDidOpen(to: peer.id, protocolVersion: protocolVersion) }
    }

    /// Never called, because `Connection` treats a request on a dialed connection as a protocol violation.
    func didReceiveFrame(_ envelope: Envelope, on connection: Connection) {}

    func connectionDidEnd(_ connection: Connection, reason end: LinkEnd) {
        guard case .connected(let current) = state, current === connection else { return }
        let now = links.scheduler.now
        let wasOpen = openedAt != nil
        if let openedAt {
            redial.recordLinkEnd(after: now - openedAt)
            self.openedAt = nil
            links.deliveries.enqueue { [peer] in $0?.linkDidClose(to: peer.id, reason: end) }
        }
        reportDialFailureOrPeerExit(after: end, wasOpen: wasOpen, now: now)
        // Never redial synchronously, because the old connection is still shutting down.
        let timer = links.scheduler.schedule(after: redial.nextDelay()) { [self] in
            guard case .waiting = state else { return }
            dial()
        }
        state = .waiting(end, timer)
    }

    private func reportDialFailureOrPeerExit(after end: LinkEnd, wasOpen: Bool, now: Instant) {
        if wasOpen {
            exitProofDeadline = end == .lost ? now + links.tuning.exitProofWindow : nil
            return
        }
        if end != reportedFailure {
            reportedFailure = end
            links.deliveries.enqueue { [peer] in $0?.handlePeerEvent(.dialFailed(peer, end)) }
        }
        if end == .connectionRefused, let limit = exitProofDeadline {
            exitProofDeadline = nil
            if now <= limit { links.deliveries.enqueue { [peer] in $0?.peerProcessExited(peer.id) } }
        }
    }
}
