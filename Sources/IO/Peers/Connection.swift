import ApusEventLoop
import ApusPrimitives

/// Receives the lifecycle events and inbound frames of a connection.
protocol ConnectionOwner: AnyObject {
    /// Called when both sides have exchanged and accepted their hellos.
    func connectionOpened(_ connection: Connection, version: UInt16)
    /// Called for each request or message. Only accepted connections receive them.
    func handleFrame(_ envelope: Envelope, on connection: Connection)
    /// Called last and exactly once, even if the connection never opened.
    func connectionEnded(_ connection: Connection, _ end: LinkEnd)
}

/// One end of a connection between two nodes. Its states are:
///
/// - `connecting`: The socket is not connected yet, and requests are queued. Next state: `handshaking` or `ended`.
/// - `handshaking`: The dialer has sent its hello and waits for one. The acceptor waits for a hello and replies with
///   its own, even if it rejects the peer. Next state: `open` or `ended`.
/// - `open`: The dialer sends requests and messages, and the acceptor sends responses. Either side may send a goodbye.
///   Next state: `ended`.
/// - `ended`: The owner and all callers have been notified. A final goodbye or hello has `LinkTuning.goodbyeTimeout` to
///   be written. Further input is dropped.
///
/// `@unchecked`: accessed only on the event loop.
final class Connection: ByteStreamDelegate, @unchecked Sendable {
    enum Role {
        case dialled(expecting: NodeID?)
        case accepted
    }
    private enum State { case connecting, handshaking, open, ended }

    /// The number of frames processed before yielding to the event loop. Reading pauses until processing resumes.
    private static let framesPerTurn = 64

    let number: UInt64
    let role: Role
    let links: PeerLinks
    private var owner: (any ConnectionOwner)?
    private var state = State.connecting
    private(set) var stream: (any ByteStream)?
    private var parser = FrameParser()
    private var timer: (any ScheduledAction)?
    /// The parser's buffered bytes that are included in the total of `links`.
    private var countedBytes = 0

    /// The peer's hello, or nil until it has arrived.
    private(set) var peer: Hello?
    /// The peer's address, for logging.
    private(set) var remote: Address?

    /// The encoded frames that the next flush writes.
    private var outgoing: [UInt8] = []
    private var isFlushDue = false

    var requests = RequestTable()
    /// The requests and messages that wait for the link to open, in order. Messages have the number 0.
    var waiting: [(number: UInt32, Frame)] = []
    var waitingBytes = 0
    var deadlineTimer: (timer: any ScheduledAction, at: Instant)?
    var silence = SilenceDetector()
    var inboundRequests = InboundRequests()

    init(number: UInt64, role: Role, owner: any ConnectionOwner, links: PeerLinks) {
        self.number = number
        self.role = role
        self.owner = owner
        self.links = links
    }

    var isOpen: Bool { state == .open }
    var isHandshaking: Bool { state == .handshaking }
    var isAccepted: Bool { if case .accepted = role { true } else { false } }
    /// Whether the connection has ever been open.
    private(set) var isEstablished = false
    var isEnded: Bool { state == .ended }

    // MARK: Lifecycle

    func dial(_ address: Address, on network: any StreamNetwork) {
        remote = address
        links.openSockets.recordOpened()
        setTimer(links.tuning.connectTimeout) {
            $0.close(.unreachable("connection timed out after \($0.links.tuning.connectTimeout)"))
        }
        stream = network.connect(to: address, delegate: self)
    }

    func adoptStream(_ stream: any ByteStream, from remote: Address?) {
        self.remote = remote
        self.stream = stream
        links.openSockets.recordOpened()
        stream.setDelegate(self)
        startHandshake()
    }

    func didConnect() {
        guard state == .connecting else { return }
        startHandshake()
        if case .dialled(let expected) = role { sendHello(links.makeHello(expecting: expected)) }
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
        links.deliveries.run()
    }

    func remoteDidFinish() {
        markEnded(.lost)
        closeSocket()
        links.deliveries.run()
    }

    /// Closes the connection. An open link sends a goodbye first if this node chose to close it, rather than reacting
    /// to a protocol error.
    func close(_ end: LinkEnd) {
        // A rejected peer must still receive this node's hello, from which it derives the reason.
        let isRefused = if case .refused = end { true } else { false }
        let sendsGoodbye = state == .open && (end == .closed || end == .silent || isRefused)
        let isConnected = state != .connecting
        markEnded(end)
        guard stream != nil else { return }
        if sendsGoodbye { outgoing.write(.goodbye, number: 0, Frame(0, [])) }
        guard isConnected, sendsGoodbye || isRefused else { return closeSocket() }
        flush()
        // The socket is closed when the peer closes its side or the timeout passes.
        stream?.finishWriting()
        setTimer(links.tuning.goodbyeTimeout) { $0.closeSocket() }
    }

    private func closeSocket() {
        guard let stream else { return }
        self.stream = nil
        timer?.cancel()
        timer = nil
        stream.close()
        links.openSockets.recordClosed()
    }

    /// Checks the peer's hello again after this node has learned its cluster ID, because the link may lead to another
    /// cluster.
    func revalidatePeer() {
        guard isOpen, let peer,
            case .failure(let rejection) = links.makeHello(expecting: peer.node).negotiate(with: peer)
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
        failPendingRequests(reason: end)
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

    /// Whether this inbound connection has buffered part of a frame.
    var hasIncompleteFrame: Bool { countedBytes > 0 }

    /// Sets the maximum frame size. It is reevaluated on each read, because an unknown node may have become a peer
    /// since its hello.
    private func setFrameLimit() {
        guard state == .open, parser.limit < Limits.frameBytes, let peer else { return }
        parser.limit = !isAccepted || links.isPeer(peer.node.name) ? Limits.frameBytes : Limits.unknownPeerFrameBytes
    }

    private func processFrames() {
        defer { countIncompleteFrameBytes() }
        var budget = Self.framesPerTurn
        setFrameLimit()
        do throws(Violation) {
            while state != .ended, let envelope = try parser.nextFrame() {
                try dispatchFrame(envelope)
                links.deliveries.run()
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
            links.deliveries.run()
        }
    }

    private func dispatchFrame(_ envelope: Envelope) throws(Violation) {
        switch (state, role, envelope.kind) {
        case (.handshaking, _, .hello): try handleHello(envelope.frame.body)
        case (.open, _, .goodbye): close(.goodbye)
        case (.open, .dialled, .response): handleResponse(envelope)
        case (.open, .accepted, .request):
            guard inboundRequests.tryAddRequest(number: envelope.number, at: links.scheduler.now) else {
                throw .tooManyRequests
            }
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
        case .dialled(let expected): mine = links.makeHello(expecting: expected)
        case .accepted:
            guard links.hasCapacity(for: theirs.node.name) else { return close(.overCapacity) }
            mine = links.makeHello(expecting: theirs.node)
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
            sendFramesQueuedBeforeOpen()
        }
    }

    // MARK: Writing

    /// The bytes that the kernel has not accepted yet.
    var queuedBytes: Int { waitingBytes + outgoing.count + (stream?.queuedBytes ?? 0) }

    private func sendHello(_ hello: Hello) {
        outgoing.write(.hello, number: 0, Frame(0, hello.encoded()))
        flush()
    }

    /// Queues a frame. All frames of one event loop turn are written together.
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
