import ApusCLibuv
public import ApusPrimitives
import Glibc

/// A listening TCP socket on the loop.
///
/// When the process runs out of file descriptors, libuv uses a spare descriptor to accept and close each connection, so
/// clients fail immediately.
///
/// All methods must be called on the loop. The loop retains the listener until `close` or shutdown.
public final class TCPListener: StreamListener {
    /// The listening address. If port 0 was requested, this contains the assigned port.
    public let localAddress: Address
    private let loop: EventLoop
    private let acceptHandler: (TCPStream) -> Void
    private let failureHandler: (SystemError) -> Void
    private var tcp: UnsafeMutablePointer<uv_tcp_t>?
    private var shutdownHookID = 0

    /// Binds the socket and starts listening.
    ///
    /// - Parameters:
    ///   - address: A numeric address. Port 0 selects any free port.
    ///   - onAccept: Receives a new connection. Must set a delegate or close the connection before returning.
    ///   - onFailure: Called if a connection could not be accepted. The port stays open.
    public init(
        on loop: EventLoop, at address: Address, backlog: Int = 1024,
        onAccept: @escaping (TCPStream) -> Void, onFailure: @escaping (SystemError) -> Void
    ) throws(SystemError) {
        loop.assertOnLoop()
        guard !loop.isShuttingDown else { throw SystemError(operation: "listen on \(address)", code: ESHUTDOWN) }
        let target = try SocketAddress.encode(address)
        let tcp = UnsafeMutablePointer<uv_tcp_t>.allocate(capacity: 1)
        do throws(SystemError) {
            try throwIfUVError(uv_tcp_init(loop.uv, tcp), operation: "open a TCP socket")
        } catch {
            tcp.deallocate()
            throw error
        }
        do throws(SystemError) {
            try throwIfUVError(withSocketAddress(target) { uv_tcp_bind(tcp, $0, 0) }, operation: "listen on \(address)")
            try throwIfUVError(
                uv_listen(uvStream(tcp), Int32(backlog)) { tcp, status in
                    guard let tcp, let data = tcp.pointee.data else { return }
                    let listener = Unmanaged<TCPListener>.fromOpaque(data).takeUnretainedValue()
                    listener.loop.beginTurn()
                    listener.acceptIncomingConnection(status: status)
                }, operation: "listen on \(address)")
            localAddress = try querySocketAddress { uv_tcp_getsockname(tcp, $0, $1) }
        } catch {
            uv_close(uvHandle(tcp)) { UnsafeMutableRawPointer($0)?.deallocate() }
            throw error
        }
        self.loop = loop
        self.tcp = tcp
        acceptHandler = onAccept
        failureHandler = onFailure
        tcp.pointee.data = Unmanaged.passRetained(self).toOpaque()
        shutdownHookID = loop.addShutdownHook { [unowned self] in close() }
    }

    private func acceptIncomingConnection(status: Int32) {
        guard let tcp else { return }
        do throws(SystemError) {
            try throwIfUVError(status, operation: "accept a connection")
            acceptHandler(try TCPStream(on: loop, from: tcp))
        } catch {
            failureHandler(error)
        }
    }

    /// Stops accepting connections. Accepted connections stay open. Idempotent.
    public func close() {
        loop.assertOnLoop()
        guard let tcp else { return }
        self.tcp = nil
        loop.removeShutdownHook(id: shutdownHookID)
        closeAndRelease(tcp)
    }
}
