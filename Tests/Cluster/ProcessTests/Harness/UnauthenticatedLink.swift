import ApusPrimitives
import ApusWire
import Foundation

@testable import ApusPeers

/// A peer link from a client that knows the cluster name but is not a node.
struct UnauthenticatedLink: ~Copyable {
    private let descriptor: Int32

    /// Connects and sends a hello frame, without waiting for the response.
    init(to port: UInt16, cluster: String = "test", as name: String) throws {
        descriptor = socket(AF_INET, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else { throw HarnessError("socket: \(String(cString: strerror(errno)))") }
        var timeout = timeval(tv_sec: 10, tv_usec: 0)
        setsockopt(descriptor, SOL_SOCKET, SO_RCVTIMEO, &timeout, socklen_t(MemoryLayout<timeval>.size))
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = port.bigEndian
        address.sin_addr.s_addr = INADDR_LOOPBACK.bigEndian
        let result = withUnsafeBytes(of: &address) { bytes in
            bytes.withMemoryRebound(to: sockaddr.self) { connect(descriptor, $0.baseAddress, socklen_t(bytes.count)) }
        }
        guard result == 0 else { throw HarnessError("connect: \(String(cString: strerror(errno)))") }
        guard let name = NodeName(name) else { throw HarnessError("invalid name: \(name)") }
        let hello = Hello(
            versions: .current, clusterName: cluster, cluster: nil, node: NodeID(name: name, generation: Generation(1)),
            expected: nil)
        send(.hello, Frame(0, hello.encoded()))
    }

    deinit { close(descriptor) }

    /// Sends a frame. Errors are ignored, because the node may have closed the link.
    func send(_ kind: FrameKind, _ frame: Frame) {
        var bytes: [UInt8] = []
        bytes.appendEncodedFrame(kind: kind, requestNumber: kind == .request ? 1 : 0, frame)
        _ = Glibc.send(descriptor, bytes, bytes.count, Int32(MSG_NOSIGNAL))
    }

    /// Returns the response to the link's single request, or nil if the node has closed the link.
    func readResponse() throws -> Frame? {
        var parser = FrameParser()
        parser.limit = Limits.frameBytes
        var bytes = [UInt8](repeating: 0, count: 4096)
        while true {
            while let envelope = try parser.nextFrame() { if envelope.kind == .response { return envelope.frame } }
            let count = recv(descriptor, &bytes, bytes.count, 0)
            guard count >= 0 else { throw HarnessError("recv: \(String(cString: strerror(errno)))") }
            guard count > 0 else { return nil }
            bytes.withUnsafeBytes { parser.append(UnsafeRawBufferPointer(rebasing: $0[..<count])) }
        }
    }
}
