import Foundation
import Synchronization

@testable import ApusClientCommands

/// Forwards a loopback port of the host to the same loopback port inside a network namespace, so that the test can
/// reach a server there. Faults in the virtual network do not affect forwarded connections.
final class PortForwarder: Sendable {
    private let listener: Int32

    /// Starts forwarding connections until `close()` is called.
    init(port: UInt16, into namespace: NetworkNamespace) throws {
        listener = try Self.listen(port)
        let enterError = Mutex<(any Error)?>(nil)
        let hasStarted = DispatchSemaphore(value: 0)
        let thread = Thread { [listener] in
            do {
                try namespace.enter()
            } catch {
                enterError.withLock { $0 = error }
                hasStarted.signal()
                return
            }
            hasStarted.signal()
            Self.serve(listener, port)
        }
        thread.name = "relay"
        thread.start()
        hasStarted.wait()
        if let error = enterError.withLock({ $0 }) {
            Glibc.close(listener)
            throw error
        }
    }

    /// Shuts down the listener, which makes the forwarding thread close it and exit.
    func close() { shutdown(listener, Int32(SHUT_RDWR)) }

    private static func serve(_ listener: Int32, _ port: UInt16) {
        defer { Glibc.close(listener) }
        while true {
            let client = accept(listener, nil, nil)
            guard client >= 0 else {
                if errno == EINTR || errno == ECONNABORTED { continue }
                return
            }
            guard let server = connectToLoopback(port) else {
                // Reset the client's connection, as if the port were closed.
                closeWithReset(client)
                continue
            }
            let pair = SocketPair(client: client, server: server)
            for isToServer in [true, false] { Thread { pair.copy(isToServer: isToServer) }.start() }
        }
    }

    /// The two sockets of a forwarded connection. Both are closed after both directions have finished.
    private final class SocketPair: Sendable {
        let client: Int32
        let server: Int32
        private let openDirections = Mutex(2)

        init(client: Int32, server: Int32) {
            self.client = client
            self.server = server
        }

        func copy(isToServer: Bool) {
            let (source, target) = isToServer ? (client, server) : (server, client)
            var buffer = [UInt8](repeating: 0, count: 65_536)
            copying: while true {
                let count = recv(source, &buffer, buffer.count, 0)
                guard count > 0 else { break }
                var sent = 0
                while sent < count {
                    let more = buffer[sent..<count].withUnsafeBytes {
                        send(target, $0.baseAddress, $0.count, Int32(MSG_NOSIGNAL))
                    }
                    guard more > 0 else { break copying }
                    sent += more
                }
            }
            shutdown(target, Int32(SHUT_WR))
            let remaining = openDirections.withLock { openDirections in
                openDirections -= 1
                return openDirections
            }
            guard remaining == 0 else { return }
            Glibc.close(client)
            Glibc.close(server)
        }
    }

    // MARK: Sockets

    private static func makeTCPSocket() throws -> Int32 {
        let descriptor = socket(AF_INET, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else { throw HarnessError("socket: \(String(cString: strerror(errno)))") }
        return descriptor
    }

    private static func withLoopbackAddress(
        _ port: UInt16, _ body: (UnsafePointer<sockaddr>, socklen_t) -> Int32
    ) -> Bool {
        var address = Ports.loopbackAddress(port: port)
        return withUnsafePointer(to: &address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                body($0, socklen_t(MemoryLayout<sockaddr_in>.size)) == 0
            }
        }
    }

    private static func listen(_ port: UInt16) throws -> Int32 {
        let descriptor = try makeTCPSocket()
        var enabled: Int32 = 1
        setsockopt(descriptor, SOL_SOCKET, SO_REUSEADDR, &enabled, socklen_t(MemoryLayout<Int32>.size))
        guard withLoopbackAddress(port, { bind(descriptor, $0, $1) }), Glibc.listen(descriptor, 64) == 0 else {
            let reason = String(cString: strerror(errno))
            Glibc.close(descriptor)
            throw HarnessError("the relay cannot listen on \(port): \(reason)")
        }
        return descriptor
    }

    /// Connects to a loopback port in the calling thread's namespace. Returns nil if the connection fails.
    private static func connectToLoopback(_ port: UInt16) -> Int32? {
        guard let descriptor = try? makeTCPSocket() else { return nil }
        if withLoopbackAddress(port, { connect(descriptor, $0, $1) }) { return descriptor }
        Glibc.close(descriptor)
        return nil
    }

    private static func closeWithReset(_ descriptor: Int32) {
        var option = linger(l_onoff: 1, l_linger: 0)
        setsockopt(descriptor, SOL_SOCKET, SO_LINGER, &option, socklen_t(MemoryLayout<linger>.size))
        Glibc.close(descriptor)
    }
}
