import ApusEventLoop
import ApusPrimitives

/// Receives the lifecycle events and inbound frames of a connection.
protocol ConnectionOwner: AnyObject {
    /// Called when both sides have exchanged and accepted their handshake (hello) frames.
    func connectionDidOpen(_ connection: Connection, protocolVersion: UInt16)
    /// Called for each request or one-way message. Only inbound connections receive these frames.
    func didReceiveFrame(_ envelope: Envelope, on connection: Connection)
    /// Called exactly once when the connection ends, even if it never opened. No other callback follows.
    func connectionDidEnd(_ connection: Connection, reason: LinkEnd)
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
final class Connection: ByteStreamDelegate {
    enum Role {
        case dialled(expecting: NodeID?)
        case accepted
    }
    private enum State { case connecting, handshaking, open, ended }

    /// The number of frames dispatched before yielding to the event loop. Reading from the socket pauses until
    /// dispatching resumes.
    private static let framesPerTurn = 64

    let number: UInt64
    let role: Role
    let links: LinkManager
    private var owner: (any ConnectionOwner)?
    private var state = State.connecting
    private(set) var stream: (any ByteStream)?
    private var parser = FrameParser()
    private var timer: (any ScheduledAction)?
    /// The number of bytes that this connection has buffered for an incomplete frame, as last reported to `LinkManager`,
    /// which keeps the total for the node.
    private var countedBytes = 0

    /// The peer's handshake message, or nil until it has arrived.
    private(set) var peer: Hello?
    /// The peer's address, for logging.
    private(set) var remote: Address?

    /// The encoded frames that the next flush writes.
    private var outgoing: [UInt8] = []
    private var isFlushDue = false

    var requests = RequestTable()
    /// The requests and one-way messages queued until the connection opens, in order. `number` is the request number,
    /// or 0 for a message.
    var waiting: [(number: UInt32, Frame)] = []
    var waitingBytes = 0
    var deadlineTimer: (timer: any ScheduledAction, at: Instant)?
    var silence = SilenceDetector()
    var inboundRequests = InboundRequests()

    init(number: UInt64, role: Role, owner: any ConnectionOwner, links: LinkManager) {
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
        replaceTimeout(after: links.tuning.connectTimeout) {
            $0.close(reason: .unreachable("connection timed out after \($0.links.tuning.connectTimeout)"))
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
        replaceTimeout(after: links.tuning.helloTimeout) { $0.close(reason: .noHello) }
        stream?.setReading(true)
    }

    private func replaceTimeout(after delay: Duration, _ action: @escaping (Connection) -> Void) {
        timer?.cancel()
        timer = links.scheduler.schedule(after: delay) { [self] in action(self) }
    }

    func didFail(_ error: SystemError) {
        transitionToEnded(reason: state == .connecting ? LinkEnd(connecting: error) : .lost)
        closeSocket()
        links.deliveries.runPendingCallbacks()
    }

    func remoteDidFinish() {
        transitionToEnded(reason: .lost)
        closeSocket()
        links.deliveries.runPendingCallbacks()
    }

    /// Closes the connection. If the connection is open and this node is closing it deliberately, a goodbye frame is
    /// sent first. No goodbye is sent after a protocol error.
    func close(reason: LinkEnd) {
        // A rejected peer must still receive this node's handshake message, so that the peer can work out why it was
        // rejected.
        let isRefused = if case .refused = reason { true } else { false }
        let sendsGoodbye = state == .open && (reason == .closed || reason == .silent || isRefused)
        let isConnected = state != .connecting
        transitionToEnded(reason: reason)
        guard stream != nil else { return }
        if sendsGoodbye { outgoing.appendEncodedFrame(kind: .goodbye, requestNumber: 0, Frame(0, [])) }
        guard isConnected, sendsGoodbye || isRefused else { return closeSocket() }
        flushOutgoingFrames()
        // The socket is closed when the peer closes its side or the timeout passes.
        stream?.finishWriting()
        replaceTimeout(after: links.tuning.goodbyeTimeout) { $0.closeSocket() }
    }

    private func closeSocket() {
        guard let stream else { return }
        self.stream = nil
        timer?.cancel()
        timer = nil
        stream.close()
        links.openSockets.recordClosed()
    }

    /// Closes the connection if the peer's handshake is no longer acceptable. Called after this node has learned its
    /// cluster ID, because the peer may belong to another cluster.
    func closeIfPeerIsIncompatible() {
        guard isOpen, let peer,
            case .failure(let rejection) = links.makeHello(expecting: peer.node).negotiateVersion(with: peer)
        else {
            return
        }
        close(reason: .refused(rejection))
    }

    private func transitionToEnded(reason: LinkEnd) {
        guard state != .ended else { return }
        state = .ended
        timer?.cancel()
        timer = nil
        reportIncompleteFrameBytes()
        failPendingRequests(reason: reason)
        owner?.connectionDidEnd(self, reason: reason)
        owner = nil
    }

    // MARK: Reading

    func didReceive(_ bytes: UnsafeRawBufferPointer) {
        guard state != .ended else { return }
        silence.recordBytesReceived(at: links.scheduler.now)
        parser.append(bytes)
        dispatchBufferedFrames()
    }

    private func reportIncompleteFrameBytes() {
        guard isAccepted else { return }
        let held = isEnded ? 0 : parser.bufferedBytes
        guard held != countedBytes else { return }
        let change = held - countedBytes
        countedBytes = held
        links.adjustIncompleteFrameBytes(by: change)
    }

    /// Whether this inbound connection has buffered part of a frame.
    var hasIncompleteFrame: Bool { countedBytes > 0 }

    /// Updates the maximum size of inbound frames. A node that is not a known peer gets a smaller limit. Called on each
    /// read, because the remote node may have become a peer since the handshake.
    private func refreshMaxFrameSize() {
        guard state == .open, parser.limit < Limits.frameBytes, let peer else { return }
        parser.limit = !isAccepted || links.isPeer(peer.node.name) ? Limits.frameBytes : Limits.unknownPeerFrameBytes
    }

    private func dispatchBufferedFrames() {
        defer { reportIncompleteFrameBytes() }
        var budget = Self.framesPerTurn
        refreshMaxFrameSize()
        do throws(Violation) {
            while state != .ended, let envelope = try parser.nextFrame() {
                try dispatchFrame(envelope)
                links.deliveries.runPendingCallbacks()
                budget -= 1
                guard budget == 0 else { continue }
                stream?.setReading(false)
                return links.scheduler.executeLater { [self] in
                    guard state != .ended else { return }
                    stream?.setReading(true)
                    dispatchBufferedFrames()
                }
            }
        } catch {
            close(reason: .violation(error))
            links.deliveries.runPendingCallbacks()
        }
    }

    private func dispatchFrame(_ envelope: Envelope) throws(Violation) {
        switch (state, role, envelope.kind) {
        case (.handshaking, _, .hello): try completeHandshake(withPeerHello: envelope.frame.body)
        case (.open, _, .goodbye): close(reason: .goodbye)
        case (.open, .dialled, .response): completeRequest(withResponse: envelope)
        case (.open, .accepted, .request):
            guard inboundRequests.tryAddRequest(number: envelope.number, at: links.scheduler.now) else {
                throw .tooManyRequests
            }
            owner?.didReceiveFrame(envelope, on: self)
        case (.open, .accepted, .message): owner?.didReceiveFrame(envelope, on: self)
        default: throw .unexpected(envelope.kind)
        }
    }

    private func completeHandshake(withPeerHello body: [UInt8]) throws(Violation) {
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
            guard links.canAcceptInboundLink(from: theirs.node.name) else { return close(reason: .overCapacity) }
            mine = links.makeHello(expecting: theirs.node)
            sendHello(mine)
        }
        switch mine.negotiateVersion(with: theirs) {
        case .failure(let rejection): close(reason: .refused(rejection))
        case .success(let version):
            state = .open
            isEstablished = true
            timer?.cancel()
            timer = nil
            refreshMaxFrameSize()
            owner?.connectionDidOpen(self, protocolVersion: version)
            sendFramesQueuedBeforeOpen()
        }
    }

    // MARK: Writing

    /// The number of outgoing bytes that the kernel has not accepted yet.
    var queuedBytes: Int { waitingBytes + outgoing.count + (stream?.queuedBytes ?? 0) }

    private func sendHello(_ hello: Hello) {
        outgoing.appendEncodedFrame(kind: .hello, requestNumber: 0, Frame(0, hello.encoded()))
        flushOutgoingFrames()
    }

    /// Queues a frame. All frames of one event loop turn are written together.
    func enqueueFrame(kind: FrameKind, requestNumber: UInt32, _ frame: Frame) {
        outgoing.appendEncodedFrame(kind: kind, requestNumber: requestNumber, frame)
        guard !isFlushDue else { return }
        isFlushDue = true
        links.scheduleFlush(of: self)
    }

    func flushOutgoingFrames() {
        isFlushDue = false
        guard !outgoing.isEmpty else { return }
        let bytes = outgoing
        outgoing = []
        stream?.write(bytes)
    }

    func didDrain() {}
}
