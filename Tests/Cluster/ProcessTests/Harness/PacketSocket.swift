import Foundation

/// A raw socket for all frames of one interface (`AF_PACKET`, see packet(7)).
///
/// Each frame has a header that describes pending offloads, such as an uncomputed checksum or a segment that still
/// needs splitting. A switch must forward this header with the frame.
struct PacketSocket: Sendable {
    let descriptor: Int32

    /// The size of the `struct virtio_net_hdr` that precedes each frame.
    static let headerBytes = 10
    /// The size of the largest segment, including headers.
    static let frameBytes = headerBytes + 65_536 + 128

    private static let allProtocols = UInt16(0x0003).bigEndian
    private static let packetOptionLevel: Int32 = 263
    private static let virtioHeaderOption: Int32 = 15
    private static let ignoreOutgoingOption: Int32 = 23

    /// Opens the socket in the network namespace of the calling thread.
    init(interface: String) throws {
        descriptor = socket(AF_PACKET, Int32(SOCK_RAW.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else { throw HarnessError("AF_PACKET: \(String(cString: strerror(errno)))") }
        do {
            var enabled: Int32 = 1
            let size = socklen_t(MemoryLayout<Int32>.size)
            for option in [Self.virtioHeaderOption, Self.ignoreOutgoingOption] {
                try check(
                    setsockopt(descriptor, Self.packetOptionLevel, option, &enabled, size), "setsockopt \(option)")
            }
            var bufferBytes: Int32 = 8 << 20
            for option in [SO_RCVBUFFORCE, SO_SNDBUFFORCE] {
                try check(setsockopt(descriptor, SOL_SOCKET, option, &bufferBytes, size), "setsockopt \(option)")
            }
            let index = if_nametoindex(interface)
            guard index > 0 else { throw HarnessError("unknown interface \(interface)") }
            // A `struct sockaddr_ll`. Binding uses only the family, protocol and interface fields.
            var address = [UInt8](repeating: 0, count: 20)
            address.withUnsafeMutableBytes {
                $0.storeBytes(of: UInt16(AF_PACKET), as: UInt16.self)
                $0.storeBytes(of: Self.allProtocols, toByteOffset: 2, as: UInt16.self)
                $0.storeBytes(of: index, toByteOffset: 4, as: UInt32.self)
            }
            let bound = address.withUnsafeBytes { bytes in
                bytes.withMemoryRebound(to: sockaddr.self) { bind(descriptor, $0.baseAddress, socklen_t(bytes.count)) }
            }
            try check(bound, "bind to \(interface)")
        } catch {
            close()
            throw error
        }
    }

    private func check(_ code: Int32, _ operation: String) throws {
        guard code == 0 else { throw HarnessError("\(operation): \(String(cString: strerror(errno)))") }
    }

    func close() { Glibc.close(descriptor) }
}
