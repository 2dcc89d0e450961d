import ApusCLibuv
public import ApusPrimitives
import Glibc

/// An inbound or outbound TCP connection on the loop.
///
/// The states are connecting, open and closed. Writes go directly to the kernel, and bytes that it does not accept are
/// queued. The connection stays open when the peer closes its sending side.
///
/// All methods must be called on the loop. The loop retains the stream until `close`, a failure or shutdown.
public final class TCPStream: ByteStream {
    private enum State { case connecting, open, closed }

    /// The maximum number of bytes copied into one libuv write request when the socket's send buffer is full.
    private static let writeChunkBytes = 64 << 10

    private let loop: EventLoop
    private var delegate: (any ByteStreamDelegate)?
    private var tcp: UnsafeMutablePointer<uv_tcp_t>?
    private var state: State
    private var shutdownHookID = 0
    private var keepAlive: TCPNetwork.KeepAlive?
    private var wantsRead = false
    /// Whether reading is paused until the next turn of the loop.
    private var isReadPaused = false
    /// Buffers that the kernel has not yet accepted. The first `sentBytes` bytes of the first buffer are already sent.
    private var queue: [[UInt8]] = []
    private var sentBytes = 0
    /// Whether a libuv write request for part of the queue is in progress.
    private var isWriting = false
    private var isFinishing = false
    private var hasFinished = false
    /// The number of unsent bytes in the write queue.
    public private(set) var queuedBytes = 0

    /// Opens an outbound connection. All failures, including immediate ones, are reported through `didFail`.
    ///
    /// - Parameter address: A numeric address.
    public convenience init(
        on loop: EventLoop, to address: Address, keepAlive: TCPNetwork.KeepAlive? = nil,
        delegate: any ByteStreamDelegate
    ) {
        self.init(on: loop, state: .connecting)
        self.delegate = delegate
        self.keepAlive = keepAlive
        do throws(SystemError) {
            guard !loop.isShuttingDown else { throw SystemError(operation: "connect to \(address)", code: ESHUTDOWN) }
            let target = try SocketAddress.encode(address)
            let tcp = try openHandle()
            let request = UnsafeMutablePointer<uv_connect_t>.allocate(capacity: 1)
            request.pointee.data = Unmanaged.passRetained(ConnectRequest(self, address)).toOpaque()
            let result = withSocketAddress(target) {
                uv_tcp_connect(request, tcp, $0) { request, status in
                    guard let request else { return }
                    let connectRequest = Unmanaged<ConnectRequest>.fromOpaque(request.pointee.data).takeRetainedValue()
                    request.deallocate()
                    connectRequest.stream.loop.beginTurn()
                    connectRequest.stream.handleConnectResult(status: status, address: connectRequest.address)
                }
            }
            guard result < 0 else { return }
            Unmanaged<ConnectRequest>.fromOpaque(request.pointee.data).release()
            request.deallocate()
            throw SystemError(operation: "connect to \(address)", code: -result)
        } catch {
            loop.executeLater { [self] in closeAndReportError(error) }
        }
    }

    /// Accepts a pending connection from `listener`. The stream does not read until it has a delegate.
    init(on loop: EventLoop, from listener: UnsafeMutablePointer<uv_tcp_t>) throws(SystemError) {
        self.loop = loop
        state = .open
        let tcp = try openHandle()
        let result = uv_accept(uvStream(listener), uvStream(tcp))
        guard result < 0 else { return }
        close()
        throw SystemError(operation: "accept a connection", code: -result)
    }

    private init(on loop: EventLoop, state: State) {
        loop.assertOnLoop()
        self.loop = loop
        self.state = state
    }

    private func openHandle() throws(SystemError) -> UnsafeMutablePointer<uv_tcp_t> {
        let tcp = UnsafeMutablePointer<uv_tcp_t>.allocate(capacity: 1)
        do throws(SystemError) {
            try throwIfUVError(uv_tcp_init(loop.uv, tcp), operation: "open a TCP socket")
        } catch {
            tcp.deallocate()
            throw error
        }
        tcp.pointee.data = Unmanaged.passRetained(self).toOpaque()
        self.tcp = tcp
        shutdownHookID = loop.addShutdownHook { [unowned self] in
            closeAndReportError(SystemError(operation: "keep a connection open", code: ESHUTDOWN))
        }
        return tcp
    }

    /// Sets the delegate of an accepted connection.
    public func setDelegate(_ delegate: any ByteStreamDelegate) {
        loop.assertOnLoop()
        self.delegate = delegate
    }

    /// The peer's address. Nil if the connection is already closed.
    public var remoteAddress: Address? {
        guard let tcp else { return nil }
        // Dropped: the error from `getpeername`, which means that the connection is closed and has no address.
        return try? querySocketAddress { uv_tcp_getpeername(tcp, $0, $1) }
    }

    private func handleConnectResult(status: Int32, address: Address) {
        guard state == .connecting else { return }
        guard status >= 0 else {
            return closeAndReportError(SystemError(operation: "connect to \(address)", code: -status))
        }
        // Detect a socket that has connected to itself. When connecting to a closed local port, the kernel can pick
        // that same port as the source port, and the connection then succeeds.
        // Dropped: the error from `getsockname`, because a lost connection fails again when it is used.
        if let tcp, (try? querySocketAddress { uv_tcp_getsockname(tcp, $0, $1) }) == address {
            return closeAndReportError(SystemError(operation: "connect to \(address)", code: ECONNREFUSED))
        }
        state = .open
        configureSocket(keepAlive: keepAlive)
        delegate?.didConnect()
        if state == .open { flushWriteQueue() }
    }

    /// Disables Nagle's algorithm and, if configured, enables keepalive to detect dead peers.
    func configureSocket(keepAlive: TCPNetwork.KeepAlive?) {
        guard let tcp else { return }
        var descriptor: uv_os_fd_t = -1
        guard uv_fileno(uvHandle(tcp), &descriptor) == 0 else { return }
        // None of these calls can fail on an open socket.
        uv_tcp_nodelay(tcp, 1)
        guard let keepAlive else { return }
        uv_tcp_keepalive(tcp, 1, UInt32(max(1, keepAlive.idle.milliseconds / 1000)))
        for (option, value) in [
            (TCP_KEEPINTVL, Int32(max(1, keepAlive.interval.milliseconds / 1000))),
            (TCP_KEEPCNT, Int32(keepAlive.probes)),
        ] {
            var value = value
            setsockopt(descriptor, Int32(IPPROTO_TCP), option, &value, socklen_t(MemoryLayout<Int32>.size))
        }
    }

    public func setAcknowledgementTimeout(_ timeout: Duration) {
        loop.assertOnLoop()
        var descriptor: uv_os_fd_t = -1
        guard let tcp, uv_fileno(uvHandle(tcp), &descriptor) == 0 else { return }
        var milliseconds = UInt32(clamping: timeout.milliseconds)
        // This call cannot fail on an open socket.
        setsockopt(
            descriptor, Int32(IPPROTO_TCP), TCP_USER_TIMEOUT, &milliseconds, socklen_t(MemoryLayout<UInt32>.size))
    }

    // MARK: - Reading

    /// Enables or disables reading. Does nothing if the state is unchanged.
    public func setReading(_ wantsRead: Bool) {
        loop.assertOnLoop()
        guard state == .open, wantsRead != self.wantsRead else { return }
        self.wantsRead = wantsRead
        if !isReadPaused { startOrStopReading() }
    }

    private func startOrStopReading() {
        guard let tcp else { return }
        if wantsRead {
            uv_read_start(uvStream(tcp), Self.allocCallback, Self.readCallback)
        } else {
            uv_read_stop(uvStream(tcp))
        }
    }

    /// Pauses reading until the next turn. libuv would otherwise read up to 32 buffers from one stream and starve the
    /// others.
    private func pauseReadingUntilNextTurn() {
        guard let tcp, !isReadPaused else { return }
        isReadPaused = true
        uv_read_stop(uvStream(tcp))
        loop.executeLater { [self] in
            isReadPaused = false
            if state == .open, wantsRead { startOrStopReading() }
        }
    }

    private static let allocCallback: uv_alloc_cb = { handle, _, target in
        guard let handle, let data = handle.pointee.data, let target else { return }
        // All streams of the loop share one buffer, which is consumed before the next stream reads.
        let buffer = Unmanaged<TCPStream>.fromOpaque(data).takeUnretainedValue().loop.readBuffer
        target.pointee = uv_buf_init(buffer.baseAddress?.assumingMemoryBound(to: CChar.self), UInt32(buffer.count))
    }

    private static let readCallback: uv_read_cb = { tcp, count, buffer in
        guard let tcp, let data = tcp.pointee.data, count != 0 else { return }
        let stream = Unmanaged<TCPStream>.fromOpaque(data).takeUnretainedValue()
        stream.loop.beginTurn()
        stream.handleRead(byteCountOrError: count, buffer: buffer?.pointee.base)
    }

    private func handleRead(byteCountOrError count: Int, buffer base: UnsafeMutablePointer<CChar>?) {
        guard state == .open else { return }
        if count > 0 {
            if count == loop.readBuffer.count { pauseReadingUntilNextTurn() }
            delegate?.didReceive(UnsafeRawBufferPointer(start: base, count: count))
        } else if count == Int(UV_EOF.rawValue) {
            wantsRead = false
            delegate?.remoteDidFinish()
        } else {
            closeAndReportError(SystemError(operation: "read from a connection", code: Int32(-count)))
        }
    }

    // MARK: - Writing

    public func write(_ bytes: [UInt8]) {
        loop.assertOnLoop()
        guard state != .closed, !isFinishing, !bytes.isEmpty else { return }
        queue.append(bytes)
        queuedBytes += bytes.count
        if state == .open, !isWriting { flushWriteQueue() }
    }

    /// Closes the sending side once all queued bytes are sent. The peer may continue to send.
    public func finishWriting() {
        loop.assertOnLoop()
        guard state != .closed, !isFinishing else { return }
        isFinishing = true
        if state == .open, !isWriting { flushWriteQueue() }
    }

    private func flushWriteQueue() {
        guard let tcp else { return }
        while let first = queue.first {
            let result = first.withUnsafeBytes { bytes in
                var part = Self.uvBuffer(UnsafeRawBufferPointer(rebasing: bytes[sentBytes...]))
                return uv_try_write(uvStream(tcp), &part, 1)
            }
            if result == UV_EAGAIN.rawValue { return startAsyncWrite(first) }
            // Report the error asynchronously, because the delegate must not be called from within `write`.
            guard result >= 0 else {
                isWriting = true
                let error = SystemError(operation: "write to a connection", code: -result)
                return loop.executeLater { [self] in closeAndReportError(error) }
            }
            dequeueSentBytes(count: Int(result))
        }
        guard isFinishing, !hasFinished else { return }
        hasFinished = true
        let request = UnsafeMutablePointer<uv_shutdown_t>.allocate(capacity: 1)
        let result = uv_shutdown(request, uvStream(tcp)) { request, _ in request?.deallocate() }
        if result < 0 { request.deallocate() }
    }

    private func dequeueSentBytes(count bytes: Int) {
        queuedBytes -= bytes
        sentBytes += bytes
        while let first = queue.first, sentBytes >= first.count {
            sentBytes -= first.count
            queue.removeFirst()
        }
    }

    /// Queues the next chunk as an asynchronous libuv write. This is how the stream waits for buffer space, because
    /// libuv signals writability only by completing a write request.
    private func startAsyncWrite(_ bytes: [UInt8]) {
        guard let tcp else { return }
        isWriting = true
        let part = PendingWrite(bytes[sentBytes..<min(bytes.count, sentBytes + Self.writeChunkBytes)], stream: self)
        let result = part.start(on: tcp)
        if result < 0 {
            let error = SystemError(operation: "write to a connection", code: -result)
            loop.executeLater { [self] in closeAndReportError(error) }
        }
    }

    fileprivate func handleWriteCompletion(status: Int32, byteCount bytes: Int) {
        loop.beginTurn()
        guard state == .open else { return }
        guard status >= 0 else {
            return closeAndReportError(SystemError(operation: "write to a connection", code: -status))
        }
        isWriting = false
        dequeueSentBytes(count: bytes)
        flushWriteQueue()
        if queue.isEmpty, state == .open { delegate?.didDrain() }
    }

    fileprivate static func uvBuffer(_ bytes: UnsafeRawBufferPointer) -> uv_buf_t {
        // libuv requires a mutable pointer, but only reads from it.
        uv_buf_init(
            UnsafeMutablePointer(mutating: bytes.baseAddress?.assumingMemoryBound(to: CChar.self)), UInt32(bytes.count))
    }

    // MARK: - Closing

    private func closeAndReportError(_ error: SystemError) {
        guard state != .closed else { return }
        let delegate = delegate
        close()
        delegate?.didFail(error)
    }

    /// Closes the connection immediately and discards queued bytes. No callback follows. Idempotent.
    public func close() {
        loop.assertOnLoop()
        guard state != .closed else { return }
        state = .closed
        delegate = nil
        queue = []
        queuedBytes = 0
        guard let tcp else { return }
        self.tcp = nil
        loop.removeShutdownHook(id: shutdownHookID)
        closeAndRelease(tcp)
    }
}

/// Casts a TCP handle to `uv_stream_t`. This is safe because every libuv stream starts with the fields of
/// `uv_stream_t`.
func uvStream(_ tcp: UnsafeMutablePointer<uv_tcp_t>) -> UnsafeMutablePointer<uv_stream_t> {
    UnsafeMutableRawPointer(tcp).assumingMemoryBound(to: uv_stream_t.self)
}

private final class ConnectRequest {
    let stream: TCPStream
    let address: Address

    init(_ stream: TCPStream, _ address: Address) {
        self.stream = stream
        self.address = address
    }
}

/// A libuv write request and its bytes. The request retains this object until the write completes or the stream is
/// closed.
private final class PendingWrite {
    private let bytes: UnsafeMutableRawBufferPointer
    private let request = UnsafeMutablePointer<uv_write_t>.allocate(capacity: 1)
    private let owner: TCPStream

    init(_ source: ArraySlice<UInt8>, stream: TCPStream) {
        bytes = .allocate(byteCount: source.count, alignment: 1)
        bytes.copyBytes(from: source)
        owner = stream
    }

    deinit {
        bytes.deallocate()
        request.deallocate()
    }

    func start(on tcp: UnsafeMutablePointer<uv_tcp_t>) -> Int32 {
        let retained = Unmanaged.passRetained(self)
        request.pointee.data = retained.toOpaque()
        var part = TCPStream.uvBuffer(UnsafeRawBufferPointer(bytes))
        let result = uv_write(request, uvStream(tcp), &part, 1) { request, status in
            guard let data = request?.pointee.data else { return }
            let part = Unmanaged<PendingWrite>.fromOpaque(data).takeRetainedValue()
            part.owner.handleWriteCompletion(status: status, byteCount: part.bytes.count)
        }
        if result < 0 { retained.release() }
        return result
    }
}
