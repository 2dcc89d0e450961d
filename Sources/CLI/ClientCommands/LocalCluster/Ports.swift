import Foundation

/// Finds free ports on the loopback address, and the processes that use the other ports.
enum Ports {
    /// The ports at which the searches for a free HTTP, peer and Redis port start.
    static let firstHTTP = 8000 + testOffset
    static let firstPeer = 9000 + testOffset
    static let firstRedis = 6400 + testOffset

    /// Gives parallel tests separate port ranges. Otherwise, one test could take the port of another's killed node.
    private static let testOffset =
        ProcessInfo.processInfo.environment["TEST_APUS_PORT_OFFSET"].flatMap { UInt16($0) }.map { min($0, 1000) } ?? 0

    /// Returns whether a TCP listener, and optionally a UDP socket, can bind the port on 127.0.0.1. Connections in
    /// TIME_WAIT do not count.
    static func isFree(_ port: UInt16, includingUDP: Bool = false) -> Bool {
        canBind(port, socketType: SOCK_STREAM) && (!includingUDP || canBind(port, socketType: SOCK_DGRAM))
    }

    /// Returns the first free port from `start` up that is not in `taken`, or nil if there is none.
    static func firstFreePort(from start: UInt16, includingUDP: Bool = false, except taken: Set<UInt16> = []) -> UInt16?
    {
        (start...UInt16.max).first { !taken.contains($0) && isFree($0, includingUDP: includingUDP) }
    }

    private static func canBind(_ port: UInt16, socketType kind: __socket_type) -> Bool {
        let descriptor = socket(AF_INET, Int32(kind.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else { return false }
        defer { close(descriptor) }
        if kind == SOCK_STREAM {
            var yes: Int32 = 1
            setsockopt(descriptor, SOL_SOCKET, SO_REUSEADDR, &yes, socklen_t(MemoryLayout<Int32>.size))
        }
        var address = loopbackAddress(port: port)
        return withUnsafePointer(to: &address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) { address in
                guard bind(descriptor, address, socklen_t(MemoryLayout<sockaddr_in>.size)) == 0 else { return false }
                // For TCP, a successful `bind` does not prove that the port is free. With SO_REUSEADDR, two sockets can
                // bind the same port, but only one can listen.
                return kind != SOCK_STREAM || listen(descriptor, 1) == 0
            }
        }
    }

    static func loopbackAddress(port: UInt16) -> sockaddr_in {
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = port.bigEndian
        address.sin_addr.s_addr = UInt32(0x7F00_0001).bigEndian
        return address
    }

    /// Describes the process that listens on a TCP port, such as `redis-server (PID 812)`. Returns nil if this user
    /// cannot see the process.
    static func describeProcess(listeningOn port: UInt16) -> String? {
        let inodes = ["/proc/net/tcp", "/proc/net/tcp6"].flatMap { listeningSocketInodes(inProcFile: $0, port: port) }
        guard !inodes.isEmpty else { return nil }
        let links = Set(inodes.map { "socket:[\($0)]" })
        for pid in directoryEntries("/proc").compactMap({ Int32($0) }).sorted() {
            for descriptor in directoryEntries("/proc/\(pid)/fd") {
                // The process may exit or close the descriptor during the scan.
                // Dropped: the error from reading the link, because a closed descriptor cannot be the listening socket.
                let link = try? FileManager.default.destinationOfSymbolicLink(atPath: "/proc/\(pid)/fd/\(descriptor)")
                guard let link, links.contains(link) else { continue }
                // Dropped: the error from reading the name of a process that has just exited; a generic name is shown.
                let program = try? String(contentsOfFile: "/proc/\(pid)/comm", encoding: .utf8)
                return "\(program?.trimmed ?? "a process") (PID \(pid))"
            }
        }
        return nil
    }

    /// Returns the inodes of the sockets that listen on `port`, read from a socket table such as `/proc/net/tcp`. The
    /// table's columns start with the entry number, local address, remote address and state (0A means listening). The
    /// tenth column is the inode.
    private static func listeningSocketInodes(inProcFile path: String, port: UInt16) -> [Substring] {
        // The kernel returns a long table in several reads, and `String(contentsOfFile:)` would get only the first.
        // Dropped: the read error, because the IPv6 table does not exist if IPv6 is disabled.
        guard let bytes = try? FileHandle(forReadingAtPath: path)?.readToEnd() else { return [] }
        return String(decoding: bytes, as: UTF8.self).split(separator: "\n").dropFirst().compactMap { line in
            let columns = line.split(separator: " ")
            guard columns.count > 9, columns[3] == "0A", let colon = columns[1].lastIndex(of: ":"),
                UInt16(columns[1][columns[1].index(after: colon)...], radix: 16) == port
            else { return nil }
            return columns[9]
        }
    }

    private static func directoryEntries(_ directory: String) -> [String] {
        // Dropped: the error for another user's unreadable /proc directory, whose process is then left unnamed.
        (try? FileManager.default.contentsOfDirectory(atPath: directory)) ?? []
    }
}
