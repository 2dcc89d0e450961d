import ApusEventLoop
import ApusPrimitives

/// Who is told what becomes of a connection.
protocol ConnectionOwner: AnyObject {
    /// Hellos were exchanged and accepted.
    func connectionOpened(_ connection: Connection, version: UInt16)
    /// A request or a message; only on connections that were accepted.
    func handleFrame(_ envelope: Envelope, on connection: Connection)
    /// Last call, exactly once, also if it never opened.
    func connectionEnded(_ connection: Connection, _ end: LinkEnd)
}

/// One connection between two nodes, from either side's view.
///
/// - connecting: there is no connection yet. Requests wait. Can transition to: greeting, ended.
/// - greeting: connected; the dialler has said hello and waits for one, the acceptor waits for one and answers it, even
///   if it refuses. Can transition to: open, ended.
/// - open: the dialler sends requests and messages, the acceptor responses; either may say goodbye.
///   Can transition to: ended.
/// - ended: the owner and all askers have been told. What is still to be written (a goodbye, a hello that refuses) is
///   given `LinkTuning.goodbye` to leave; what is still read is dropped.
///
/// `@unchecked`: only touched on the loop.
final class Connection: ByteStreamDelegate, @unchecked Sendable {
    enum Role {
        case dialled(expecting: NodeID?)
        case accepted
    }
    private enum State { case connecting, handshaking, open, ended }

    /// Frames that are taken in one go: then it is somebody else's turn, and nothing more is read until these are done.
    private static let framesPerTurn = 64

    let number: UInt64
    let role: Role
    let links: PeerLinks
    private var owner: (any ConnectionOwner)?
    private var state = State.connecting
    private(set) var stream: (any ByteStream)?
    private var parser = FrameParser()
    private var timer: (any ScheduledAction)?
    /// What `links` has counted of the parser's bytes.
    private var countedBytes = 0

    /// What the other side has said about itself; nil before it did.
    private(set) var peer: Hello?
    /// Where it is, for logs.
    private(set) var remote: Address?

    /// Frames that the next flush writes.
    private var outgoing: [UInt8] = []
    private var isFlushDue = false

    var requests = RequestTable()
    /// Requests (by number) and messages (0) that wait for the link to open, in order.
    var waiting: [(number: UInt32, Frame)] = []
    var waitingBytes = 0
    var deadlineTimer: (timer: any ScheduledAction, at: Instant)?
    var silence = SilenceDetector()
    /// Requests of the other side that we have not answered, and the how manieth each is: numbers come again after 2^32 requests. Some
    /// are never answered, and nobody waits for them any more when they are too old.
    var pendingInboundRequests = Table<UInt32, UInt64>(
        "link_requests", limit: Limits.requestsInFlight, age: Limits.requestTimeout, whenFull: .reject)
    private(set) var inboundRequestCount: UInt64 = 0

    init(number: UInt64, role: Role, owner: any ConnectionOwner, links: PeerLinks) {
        self.number = number
        self.role = role
        self.owner = owner
        self.links = links
    }

    var isOpen: Bool { state == .open }
    var isHandshaking: Bool { state == .handshaking }
    var isAccepted: Bool { if case .accepted = role { true } else { false } }
    /// Whether it is open, or was.
    private(set) var isEstablished = false
    var isEnded: Bool { state == .ended }

    // MARK: Life

    func dial(_ address: Address, on network: any StreamNetwork) {
        remote = address
        links.handleSocketOpened()
        setTimer(links.tuning.connectTimeout) {
            $0.close(.unreachable("connection timed out after \($0.links.tuning.connectTimeout)"))
        }
        stream = network.connect(to: address, delegate: self)
    }

    func adoptStream(_ stream: any ByteStream, from remote: Address?) {
        self.remote = remote
        self.stream = stream
        links.handleSocketOpened()
        stream.setDelegate(self)
        startHandshake()
    }

    func didConnect() {
        guard state == .connecting else { return }
        startHandshake()
        if case .dialled(let expected) = role { sendHello(links.hello(expecting: expected)) }
    }

    private func startHandshake() {
        state = .handshaking
        setTimer(links.tuning.helloTimeout) { $0.close(.noHello) }
        stream?.setReading(true)
    }

    private func setTimer(_ delay: Duration, _ action: @escaping @Sendable (Connection) -> Void) {
        timer?.cancel()
        timer = links.scheduler.schedule(after: delay) { [self] in action(self) }
    }

    func didFail(_ error: SystemError) {
        markEnded(state == .connecting ? LinkEnd(connecting: error) : .lost)
        closeSocket()
        links.runDeliveries()
    }

    func remoteDidFinish() {
        markEnded(.lost)
        closeSocket()
        links.runDeliveries()
    }

    /// Ends it. A peer to which the link was open hears a goodbye if this is our wish and not its fault.
    func close(_ end: LinkEnd) {
        // If we refuse, the other side is to read our hello, which tells it why.
        let isRefused = if case .refused = end { true } else { false }
        let sendsGoodbye = state == .open && (end == .closed || end == .silent || isRefused)
        let isConnected = state != .connecting
        markEnded(end)
        guard stream != nil else { return }
        if sendsGoodbye { outgoing.write(.goodbye, number: 0, Frame(0, [])) }
        guard isConnected, sendsGoodbye || isRefused else { return closeSocket() }
        flush()
        // The other side closes it then, or the time is up.
        stream?.finishWriting()
        setTimer(links.tuning.goodbyeTimeout) { $0.closeSocket() }
    }

    private func closeSocket() {
        guard let stream else { return }
        self.stream = nil
        timer?.cancel()
        timer = nil
        stream.close()
        links.handleSocketClosed()
    }

    /// We have learnt which cluster is ours: a link that began in ignorance may lead to another one.
    func revalidatePeer() {
        guard isOpen, let peer, case .failure(let rejection) = links.hello(expecting: peer.node).negotiate(with: peer)
        else {
            return
        }
        close(.refused(rejection))
    }

    private func markEnded(_ end: LinkEnd) {
        guard state != .ended else { return }
        state = .ended
        timer?.cancel()
        timer = nil
        countIncompleteFrameBytes()
        failRequests(end)
        owner?.connectionEnded(self, end)
        owner = nil
    }

    // MARK: Reading

    func didReceive(_ bytes: UnsafeRawBufferPointer) {
        guard state != .ended else { return }
        silence.recordReceipt(at: links.scheduler.now)
        parser.append(bytes)
        processFrames()
    }

    private func countIncompleteFrameBytes() {
        guard isAccepted else { return }
        let held = isEnded ? 0 : parser.bufferedBytes
        guard held != countedBytes else { return }
        let change = held - countedBytes
        countedBytes = held
        links.adjustIncompleteFrameBytes(by: change)
    }

    /// Of a frame that has not come whole.
    var hasIncompleteFrame: Bool { countedBytes > 0 }

    /// What a frame may have. A stranger may have become a peer since he said hello.
    private func setFrameLimit() {
        guard state == .open, parser.limit < Limits.frameBytes, let peer else { return }
        parser.limit = !isAccepted || links.isPeer(peer.node.name) ? Limits.frameBytes : Limits.unknownPeerFrameBytes
    }

    private func processFrames() {
        defer { countIncompleteFrameBytes() }
        var budget = Self.framesPerTurn
        setFrameLimit()
        do throws(Violation) {
            while state != .ended, let envelope = try parser.next() {
                try dispatchFrame(envelope)
                links.runDeliveries()
                budget -= 1
                guard budget == 0 else { continue }
                stream?.setReading(false)
                return links.scheduler.execute { [self] in
                    guard state != .ended else { return }
                    stream?.setReading(true)
                    processFrames()
                }
            }
        } catch {
            close(.violation(error))
            links.runDeliveries()
        }
    }

    private func dispatchFrame(_ envelope: Envelope) throws(Violation) {
        switch (state, role, envelope.kind) {
        case (.handshaking, _, .hello): try handleHello(envelope.frame.body)
        case (.open, _, .goodbye): close(.goodbye)
        case (.open, .dialled, .response): handleResponse(envelope)
        case (.open, .accepted, .request):
            let now = links.scheduler.now
            inboundRequestCount += 1
            guard pendingInboundRequests.value(of: envelope.number, at: now) == nil,
                pendingInboundRequests.set(envelope.number, to: inboundRequestCount, at: now)
            else { throw .tooManyRequests }
            owner?.handleFrame(envelope, on: self)
        case (.open, .accepted, .message): owner?.handleFrame(envelope, on: self)
        default: throw .unexpected(envelope.kind)
        }
    }

    private func handleHello(_ body: [UInt8]) throws(Violation) {
        let theirs: Hello
        do {
            theirs = try Hello(decoding: body)
        } catch {
            throw .malformedHello("\(error)")
        }
        peer = theirs
        let mine: Hello
        switch role {
        case .dialled(let expected): mine = links.hello(expecting: expected)
        case .accepted:
            guard links.hasCapacity(for: theirs.node.name) else { return close(.overCapacity) }
            mine = links.hello(expecting: theirs.node)
            sendHello(mine)
        }
        switch mine.negotiate(with: theirs) {
        case .failure(let rejection): close(.refused(rejection))
        case .success(let version):
            state = .open
            isEstablished = true
            timer?.cancel()
            timer = nil
            setFrameLimit()
            owner?.connectionOpened(self, version: version)
            sendWaiting()
        }
    }

    // MARK: Writing

    /// Not taken by the system yet.
    var queuedBytes: Int { waitingBytes + outgoing.count + (stream?.queuedBytes ?? 0) }

    private func sendHello(_ hello: Hello) {
        outgoing.write(.hello, number: 0, Frame(0, hello.encoded()))
        flush()
    }

    /// Written with everything else that this turn of the loop says.
    func enqueue(_ kind: FrameKind, number: UInt32, _ frame: Frame) {
        outgoing.write(kind, number: number, frame)
        guard !isFlushDue else { return }
        isFlushDue = true
        links.flushLater(self)
    }

    func flush() {
        isFlushDue = false
        guard !outgoing.isEmpty else { return }
        let bytes = outgoing
        outgoing = []
        stream?.write(bytes)
    }

    func didDrain() {}
}
