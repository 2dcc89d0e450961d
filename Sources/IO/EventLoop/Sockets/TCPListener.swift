import ApusCLibuv
public import ApusPrimitives
import Glibc

/// A TCP port on the loop.
///
/// When the system has no descriptor left for a connection, libuv takes it by one that it keeps for that, and closes it:
/// the client learns at once that it is not served here.
///
/// All functions only on the loop. The loop holds the listener until `close` or its shutdown.
///
/// `@unchecked`: only touched on the loop, but for `localAddress`, which is constant.
public final class TCPListener: StreamListener, @unchecked Sendable {
    /// Where it listens, with the port that the system gave for port 0.
    public let localAddress: Address
    private let loop: EventLoop
    private let acceptHandler: @Sendable (TCPStream) -> Void
    private let failureHandler: @Sendable (SystemError) -> Void
    private var tcp: UnsafeMutablePointer<uv_tcp_t>?
    private var shutdownHookID = 0

    /// Listens from now on.
    /// - Parameters:
    ///   - address: numeric; port 0 lets the system choose.
    ///   - onAccept: a connection. It has to get a delegate in the call, or to be closed.
    ///   - onFailure: a connection could not be taken; the port stays open.
    public init(
        on loop: EventLoop, at address: Address, backlog: Int = 1024,
        onAccept: @escaping @Sendable (TCPStream) -> Void, onFailure: @escaping @Sendable (SystemError) -> Void
    ) throws(SystemError) {
        loop.assertCurrent()
        guard !loop.isShuttingDown else { throw SystemError(operation: "listen on \(address)", code: ESHUTDOWN) }
        let target = try SocketAddress.encode(address)
        let tcp = UnsafeMutablePointer<uv_tcp_t>.allocate(capacity: 1)
        do throws(SystemError) {
            try checkUVResult(uv_tcp_init(loop.uv, tcp), "open a TCP socket")
        } catch {
            tcp.deallocate()
            throw error
        }
        do throws(SystemError) {
            try checkUVResult(withSocketAddress(target) { uv_tcp_bind(tcp, $0, 0) }, "listen on \(address)")
            try checkUVResult(
                uv_listen(uvStream(tcp), Int32(backlog)) { tcp, status in
                    guard let tcp, let data = tcp.pointee.data else { return }
                    let listener = Unmanaged<TCPListener>.fromOpaque(data).takeUnretainedValue()
                    listener.loop.beginTurn()
                    listener.handleIncomingConnection(status)
                }, "listen on \(address)")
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

    private func handleIncomingConnection(_ status: Int32) {
        guard let tcp else { return }
        do throws(SystemError) {
            try checkUVResult(status, "accept a connection")
            acceptHandler(try TCPStream(on: loop, from: tcp))
        } catch {
            failureHandler(error)
        }
    }

    /// Takes no more connections; those that it has taken stay. Harmless when repeated.
    public func close() {
        loop.assertCurrent()
        guard let tcp else { return }
        self.tcp = nil
        loop.removeShutdownHook(shutdownHookID)
        closeAndRelease(tcp)
    }
}
