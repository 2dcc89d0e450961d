public import ApusEventLoop
public import ApusPrimitives

/// The links of a node, on its loop: over TCP, or over a simulated network, by the same rules.
///
/// Of two nodes each dials the other: what A asks travels on the link that A dialled, and the answers come back on it.
/// That is one socket more per pair than needed, and for it there is never a question which of two simultaneous dials
/// wins.
///
/// What one turn of the loop says leaves together: a write for each link, after the jobs that the loop already has.
///
/// `@unchecked`: only touched on the loop, but for `init`.
public final class PeerLinks: PeerTransport, ConnectionOwner, @unchecked Sendable {
    public struct Settings: Sendable {
        /// Port 0: any that is free.
        public var address: Address
        public var clusterName: String
        public var node: NodeID
        /// Nil until the node has learnt it.
        public var cluster: ClusterID?
        public var versions = VersionRange.current
        public var tuning = LinkTuning()
        /// For the jitter of redials.
        public var seed: UInt64

        public init(address: Address, clusterName: String, node: NodeID, cluster: ClusterID?, seed: UInt64) {
            self.address = address
            self.clusterName = clusterName
            self.node = node
            self.cluster = cluster
            self.seed = seed
        }
    }

    private enum Phase { case notStarted, running, closed }

    let scheduler: any Scheduler
    let tuning: LinkTuning
    var linkCounters = LinkCounters()
    private let network: any StreamNetwork
    private let address: Address
    private let clusterName: String
    private let versions: VersionRange
    private var random: SeededGenerator
    private var node: NodeID
    private var cluster: ClusterID?

    private var phase = Phase.notStarted
    private var listener: (any StreamListener)?
    private var delegate: (any PeerDelegate)?
    private var desiredPeers: [Peer] = []
    private var desiredNames: Set<NodeName> = []  // Bound: members.
    private var outbound: [NodeID: OutboundLink] = [:]  // Bound: members.
    /// Those that others have dialled, and those for one request.
    private var otherConnections: [UInt64: Connection] = [:]  // Bound: `LinkTuning.inboundLinks` and `temporaryLinks`.
    private var acceptedCount = 0
    /// Of frames on links of others that have not come whole.
    private var incompleteFrameBytes = 0
    private var temporaryCount = 0
    private var lastNumber: UInt64 = 0
    /// Connections whose socket is open, also those whose link has ended.
    private var openSockets = 0
    private var onAllClosed: (() -> Void)?
    private var flushes: [Connection] = []
    private var deliveries: [((any PeerDelegate)?) -> Void] = []
    private var isDelivering = false

    public init(_ settings: Settings, on network: any StreamNetwork, scheduler: any Scheduler) {
        precondition(settings.clusterName.utf8.count <= Limits.nameBytes, "The cluster name is too long.")
        self.network = network
        self.scheduler = scheduler
        address = settings.address
        clusterName = settings.clusterName
        versions = settings.versions
        tuning = settings.tuning
        node = settings.node
        cluster = settings.cluster
        random = SeededGenerator(seed: settings.seed)
    }

    func hello(expecting peer: NodeID?) -> Hello {
        Hello(versions: versions, clusterName: clusterName, cluster: cluster, node: node, expected: peer)
    }

    // MARK: Life

    public func start(delegate: any PeerDelegate) async throws(PeerError) -> Address {
        let result = await onLoop { links in Result { () throws(PeerError) in try links.listen(delegate) } }
        return try result.get()
    }

    private func listen(_ delegate: any PeerDelegate) throws(PeerError) -> Address {
        guard phase == .notStarted else {
            throw .cannotListen(address, "the listener was already started or shut down")
        }
        do throws(SystemError) {
            let listener = try network.listen(
                at: address, onAccept: { [weak self] in self?.accept($0, from: $1) },
                onFailure: { [weak self] error in self?.enqueueDelivery { $0?.peerEvent(.acceptFailed("\(error)")) } })
            self.listener = listener
            self.delegate = delegate
            phase = .running
            dialDesiredPeers()
            return listener.localAddress
        } catch {
            throw .cannotListen(address, "\(error)")
        }
    }

    public func shutdown() async {
        await withCheckedContinuation { continuation in
            scheduler.execute { [self] in
                closeAllLinks()
                // A goodbye is given `tuning.goodbye` to leave.
                guard openSockets > 0 else { return finishShutdown { continuation.resume() } }
                let before = onAllClosed
                onAllClosed = { [self] in
                    before?()
                    finishShutdown { continuation.resume() }
                }
            }
        }
    }

    /// Last of all: a peer that finds nobody listening has heard the goodbye.
    private func finishShutdown(_ done: @escaping @Sendable () -> Void) {
        listener?.close()
        listener = nil
        scheduler.execute { [self] in
            delegate = nil
            done()
        }
    }

    /// Ends every link; whatever is asked for fails, from now on at once.
    package func closeAllLinks() {
        guard phase != .closed else { return }
        phase = .closed
        desiredPeers = []
        for id in outbound.keys.sorted() { outbound[id]?.close() }
        outbound = [:]
        for number in otherConnections.keys.sorted() { otherConnections[number]?.close(.closed) }
    }

    private func onLoop<Value: Sendable>(_ body: @escaping @Sendable (PeerLinks) -> Value) async -> Value {
        await withCheckedContinuation { continuation in
            scheduler.execute { continuation.resume(returning: body(self)) }
        }
    }

    // MARK: PeerTransport

    public func setIdentity(_ node: NodeID, cluster: ClusterID?) {
        guard phase != .closed, node != self.node || cluster != self.cluster else { return }
        let isRenamed = node != self.node
        self.node = node
        self.cluster = cluster
        dialDesiredPeers()
        // A node that has only learnt its cluster's id stays who it was to those it talks to.
        for id in outbound.keys.sorted() { isRenamed ? outbound[id]?.reconnect() : outbound[id]?.revalidatePeer() }
        for number in otherConnections.keys.sorted() {
            isRenamed ? otherConnections[number]?.close(.closed) : otherConnections[number]?.revalidatePeer()
        }
    }

    public func setPeers(_ peers: [Peer]) {
        guard phase != .closed else { return }
        desiredPeers = peers.sorted { $0.id < $1.id }
        desiredNames = Set(peers.map(\.id.name))
        dialDesiredPeers()
    }

    private func dialDesiredPeers() {
        guard phase == .running else { return }
        let kept = Set(desiredPeers.lazy.filter { $0.id != self.node })
        for id in outbound.keys.sorted() {
            if let link = outbound[id], !kept.contains(link.peer) { outbound.removeValue(forKey: id)?.close() }
        }
        for peer in desiredPeers where peer.id != node && outbound[peer.id] == nil {
            outbound[peer.id] = OutboundLink(to: peer, links: self, seed: random.next())
        }
    }

    public func request(
        _ frame: Frame, to peer: NodeID, within limit: Duration, _ completion: @escaping PeerCompletion
    ) {
        func fail(_ error: PeerError) { enqueueDelivery { _ in completion(.failure(error)) } }
        guard frame.body.count <= Envelope.maxBodyBytes else { return fail(.tooLarge(bytes: frame.body.count)) }
        guard phase == .running else { return fail(.shutDown) }
        guard let link = outbound[peer] else {
            return fail(desiredPeers.contains { $0.id == peer } ? .unreachable(.closed) : .unknownPeer)
        }
        guard link.queuedBytes + frame.queuedBytes <= tuning.queueBytes else { return fail(.overloaded) }
        link.request(frame, deadline: deadline(limit), completion)
    }

    public func request(
        _ frame: Frame, at address: Address, within limit: Duration,
        _ completion: @escaping @Sendable (Result<IdentifiedResponse, PeerError>) -> Void
    ) {
        func fail(_ error: PeerError) { enqueueDelivery { _ in completion(.failure(error)) } }
        guard frame.body.count <= Envelope.maxBodyBytes else { return fail(.tooLarge(bytes: frame.body.count)) }
        guard phase == .running else { return fail(.shutDown) }
        guard temporaryCount < tuning.temporaryLinks else { return fail(.overloaded) }
        temporaryCount += 1
        let connection = makeConnection(.dialled(expecting: nil), owner: self)
        otherConnections[connection.number] = connection
        connection.request(frame, deadline: deadline(limit), .address(completion))
        connection.dial(address, on: network)
    }

    @discardableResult
    public func send(_ frame: Frame, to peer: NodeID) -> Bool {
        guard phase == .running, frame.body.count <= Envelope.maxBodyBytes, let link = outbound[peer],
            link.queuedBytes + frame.queuedBytes <= tuning.queueBytes
        else { return false }
        return link.send(frame)
    }

    public func queuedBytes(to peer: NodeID) -> Int { outbound[peer]?.queuedBytes ?? 0 }

    private func deadline(_ limit: Duration) -> Instant {
        scheduler.now + min(max(limit, .zero), Limits.requestTimeout)
    }

    /// What happened since the start; nothing before it and after the end.
    public func counters() async -> LinkCounters {
        await onLoop { links in links.phase == .running ? links.linkCounters : LinkCounters() }
    }

    // MARK: Connections

    /// Links to peers, and all other connections.
    public var count: Int { outbound.count + otherConnections.count }

    /// Ends connections with a goodbye, so that nobody takes it for the end of a process. Links to peers are dialled again.
    public func close(atMost count: Int = .max, where isUnwanted: (any ByteStream) -> Bool) {
        let all = outbound.values.compactMap(\.connection) + otherConnections.values
        let unwanted = all.filter { !$0.isEnded && $0.stream.map(isUnwanted) == true }
        for connection in unwanted.sorted(by: { $0.number < $1.number }).prefix(count) { connection.close(.closed) }
    }

    func makeConnection(_ role: Connection.Role, owner: any ConnectionOwner) -> Connection {
        lastNumber += 1
        return Connection(number: lastNumber, role: role, owner: owner, links: self)
    }

    func dial(_ connection: Connection, _ address: Address) { connection.dial(address, on: network) }

    /// Somebody has connected.
    private func accept(_ stream: any ByteStream, from remote: Address?) {
        guard phase == .running else { return stream.close() }
        let connection = makeConnection(.accepted, owner: self)
        acceptedCount += 1
        otherConnections[connection.number] = connection
        connection.adoptStream(stream, from: remote)
        guard acceptedCount > tuning.inboundLinks else { return }
        // Nodes say hello at once. So the oldest gives way that has said nothing, which may be this one.
        let silent = otherConnections.values.filter { $0.isHandshaking && $0.isAccepted }.min { $0.number < $1.number }
        (silent ?? connection).close(.overCapacity)
    }

    // MARK: Strangers

    /// Whether this node keeps a link to a process of that name, too. Which generation it is does not matter: a peer may have just
    /// started again.
    func isPeer(_ name: NodeName) -> Bool { desiredNames.contains(name) }

    /// Whether one who says hello may stay: peers may, and of the others a few.
    func hasCapacity(for name: NodeName) -> Bool {
        isPeer(name)
            || otherConnections.values.count { $0.isOpen && $0.isAccepted && !isPeer($0) } < tuning.foreignLinks
    }

    private func isPeer(_ connection: Connection) -> Bool { connection.peer.map { isPeer($0.node.name) } ?? false }

    /// What a peer sends comes whole soon. So of too many halves that one is given up of which nothing came for the longest time.
    func adjustIncompleteFrameBytes(by change: Int) {
        incompleteFrameBytes += change
        guard change > 0, incompleteFrameBytes > tuning.incompleteFrameBytes else { return }
        let stalled = otherConnections.values.filter(\.hasIncompleteFrame).min {
            ($0.silence.receivedAt ?? .zero, $0.number) < ($1.silence.receivedAt ?? .zero, $1.number)
        }
        stalled?.close(.violation(.unfinishedFrame))
    }

    func handleSocketOpened() { openSockets += 1 }

    func handleSocketClosed() {
        openSockets -= 1
        guard openSockets == 0, let onAllClosed else { return }
        self.onAllClosed = nil
        onAllClosed()
    }

    func completeRequest(_ caller: RequestCaller, _ result: Result<Frame, PeerError>, from connection: Connection) {
        switch caller {
        case .peer(let completion): enqueueDelivery { _ in completion(result) }
        case .address(let completion):
            let response = result.flatMap { frame -> Result<IdentifiedResponse, PeerError> in
                // It has answered, so it has said hello.
                guard let peer = connection.peer else { return .failure(.unreachable(.noHello)) }
                return .success(IdentifiedResponse(peer: peer.node, cluster: peer.cluster, frame: frame))
            }
            enqueueDelivery { _ in completion(response) }
            connection.close(.closed)
        }
    }

    // MARK: ConnectionOwner, for those that others dialled and those for one request

    func connectionOpened(_ connection: Connection, version: UInt16) {
        guard case .accepted = connection.role, let peer = connection.peer else { return }
        linkCounters.accepted += 1
        enqueueDelivery { $0?.peerEvent(.accepted(peer.node)) }
    }

    func handleFrame(_ envelope: Envelope, on connection: Connection) {
        guard let peer = connection.peer?.node else { return }
        if envelope.kind == .message { return enqueueDelivery { $0?.received(message: envelope.frame, from: peer) } }
        let (number, sequence) = (envelope.number, connection.inboundRequestCount)
        let reply: PeerReply = { [weak self, connection = connection.number] frame in
            self?.otherConnections[connection]?.sendResponse(frame, number: number, sequence: sequence)
        }
        enqueueDelivery { $0?.received(request: envelope.frame, from: peer, reply: reply) }
    }

    func connectionEnded(_ connection: Connection, _ end: LinkEnd) {
        otherConnections[connection.number] = nil
        guard case .accepted = connection.role else {
            temporaryCount -= 1
            return
        }
        acceptedCount -= 1
        if connection.isEstablished, let peer = connection.peer {
            enqueueDelivery { $0?.peerEvent(.acceptedEnded(peer.node, end)) }
        } else {
            let remote = connection.remote?.description ?? "unknown"
            enqueueDelivery { $0?.peerEvent(.rejected(from: remote, end)) }
        }
        linkCounters.count(end, established: connection.isEstablished)
    }

    // MARK: Turns

    func flushLater(_ connection: Connection) {
        flushes.append(connection)
        guard flushes.count == 1 else { return }
        scheduler.execute(in: .send) { [self] in flush() }
    }

    public func flush() {
        let due = flushes
        flushes = []
        for connection in due { connection.flush() }
    }

    /// Tells the delegate, or one that asked, but never from within a call of theirs: at the end of the event of a
    /// connection that it belongs to (`deliver`), or after the loop's other jobs.
    func enqueueDelivery(_ delivery: @escaping ((any PeerDelegate)?) -> Void) {
        deliveries.append(delivery)
        guard deliveries.count == 1, !isDelivering else { return }
        scheduler.execute { [self] in runDeliveries() }
    }

    /// Only as the last thing that an event of the loop does.
    func runDeliveries() {
        guard !isDelivering, !deliveries.isEmpty else { return }
        isDelivering = true
        while !deliveries.isEmpty {
            let batch = deliveries
            deliveries = []
            for delivery in batch { delivery(delegate) }
        }
        isDelivering = false
    }
}

extension LinkEnd {
    /// Why a connection could not be made.
    init(connecting error: SystemError) {
        self = error.isConnectionRefused ? .connectionRefused : .unreachable("\(error)")
    }
}
