import ApusEventLoop
import ApusPrimitives
import Glibc

/// TLS over another `ByteStream`, or plaintext if the network's role allows it.
///
/// The stream has these phases:
/// - connecting: The outbound connection is not yet established. Can transition to: handshaking, plain, closed.
/// - undecided: The connection was accepted, and its first byte determines the protocol. Can transition to: waiting,
///   handshaking, plain, rejected, closed.
/// - waiting: The handshake is delayed by the rate limit. Can transition to: handshaking, closed.
/// - handshaking: The TLS handshake is in progress. An outbound stream calls `didConnect` after it. Can transition to:
///   open, closed.
/// - open, plain: Data flows in both directions, and either direction can end first.
/// - rejected: The peer used plaintext and was sent an error response. Further input is discarded.
/// - closed: The final phase.
///
/// Writes are buffered until the handshake completes. Input that arrives while reading is disabled is buffered and
/// delivered first.
///
/// An end of stream without `close_notify` is reported as a normal end, so a killed process looks the same as without
/// TLS. All protocols above this layer delimit their messages, so a truncation cannot go unnoticed.
final class SecureStream: ByteStream, ByteStreamDelegate {
    private enum Phase { case connecting, undecided, waiting, handshaking, open, plain, rejected, closed }

    /// The maximum number of encrypted bytes queued in the underlying stream. Data is encrypted in portions, because
    /// encrypting an 8 MB frame at once would block the event loop for 10 ms.
    static let encryptAheadBytes = 256 << 10
    private static let handshakeByte: UInt8 = 0x16

    private let remote: Address?
    private let isOutbound: Bool
    private let network: SecureNetwork.SharedState
    private var transport: (any ByteStream)?
    private var delegate: (any ByteStreamDelegate)?
    private var session: TLSSession?
    private var phase: Phase
    private var timer: (any ScheduledAction)?

    private var wantsRead = false
    /// Bytes received from the transport that have not been processed yet.
    private var bufferedInput: [UInt8] = []
    /// Whether the peer has finished sending, so that no input follows `bufferedInput`.
    private var hasInputEnded = false
    private var isProcessingInput = false
    private var isInputProcessingScheduled = false

    /// The outgoing buffers that are not yet encrypted. The first `sentBytes` bytes of the first buffer have already
    /// been sent.
    private var unsent: [[UInt8]] = []
    private var sentBytes = 0
    private var unsentBytes = 0
    private var isSendScheduled = false
    private var isFinishing = false
    private var hasFinished = false

    init(remote: Address?, isOutbound: Bool, network: SecureNetwork.SharedState) {
        self.remote = remote
        self.isOutbound = isOutbound
        self.network = network
        phase = isOutbound ? .connecting : .undecided
    }

    var isWaiting: Bool { phase == .waiting }

    var connectionInfo: SecureNetwork.ConnectionInfo? {
        let key = session?.sharedKey?.key?.id
        guard isOutbound || key != nil || phase == .open || phase == .plain else { return nil }
        return SecureNetwork.ConnectionInfo(key: key, remote: remote, isOutbound: isOutbound)
    }

    // MARK: Connection setup

    func dial(_ address: Address, on transportNetwork: any StreamNetwork) {
        do throws(TLSFailure) {
            session = try network.role.makeOutboundSession(to: address)
            transport = transportNetwork.connect(to: address, delegate: self)
        } catch {
            closeAndReportLater(makeError(error))
        }
    }

    func accept(_ inboundStream: any ByteStream) {
        transport = inboundStream
        inboundStream.setDelegate(self)
        inboundStream.setReading(true)
        guard let timeout = network.role.handshakeTimeout else { return }
        timer = network.scheduler.schedule(after: timeout) { [self] in closeAndReport(makeError(code: ETIMEDOUT)) }
    }

    func didConnect() {
        guard phase == .connecting else { return }
        if session == nil { startDataPhase(.plain) } else { phase = .handshaking }
        consumeBufferedInput()
    }

    /// Starts a handshake that the rate limit has delayed.
    func resumeHandshake() {
        guard phase == .waiting else { return }
        beginHandshake()
        consumeBufferedInput()
    }

    private func detectProtocol(firstByte first: UInt8) {
        guard first != Self.handshakeByte else {
            phase = .waiting
            if network.role.tryAdmitHandshake(of: self) { beginHandshake() }
            return
        }
        switch network.role.decisionForPlaintextConnection(from: remote) {
        case .accept: startDataPhase(.plain)
        case .close: closeAndReport(makeError(TLSFailure("the client did not start a TLS handshake")))
        case .respond(let response):
            // Send the error response and close only the sending side. A full close would reset the connection if more
            // data arrived, and the client would lose the response.
            phase = .rejected
            transport?.write(response)
            transport?.finishWriting()
        }
    }

    private func beginHandshake() {
        do throws(TLSFailure) {
            session = try network.role.makeInboundSession()
            phase = .handshaking
        } catch {
            closeAndReport(makeError(error))
        }
    }

    private func continueHandshake(consuming bytes: inout UnsafeRawBufferPointer, in session: TLSSession) {
        do throws(TLSFailure) {
            let isComplete = try session.tryCompleteHandshake(consuming: &bytes)
            if isComplete { try session.sharedKey?.verifyKeyWasUsed(in: session) }
            flushSessionOutput()
            if isComplete { startDataPhase(.open) }
        } catch {
            // Send the TLS alert, so that the peer learns why the handshake failed.
            flushSessionOutput()
            network.role.reportHandshakeFailure(of: session, with: remote, failure: error)
            closeAndReport(makeError(error))
        }
    }

    private func startDataPhase(_ newPhase: Phase) {
        guard phase != .closed else { return }
        phase = newPhase
        timer?.cancel()
        timer = nil
        let hadWaited = !unsent.isEmpty
        sendPendingBytes()
        if isOutbound, phase == newPhase { delegate?.didConnect() }
        if hadWaited { notifyIfDrained() }
    }

    // MARK: Reading

    func setDelegate(_ delegate: any ByteStreamDelegate) { self.delegate = delegate }

    func setReading(_ wantsRead: Bool) {
        guard wantsRead != self.wantsRead else { return }
        self.wantsRead = wantsRead
        pauseOrResumeReading()
    }

    func didReceive(_ bytes: UnsafeRawBufferPointer) {
        guard !bufferedInput.isEmpty else { return consumeReceivedBytes(bytes) }
        bufferedInput += bytes
        consumeBufferedInput()
    }

    func remoteDidFinish() {
        switch phase {
        case .open, .plain:
            hasInputEnded = true
            consumeBufferedInput()
        case .connecting, .undecided, .waiting, .handshaking, .rejected: didFail(makeError(code: ECONNRESET))
        case .closed: break
        }
    }

    private func consumeBufferedInput() {
        exchange(&bufferedInput, with: []).withUnsafeBytes { consumeReceivedBytes($0) }
    }

    /// Passes received bytes to protocol detection, the handshake or decryption, depending on the current phase.
    /// Buffers the bytes that cannot be consumed yet.
    private func consumeReceivedBytes(_ bytes: UnsafeRawBufferPointer) {
        var remaining = bytes
        isProcessingInput = true
        if phase == .undecided, let first = remaining.first { detectProtocol(firstByte: first) }
        if phase == .handshaking, let session { continueHandshake(consuming: &remaining, in: session) }
        if phase == .open, let session { decryptAndDeliver(&remaining, using: session) }
        if phase == .plain, wantsRead, !remaining.isEmpty {
            delegate?.didReceive(exchange(&remaining, with: UnsafeRawBufferPointer(start: nil, count: 0)))
        }
        if hasInputEnded, remaining.isEmpty, wantsRead, phase != .closed {
            wantsRead = false
            delegate?.remoteDidFinish()
        }
        isProcessingInput = false
        guard phase != .closed, phase != .rejected else { return }
        if !remaining.isEmpty { bufferedInput = Array(remaining) }
        pauseOrResumeReading()
    }

    private func decryptAndDeliver(_ bytes: inout UnsafeRawBufferPointer, using session: TLSSession) {
        while phase == .open, wantsRead, !bytes.isEmpty {
            let (count, stop) = session.decrypt(&bytes, into: network.plaintextBuffer)
            flushSessionOutput()
            if count > 0 { delegate?.didReceive(UnsafeRawBufferPointer(rebasing: network.plaintextBuffer[..<count])) }
            switch stop {
            case .bufferFull: continue
            case .needsInput: return
            case .ended:
                hasInputEnded = true
                bytes = UnsafeRawBufferPointer(start: nil, count: 0)
            case .failed(let failure): return closeAndReport(makeError(failure))
            }
        }
    }

    private func pauseOrResumeReading() {
        guard !isProcessingInput else { return }
        switch phase {
        case .connecting, .rejected, .closed: break
        case .undecided, .handshaking: transport?.setReading(true)
        // Keep reading to detect a disconnect, so that no handshake is wasted on a client that has left.
        case .waiting: transport?.setReading(bufferedInput.count < TLSSession.recordBytes)
        case .open, .plain:
            let hasBacklog = !bufferedInput.isEmpty || hasInputEnded
            transport?.setReading(wantsRead && !hasBacklog)
            guard wantsRead, hasBacklog, !isInputProcessingScheduled else { return }
            isInputProcessingScheduled = true
            network.scheduler.executeLater { [self] in
                isInputProcessingScheduled = false
                if wantsRead { consumeBufferedInput() }
            }
        }
    }

    // MARK: Writing

    var queuedBytes: Int { unsentBytes + (transport?.queuedBytes ?? 0) }

    func write(_ bytes: [UInt8]) {
        guard phase != .closed, !isFinishing, !bytes.isEmpty else { return }
        if phase == .plain { return transport?.write(bytes) ?? () }
        unsent.append(bytes)
        unsentBytes += bytes.count
        if !isSendScheduled { sendPendingBytes() }
    }

    func finishWriting() {
        isFinishing = true
        if !isSendScheduled { sendPendingBytes() }
    }

    func didDrain() {
        sendPendingBytes()
        notifyIfDrained()
    }

    func setAcknowledgementTimeout(_ limit: Duration) { transport?.setAcknowledgementTimeout(limit) }

    private func sendPendingBytes() {
        guard phase == .open || phase == .plain, let transport else { return }
        if let session {
            do throws(TLSFailure) {
                try encryptPendingBytes(upTo: Self.encryptAheadBytes - transport.queuedBytes, using: session)
            } catch {
                return closeAndReportLater(makeError(error))
            }
        } else {
            for bytes in exchange(&unsent, with: []) { transport.write(bytes) }
            unsentBytes = 0
        }
        let finishes = unsent.isEmpty && isFinishing && !hasFinished
        if finishes { session?.sendCloseNotify() }
        flushSessionOutput()
        if finishes {
            hasFinished = true
            transport.finishWriting()
        }
        // Schedule the next send only if the underlying stream has no queued bytes. Otherwise that stream calls
        // `didDrain` later, which continues sending.
        guard !unsent.isEmpty, transport.queuedBytes == 0, !isSendScheduled else { return }
        isSendScheduled = true
        network.scheduler.executeLater { [self] in
            isSendScheduled = false
            didDrain()
        }
    }

    private func encryptPendingBytes(upTo limit: Int, using session: TLSSession) throws(TLSFailure) {
        var budget = limit
        while budget > 0, let first = unsent.first {
            let count = min(budget, first.count - sentBytes)
            try first[sentBytes..<sentBytes + count].withUnsafeBytes { part in
                Result { () throws(TLSFailure) in try session.encrypt(part) }
            }.get()
            budget -= count
            unsentBytes -= count
            sentBytes += count
            guard sentBytes == first.count else { continue }
            sentBytes = 0
            unsent.removeFirst()
        }
    }

    private func flushSessionOutput() {
        guard let bytes = session?.takeBytesToSend(), !bytes.isEmpty else { return }
        transport?.write(bytes)
    }

    private func notifyIfDrained() {
        if phase == .open || phase == .plain, queuedBytes == 0 { delegate?.didDrain() }
    }

    // MARK: Closing

    func didFail(_ error: SystemError) {
        if phase == .handshaking, let session, error.code == ECONNRESET || error.code == EPIPE {
            network.role.reportHandshakeFailure(of: session, with: remote, failure: nil)
        }
        closeAndReport(error)
    }

    func close() {
        delegate = nil
        tearDown()
    }

    private func closeAndReport(_ error: SystemError) {
        tearDown()
        exchange(&delegate, with: nil)?.didFail(error)
    }

    /// Closes the stream and reports the error asynchronously. Used for failures during a call from the stream's owner.
    private func closeAndReportLater(_ error: SystemError) {
        tearDown()
        network.scheduler.executeLater { [self] in closeAndReport(error) }
    }

    private func tearDown() {
        guard phase != .closed else { return }
        phase = .closed
        timer?.cancel()
        timer = nil
        transport?.close()
        (transport, session, bufferedInput, unsent, unsentBytes) = (nil, nil, [], [], 0)
    }

    private func makeError(_ failure: TLSFailure) -> SystemError {
        makeError(code: EPROTO, advice: failure.description)
    }

    private func makeError(code: Int32, advice: String = "") -> SystemError {
        SystemError(operation: "use TLS with \(remote?.description ?? "a client")", code: code, advice: advice)
    }
}
