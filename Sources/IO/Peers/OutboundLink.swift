import ApusEventLoop
import ApusPrimitives

/// The link that we keep to one peer: dials, dials again, and finds out whether a lost peer's process has ended.
///
/// - connected: there is a `Connection`, open or on its way. Frames go to it; it keeps them until it opens.
/// - waiting: between two dials. Frames fail at once, with the reason of the last failure.
/// - ended: wanted no more.
///
/// Proof that the process has ended: an open connection was lost (reset or closed without a goodbye), and a dial within
/// `LinkTuning.proof` of that is refused. A process listens as long as it lives, and says goodbye when it ends in
/// order, so only a killed one shows both.
///
/// `@unchecked`: only touched on the loop.
final class OutboundLink: ConnectionOwner, @unchecked Sendable {
    private enum State {
        case connected(Connection)
        case waiting(LinkEnd, any ScheduledAction)
        case ended
    }

    let peer: Peer
    private let links: PeerLinks
    private var state = State.ended
    private var redial: RedialBackoff
    /// When the link opened; nil if it is not open.
    private var openedAt: Instant?
    private var exitProofDeadline: Instant?
    private var reportedFailure: LinkEnd?

    init(to peer: Peer, links: PeerLinks, seed: UInt64) {
        self.peer = peer
        self.links = links
        redial = RedialBackoff(seed: seed)
        // The first dial of the series is now.
        _ = redial.nextDelay()
        dial()
    }

    var connection: Connection? { if case .connected(let connection) = state { connection } else { nil } }
    var queuedBytes: Int { connection?.queuedBytes ?? 0 }

    func request(_ frame: Frame, deadline: Instant, _ completion: @escaping PeerCompletion) {
        switch state {
        case .connected(let connection): connection.request(frame, deadline: deadline, .peer(completion))
        case .waiting(let reason, _): links.enqueueDelivery { _ in completion(.failure(.unreachable(reason))) }
        case .ended: links.enqueueDelivery { _ in completion(.failure(.unreachable(.closed))) }
        }
    }

    /// - Returns: false if it certainly will not arrive.
    func send(_ frame: Frame) -> Bool {
        guard case .connected(let connection) = state else { return false }
        connection.send(frame)
        return true
    }

    private func dial() {
        let connection = links.makeConnection(.dialled(expecting: peer.id), owner: self)
        state = .connected(connection)
        links.dial(connection, peer.address)
    }

    /// Our identity has changed: the peer has to hear the new one.
    func reconnect() { connection?.close(.closed) }

    /// We have learnt our cluster's id.
    func revalidatePeer() { connection?.revalidatePeer() }

    func close() {
        let last = state
        state = .ended
        switch last {
        case .connected(let connection):
            connection.close(.closed)
            if openedAt != nil { links.enqueueDelivery { [peer] in $0?.linkDown(peer.id, .closed) } }
            openedAt = nil
        case .waiting(_, let timer): timer.cancel()
        case .ended: break
        }
    }

    // MARK: ConnectionOwner

    func connectionOpened(_ connection: Connection, version: UInt16) {
        openedAt = links.scheduler.now
        exitProofDeadline = nil
        reportedFailure = nil
        links.enqueueDelivery { [peer] in $0?.linkUp(peer.id, version: version) }
    }

    /// Diallers are asked nothing: `Connection` treats it as a violation.
    func handleFrame(_ envelope: Envelope, on connection: Connection) {}

    func connectionEnded(_ connection: Connection, _ end: LinkEnd) {
        guard case .connected(let current) = state, current === connection else { return }
        let now = links.scheduler.now
        let wasOpen = openedAt != nil
        if let openedAt {
            redial.recordLinkEnd(after: now - openedAt)
            self.openedAt = nil
            links.enqueueDelivery { [peer] in $0?.linkDown(peer.id, end) }
        }
        evaluateLinkEnd(end, wasOpen: wasOpen, now: now)
        // Never from here: the connection is still ending.
        let timer = links.scheduler.schedule(after: redial.nextDelay()) { [self] in
            guard case .waiting = state else { return }
            dial()
        }
        state = .waiting(end, timer)
    }

    private func evaluateLinkEnd(_ end: LinkEnd, wasOpen: Bool, now: Instant) {
        if wasOpen {
            exitProofDeadline = end == .lost ? now + links.tuning.exitProofWindow : nil
            return
        }
        if end != reportedFailure {
            reportedFailure = end
            links.enqueueDelivery { [peer] in $0?.peerEvent(.dialFailed(peer, end)) }
        }
        if end == .connectionRefused, let limit = exitProofDeadline {
            exitProofDeadline = nil
            if now <= limit { links.enqueueDelivery { [peer] in $0?.processGone(peer.id) } }
        }
    }
}
