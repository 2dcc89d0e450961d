import Foundation

@testable import ApusClientCommands

/// A DNS server that never responds, so each lookup blocks for ten seconds unless `/etc/hosts` has the name.
///
/// The server uses a random loopback address, because resolvers always use port 53. Binding that port and mounting the
/// resolver configuration both require root.
final class SilentNameServer: Sendable {
    private let descriptor: Int32
    private let configuration: String

    /// - Parameter supervisor: The supervisor whose directory holds the generated `resolv.conf`.
    init(_ supervisor: Supervisor) throws {
        let host = (1...3).map { _ in String(UInt8.random(in: 1...254)) }.joined(separator: ".")
        configuration = supervisor.directory + "/resolv.conf"
        try "nameserver 127.\(host)\n".write(toFile: configuration, atomically: true, encoding: .utf8)
        descriptor = socket(AF_INET, Int32(SOCK_DGRAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = in_port_t(53).bigEndian
        inet_pton(AF_INET, "127.\(host)", &address.sin_addr)
        let bound = withUnsafePointer(to: address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                bind(descriptor, $0, socklen_t(MemoryLayout<sockaddr_in>.size))
            }
        }
        guard bound == 0 else {
            close(descriptor)
            throw HarnessError("127.\(host):53: \(String(cString: strerror(errno)))")
        }
    }

    deinit { close(descriptor) }

    /// The prefix that runs a command with this server as its only DNS server.
    var commandPrefix: [String] {
        get throws {
            guard let unshare = findExecutable("unshare") else { throw HarnessError("unshare is not installed") }
            let script = #"mount --bind "$0" /etc/resolv.conf && exec "$@""#
            return [unshare, "--mount", "sh", "-c", script, configuration]
        }
    }
}
