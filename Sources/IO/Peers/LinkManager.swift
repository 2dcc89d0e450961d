import ApusEventLoop
import ApusPrimitives

/// Manages a node's links to its peers, on the event loop. `PeerLinks` documents the operations.
///
/// Each node of a pair dials the other. A node sends its requests on the link that it dialed, and receives the
/// responses on the same link. This costs one extra socket per pair, but avoids having to resolve simultaneous dials.
///
/// All frames of one event loop turn are sent in a single write per link, after the loop's queued jobs.
final class LinkManager: ConnectionOwner {
    private enum Phase { case notStarted, running, closed }
    private typealias Response = (frame: Frame, connection: UInt64, number: UInt32, sequence: UInt64)

    let scheduler: any Scheduler
    let tuning: LinkTuning
    let deliveries: DeliveryQueue
    let openSockets = OpenSockets()
    var linkCounters = LinkCounters()
    private let network: any StreamNetwork
    private let address: Address
    private var random: SeededGenerator
    /// The template for this node's handshake messages. Its `expected` field (the intended receiver) is nil here, and
    /// `makeHello` fills that field in for each connection.
    private var identity: Hello

    private var phase = Phase.notStarted
    private var listener: (any StreamListener)?
    private var desiredPeers: [Peer] = []
    private var desiredNames: Set<NodeName> = []  // Bound: one entry per member.
    private var outbound: [NodeID: OutboundLink] = [:]  // Bound: one entry per member.
    /// Inbound connections and temporary single-request connections, by connection number.
    /// Bound: at most `LinkTuning.inboundLinks` plus `temporaryLinks`.
    private var otherConnections: [UInt64: Connection] = [:]
    private var acceptedCount = 0
    /// Bytes buffered for incomplete frames on inbound connections.
    private var incompleteFrameBytes = 0
    private var temporaryCount = 0
    private var lastNumber: UInt64 = 0
    private var flushes: [Connection] = []
    /// Shared by every `PeerReply`, so that a request needs no `LoopBound` of its own.
    private lazy var sendResponse: @Sendable (Response) -> Void = scheduler.bind { [weak self] in
        self?.otherConnections[$0.connection]?.sendResponse(
            $0.frame, requestNumber: $0.number, arrivalSequence: $0.sequence)
    }

    init(_ settings: PeerLinks.Settings, on network: any StreamNetwork, scheduler: any Scheduler) {
        precondition(settings.clusterName.utf8.count <= Limits.nameBytes, "The cluster name is too long.")
        self.network = network
        self.scheduler = scheduler
        address = settings.address
        deliveries = DeliveryQueue(scheduler: scheduler)
        tuning = settings.tuning
        identity = Hello(
            versions: settings.versions, clusterName: settings.clusterName, cluster: settings.cluster,
            node: settings.node, expected: nil)
        random = SeededGenerator(seed: settings.seed)
    }

    func makeHello(expecting peer: NodeID?) -> Hello {
        var hello = identity
        hello.expected = peer
        return hello
    }

    // MARK: Lifecycle

    func startListening(delegate: any PeerDelegate) throws(PeerError) -> Address {
        guard phase == .notStarted else {
            throw .cannotListen(address, "the listener was already started or shut down")
        }
        do throws(SystemError) {
            let listener = try network.listen(
                at: address, onAccept: { [weak self] in self?.accept($0, from: $1) },
                onFailure: { [weak self] error in
                    self?.deliveries.enqueue { $0?.handlePeerEvent(.acceptFailed("\(error)")) }
                })
            self.listener = listener
            deliveries.setDelegate(delegate)
            phase = .running
            dialDesiredPeers()
            return listener.localAddress
        } catch {
            throw .cannotListen(address, "\(error)")
        }
    }

    func shutdown(_ completion: @escaping () -> Void) {
        closeAllLinks()
        // Sockets stay open for up to `tuning.goodbyeTimeout` to send their goodbyes.
        openSockets.whenAllClosed { [self] in finishShutdown(completion) }
    }

    /// Closes the listener. This is the last step of shutdown, so that a peer that finds the port closed has already
    /// received the goodbye frame and does not assume a crash.
    private func finishShutdown(_ completion: @escaping () -> Void) {
        listener?.close()
        listener = nil
        scheduler.executeLater { [self] in
            deliveries.setDelegate(nil)
            completion()
        }
    }

    func closeAllLinks() {
        guard phase != .closed else { return }
        phase = .closed
        desiredPeers = []
        for id in outbound.keys.indexSorted() { outbound[id]?.close() }
        outbound = [:]
        for number in otherConnections.keys.indexSorted() { otherConnections[number]?.close(reason: .closed) }
    }

    // MARK: Peers and requests

    func setIdentity(_ node: NodeID, cluster: ClusterID?) {
        guard phase != .closed, node != identity.node || cluster != identity.cluster else { return }
        let isRenamed = node != identity.node
        identity.node = node
        identity.cluster = cluster
        dialDesiredPeers()
        // If the node ID has changed, reconnect every link. If the node has only learned its cluster ID, close only the
        // links to peers that are now incompatible.
        for id in outbound.keys.indexSorted() {
            isRenamed ? outbound[id]?.reconnect() : outbound[id]?.closeIfPeerIsIncompatible()
        }
        for number in otherConnections.keys.indexSorted() {
            isRenamed
                ? otherConnections[number]?.close(reason: .closed)
                : otherConnections[number]?.closeIfPeerIsIncompatible()
        }
    }

    func setPeers(_ peers: [Peer]) {
        guard phase != .closed else { return }
        desiredPeers = peers.indexSorted { $0.id < $1.id }
        desiredNames = Set(peers.map(\.id.name))
        dialDesiredPeers()
    }

    private func dialDesiredPeers() {
        guard phase == .running else { return }
        let kept = Set(desiredPeers.lazy.filter { $0.id != self.identity.node })
        for id in outbound.keys.indexSorted() {
            if let link = outbound[id], !kept.contains(link.peer) { outbound.removeValue(forKey: id)?.close() }
        }
        for peer in desiredPeers where peer.id != identity.node && outbound[peer.id] == nil {
            outbound[peer.id] = OutboundLink(to: peer, links: self, seed: random.next())
        }
    }

    func request(
        _ frame: Frame, to peer: NodeID, within timeout: Duration, _ completion: @escaping PeerCompletion
    ) {
        func failRequest(with error: PeerError) { deliveries.enqueue { _ in completion(.failure(error)) } }
        guard frame.body.count <= Envelope.maxBodyBytes else {
            return failRequest(with: .tooLarge(bytes: frame.body.count))
        }
        guard phase == .running else { return failRequest(with: .shutDown) }
        guard let link = outbound[peer] else {
            return failRequest(with: desiredPeers.contains { $0.id == peer } ? .unreachable(.closed) : .unknownPeer)
        }
        guard link.queuedBytes + frame.queuedBytes <= tuning.queueBytes else { return failRequest(with: .overloaded) }
        link.sendRequest(frame, deadline: deadline(after: timeout), completion)
    }

    func request(
        _ frame: Frame, at address: Address, within timeout: Duration,
        _ completion: @escaping (Result<IdentifiedResponse, PeerError>) -> Void
    ) {
        func failRequest(with error: PeerError) { deliveries.enqueue { _ in completion(.failure(error)) } }
        guard frame.body.count <= Envelope.maxBodyBytes else {
            return failRequest(with: .tooLarge(bytes: frame.body.count))
        }
        guard phase == .running else { return failRequest(with: .shutDown) }
        guard temporaryCount < tuning.temporaryLinks else { return failRequest(with: .overloaded) }
        temporaryCount += 1
        let connection = makeConnection(.dialled(expecting: nil), owner: self)
        otherConnections[connection.number] = connection
        connection.sendRequest(frame, deadline: deadline(after: timeout), caller: .address(completion))
        connection.dial(address, on: network)
    }

    func send(_ frame: Frame, to peer: NodeID) -> Bool {
        guard phase == .running, frame.body.count <= Envelope.maxBodyBytes, let link = outbound[peer],
            link.queuedBytes + frame.queuedBytes <= tuning.queueBytes
        else { return false }
        return link.trySendMessage(frame)
    }

    func queuedBytes(to peer: NodeID) -> Int { outbound[peer]?.queuedBytes ?? 0 }

    private func deadline(after timeout: Duration) -> Instant {
        scheduler.now + min(max(timeout, .zero), Limits.requestTimeout)
    }

    var counters: LinkCounters { phase == .running ? linkCounters : LinkCounters() }

    // MARK: Connections

    var count: Int { outbound.count + otherConnections.count }

    func closeConnections(atMost count: Int, where isUnwanted: (any ByteStream) -> Bool) {
        let all = outbound.values.compactMap(\.connection) + otherConnections.values
        let unwanted = all.filter { !$0.isEnded && $0.stream.map(isUnwanted) == true }
        for connection in unwanted.indexSorted(by: { $0.number < $1.number }).prefix(count) {
            connection.close(reason: .closed)
        }
    }

    func makeConnection(_ role: Connection.Role, owner: any ConnectionOwner) -> Connection {
        lastNumber += 1
        return Connection(number: lastNumber, role: role, owner: owner, links: self)
    }

    func dial(_ connection: Connection, to address: Address) { connection.dial(address, on: network) }

    /// Accepts an inbound connection, and enforces the connection limit.
    private func accept(_ stream: any ByteStream, from remote: Address?) {
        guard phase == .running else { return stream.close() }
        let connection = makeConnection(.accepted, owner: self)
        acceptedCount += 1
        otherConnections[connection.number] = connection
        connection.adoptStream(stream, from: remote)
        guard acceptedCount > tuning.inboundLinks else { return }
        // Cluster nodes start the handshake immediately, so evict the oldest connection that has not completed its
        // handshake. This may be the new connection.
        let silent = otherConnections.values.filter { $0.isHandshaking && $0.isAccepted }.min { $0.number < $1.number }
        (silent ?? connection).close(reason: .overCapacity)
    }

    // MARK: Limits for unknown nodes

    /// Returns whether `name` is among the peers that were passed to `setPeers`. The process generation is ignored,
    /// because a peer may have just restarted.
    func isPeer(_ name: NodeName) -> Bool { desiredNames.contains(name) }

    /// Returns whether an inbound link from the named node can be accepted. Known peers are always accepted. Links from
    /// other nodes are limited to `LinkTuning.foreignLinks`.
    func canAcceptInboundLink(from name: NodeName) -> Bool {
        isPeer(name)
            || otherConnections.values.count { $0.isOpen && $0.isAccepted && !isPeer($0) } < tuning.foreignLinks
    }

    private func isPeer(_ connection: Connection) -> Bool { connection.peer.map { isPeer($0.node.name) } ?? false }

    /// Adds `change` to the total bytes buffered for incomplete frames. If the total exceeds its limit, closes the
    /// connection whose incomplete frame has been idle the longest, because healthy peers complete their frames
    /// quickly.
    func adjustIncompleteFrameBytes(by change: Int) {
        incompleteFrameBytes += change
        guard change > 0, incompleteFrameBytes > tuning.incompleteFrameBytes else { return }
        let stalled = otherConnections.values.filter(\.hasIncompleteFrame).min {
            ($0.silence.receivedAt ?? .zero, $0.number) < ($1.silence.receivedAt ?? .zero, $1.number)
        }
        stalled?.close(reason: .violation(.unfinishedFrame))
    }

    func completeRequest(of caller: RequestCaller, with result: Result<Frame, PeerError>, from connection: Connection) {
        switch caller {
        case .peer(let completion): deliveries.enqueue { _ in completion(result) }
        case .address(let completion):
            let response = result.flatMap { frame -> Result<IdentifiedResponse, PeerError> in
                // A response always follows the handshake, so the peer's identity is known here.
                guard let peer = connection.peer else { return .failure(.unreachable(.noHello)) }
                return .success(IdentifiedResponse(peer: peer.node, cluster: peer.cluster, frame: frame))
            }
            deliveries.enqueue { _ in completion(response) }
            connection.close(reason: .closed)
        }
    }

    // MARK: ConnectionOwner, for inbound and temporary connections

    func connectionDidOpen(_ connection: Connection, protocolVersion: UInt16) {
        guard case .accepted = connection.role, let peer = connection.peer else { return }
        linkCounters.accepted += 1
        deliveries.enqueue { $0?.handlePeerEvent(.accepted(peer.node)) }
    }

    func didReceiveFrame(_ envelope: Envelope, on connection: Connection) {
        guard let peer = connection.peer?.node else { return }
        if envelope.kind == .message { return deliveries.enqueue { $0?.received(message: envelope.frame, from: peer) } }
        let (number, sequence) = (envelope.number, connection.inboundRequests.lastSequence)
        let reply: PeerReply = { [sendResponse, connection = connection.number] frame in
            sendResponse((frame, connection, number, sequence))
        }
        deliveries.enqueue { $0?.received(request: envelope.frame, from: peer, reply: reply) }
    }

    func connectionDidEnd(_ connection: Connection, reason end: LinkEnd) {
        otherConnections[connection.number] = nil
        guard case .accepted = connection.role else {
            temporaryCount -= 1
            return
        }
        acceptedCount -= 1
        if connection.isEstablished, let peer = connection.peer {
            deliveries.enqueue { $0?.handlePeerEvent(.acceptedEnded(peer.node, end)) }
        } else {
            let remote = connection.remote?.description ?? "unknown"
            deliveries.enqueue { $0?.handlePeerEvent(.rejected(from: remote, end)) }
        }
        linkCounters.recordLinkEnd(end, wasEstablished: connection.isEstablished)
    }

    // MARK: Flushing and delivery

    func scheduleFlush(of connection: Connection) {
        flushes.append(connection)
        guard flushes.count == 1 else { return }
        scheduler.execute(in: .send) { [self] in flush() }
    }

    func flush() {
        let due = flushes
        flushes = []
        for connection in due { connection.flushOutgoingFrames() }
    }
}

extension LinkEnd {
    /// Classifies the error of a failed connection attempt.
    init(connecting error: SystemError) {
        self = error.isConnectionRefused ? .connectionRefused : .unreachable("\(error)")
    }
}
