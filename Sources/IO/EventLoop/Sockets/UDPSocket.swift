import ApusCLibuv
public import ApusPrimitives
import Glibc

/// A UDP socket on the loop.
///
/// Datagrams go directly to the kernel if possible, and are otherwise queued in libuv, up to `backlogBytes`. Beyond
/// that they are dropped and counted, as the network itself might drop them. Errors never close the socket.
///
/// The socket receives ICMP errors (IP_RECVERR), and passes the destination of an undeliverable datagram to
/// `onUnreachable`. The kernel returns such an error from the next call, whatever that call's destination is, and
/// stores the details in an error queue that keeps the socket ready until it is read. The error queue is therefore read
/// whenever a call fails or the socket wakes up without data.
///
/// All methods must be called on the loop. Callbacks run on the loop, and never from within a call to this type. The
/// loop retains the socket until `close` or shutdown.
///
/// `@unchecked`: the node's actors share this libuv handle. `send` and `close` verify that they run on the loop.
public final class UDPSocket: @unchecked Sendable {
    /// The maximum number of bytes queued in libuv.
    public static let backlogBytes = 1 << 20
    /// The maximum size of a received datagram. Larger datagrams are dropped and counted.
    public static let receiveBytes = 65_536
    /// The maximum number of attempts to send one datagram. A send can fail with an ICMP error that an earlier datagram
    /// caused, so a send that fails with such an error is retried.
    private static let sendAttempts = 4
    /// The maximum number of errors read per turn. Any others keep the socket ready and are read in the next turn.
    private static let errorBatchSize = 64

    /// Datagram counts since the socket was opened.
    public struct Counters: Hashable, Sendable {
        public var received: UInt64 = 0
        /// Datagrams passed to the kernel.
        public var sent: UInt64 = 0
        /// Datagrams dropped because the send backlog was full.
        public var dropped: UInt64 = 0
        /// Datagrams that could not be sent because of an error.
        public var failed: UInt64 = 0
        /// Received datagrams that were larger than the buffer.
        public var truncated: UInt64 = 0
        /// ICMP errors received.
        public var unreachable: UInt64 = 0
    }

    public typealias Receiver = (ArraySlice<UInt8>, Address) -> Void

    /// The bound address. If port 0 was requested, this contains the assigned port.
    public let localAddress: Address
    public private(set) var counters = Counters()

    private let loop: EventLoop
    private let receiveHandler: Receiver
    private let unreachableHandler: (Address, SystemError) -> Void
    private let buffer: UnsafeMutableRawBufferPointer
    private var udp: UnsafeMutablePointer<uv_udp_t>?
    private var shutdownHookID = 0
    private var isErrorReadScheduled = false
    /// Whether a datagram has been received since the socket last woke up.
    private var hasDelivered = false

    /// Opens and binds the socket. Must be called on the loop.
    ///
    /// - Parameters:
    ///   - address: A numeric address. Port 0 selects any free port.
    ///   - onReceive: Receives each datagram, which may be empty, and its sender.
    ///   - onUnreachable: Receives the destination of an undeliverable datagram and the error, such as ECONNREFUSED
    ///     (the port is closed) or EHOSTUNREACH.
    public init(
        on loop: EventLoop, bind address: Address, onReceive: @escaping Receiver,
        onUnreachable: @escaping (Address, SystemError) -> Void = { _, _ in }
    ) throws(SystemError) {
        loop.assertOnLoop()
        guard !loop.isShuttingDown else { throw SystemError(operation: "open a UDP socket", code: ESHUTDOWN) }
        let target = try SocketAddress.encode(address)
        let udp = UnsafeMutablePointer<uv_udp_t>.allocate(capacity: 1)
        do throws(SystemError) {
            try throwIfUVError(uv_udp_init(loop.uv, udp), operation: "open a UDP socket")
        } catch {
            udp.deallocate()
            throw error
        }
        do throws(SystemError) {
            let flags = UInt32(UV_UDP_LINUX_RECVERR.rawValue)
            try throwIfUVError(
                withSocketAddress(target) { uv_udp_bind(udp, $0, flags) }, operation: "bind UDP \(address)")
            localAddress = try querySocketAddress { uv_udp_getsockname(udp, $0, $1) }
        } catch {
            udp.pointee.data = nil
            uv_close(uvHandle(udp)) { UnsafeMutableRawPointer($0)?.deallocate() }
            throw error
        }
        self.loop = loop
        self.udp = udp
        receiveHandler = onReceive
        unreachableHandler = onUnreachable
        buffer = .allocate(byteCount: Self.receiveBytes, alignment: 16)
        udp.pointee.data = Unmanaged.passRetained(self).toOpaque()
        shutdownHookID = loop.addShutdownHook { [unowned self] in close() }
        // This call fails only if the socket is closed or already receiving.
        uv_udp_recv_start(udp, Self.allocCallback, Self.receiveCallback)
    }

    deinit { buffer.deallocate() }

    /// Sends a datagram. Failures are counted, not thrown.
    public func send(_ bytes: [UInt8], to address: Address) {
        loop.assertOnLoop()
        guard let udp else { return }
        let target: sockaddr_storage
        do throws(SystemError) { target = try SocketAddress.encode(address) } catch {
            counters.failed += 1
            return
        }
        var attempts = Self.sendAttempts
        while true {
            let result = trySend(bytes, to: target, on: udp)
            attempts -= 1
            if result >= 0 {
                counters.sent += 1
            } else if result == UV_EAGAIN.rawValue {
                enqueue(bytes, to: target, on: udp)
            } else {
                // The kernel may be reporting an ICMP error for an earlier datagram. Each such error is reported only
                // once, so retrying this datagram can succeed.
                scheduleErrorQueueRead()
                if attempts > 0, Self.isICMPError(-result) { continue }
                counters.failed += 1
            }
            return
        }
    }

    /// Queues a datagram in libuv, as `send` does when the socket's send buffer is full.
    func enqueueForTesting(_ bytes: [UInt8], to address: Address) {
        // Dropped: the error for an invalid address, because only tests call this and they pass valid addresses.
        guard let udp, let target = try? SocketAddress.encode(address) else { return }
        enqueue(bytes, to: target, on: udp)
    }

    /// Closes the socket. No callback follows. Idempotent.
    public func close() {
        loop.assertOnLoop()
        guard let udp else { return }
        self.udp = nil
        loop.removeShutdownHook(id: shutdownHookID)
        closeAndRelease(udp)
    }

    // MARK: - Sending

    private func trySend(
        _ bytes: [UInt8], to target: sockaddr_storage, on udp: UnsafeMutablePointer<uv_udp_t>
    ) -> Int32 {
        bytes.withUnsafeBytes { bytes in
            // libuv requires a mutable pointer, but only reads from it.
            let base = UnsafeMutablePointer(mutating: bytes.baseAddress?.assumingMemoryBound(to: CChar.self))
            var part = uv_buf_init(base, UInt32(bytes.count))
            return withSocketAddress(target) { uv_udp_try_send(udp, &part, 1, $0) }
        }
    }

    private func enqueue(_ bytes: [UInt8], to target: sockaddr_storage, on udp: UnsafeMutablePointer<uv_udp_t>) {
        guard uv_udp_get_send_queue_size(udp) + bytes.count <= Self.backlogBytes else {
            counters.dropped += 1
            return
        }
        let datagram = QueuedDatagram(bytes, socket: self)
        let result = withSocketAddress(target) { datagram.start(on: udp, to: $0) }
        if result < 0 { counters.failed += 1 }
    }

    fileprivate func handleSendCompletion(status: Int32) {
        if status >= 0 {
            counters.sent += 1
        } else {
            counters.failed += 1
            if udp != nil { scheduleErrorQueueRead() }
        }
    }

    /// Returns whether an error code can come from an ICMP message, and thus from an earlier datagram.
    private static func isICMPError(_ code: Int32) -> Bool {
        switch code {
        case ECONNREFUSED, EHOSTUNREACH, ENETUNREACH, EHOSTDOWN, ENOPROTOOPT, EPROTO: true
        default: false
        }
    }

    // MARK: - Receiving

    private static let allocCallback: uv_alloc_cb = { handle, _, lent in
        guard let handle, let data = handle.pointee.data, let lent else { return }
        let buffer = Unmanaged<UDPSocket>.fromOpaque(data).takeUnretainedValue().buffer
        lent.pointee = uv_buf_init(buffer.baseAddress?.assumingMemoryBound(to: CChar.self), UInt32(buffer.count))
    }

    private static let receiveCallback: uv_udp_recv_cb = { udp, count, _, sender, flags in
        guard let udp, let data = udp.pointee.data else { return }
        let socket = Unmanaged<UDPSocket>.fromOpaque(data).takeUnretainedValue()
        socket.loop.beginTurn()
        socket.handleDatagram(
            byteCountOrError: count, from: sender, isComplete: flags & UInt32(UV_UDP_PARTIAL.rawValue) == 0)
    }

    private func handleDatagram(byteCountOrError count: Int, from sender: UnsafePointer<sockaddr>?, isComplete: Bool) {
        guard udp != nil else { return }
        guard count >= 0 else { return readErrorQueue() }
        guard let sender else {
            // No more datagrams are waiting. If the socket woke up without delivering any datagram, the cause was a
            // pending error, so read the socket's error queue.
            if !hasDelivered { readErrorQueue() }
            hasDelivered = false
            return
        }
        hasDelivered = true
        guard isComplete, let address = SocketAddress.decode(sender) else {
            counters.truncated += 1
            return
        }
        counters.received += 1
        receiveHandler(Array(UnsafeRawBufferPointer(rebasing: buffer[..<count]))[...], address)
    }

    // MARK: - Errors

    /// Reads the error queue in a later job, because callbacks must not run from within a call to this type.
    private func scheduleErrorQueueRead() {
        guard !isErrorReadScheduled else { return }
        isErrorReadScheduled = true
        loop.execute { [self] in
            isErrorReadScheduled = false
            readErrorQueue()
        }
    }

    private func readErrorQueue() {
        for _ in 0..<Self.errorBatchSize {
            var descriptor: uv_os_fd_t = -1
            guard let udp, uv_fileno(uvHandle(udp), &descriptor) == 0 else { return }
            var destination = sockaddr_storage()
            let code = apus_take_socket_error(descriptor, &destination)
            guard code != 0 else { return }
            counters.unreachable += 1
            guard let address = SocketAddress.decode(destination) else { continue }
            unreachableHandler(address, SystemError(operation: "send to UDP \(address)", code: code))
        }
    }
}

/// A datagram queued in libuv. The send request retains this object until the datagram is sent or the socket is closed.
private final class QueuedDatagram {
    private let bytes: UnsafeMutableRawBufferPointer
    private let request = UnsafeMutablePointer<uv_udp_send_t>.allocate(capacity: 1)
    private let socket: UDPSocket

    init(_ source: [UInt8], socket: UDPSocket) {
        bytes = .allocate(byteCount: source.count, alignment: 1)
        bytes.copyBytes(from: source)
        self.socket = socket
    }

    deinit {
        bytes.deallocate()
        request.deallocate()
    }

    func start(on udp: UnsafeMutablePointer<uv_udp_t>, to target: UnsafePointer<sockaddr>) -> Int32 {
        let retained = Unmanaged.passRetained(self)
        request.pointee.data = retained.toOpaque()
        var part = uv_buf_init(bytes.baseAddress?.assumingMemoryBound(to: CChar.self), UInt32(bytes.count))
        let result = uv_udp_send(request, udp, &part, 1, target) { request, status in
            guard let data = request?.pointee.data else { return }
            Unmanaged<QueuedDatagram>.fromOpaque(data).takeRetainedValue().socket.handleSendCompletion(status: status)
        }
        if result < 0 { retained.release() }
        return result
    }
}
