import Foundation

/// Finds free ports on the loopback address, and the processes that use the other ports.
enum Ports {
    /// Returns whether a TCP listener, and optionally a UDP socket, can bind the port on 127.0.0.1. Connections in
    /// TIME_WAIT do not count.
    static func isFree(_ port: UInt16, udp: Bool = false) -> Bool {
        canBind(port, SOCK_STREAM) && (!udp || canBind(port, SOCK_DGRAM))
    }

    /// Returns the first free port from `start` up that is not in `taken`, or nil if there is none.
    static func firstFree(from start: UInt16, udp: Bool = false, except taken: Set<UInt16> = []) -> UInt16? {
        (start...UInt16.max).first { !taken.contains($0) && isFree($0, udp: udp) }
    }

    private static func canBind(_ port: UInt16, _ kind: __socket_type) -> Bool {
        let descriptor = socket(AF_INET, Int32(kind.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else { return false }
        defer { close(descriptor) }
        if kind == SOCK_STREAM {
            var yes: Int32 = 1
            setsockopt(descriptor, SOL_SOCKET, SO_REUSEADDR, &yes, socklen_t(MemoryLayout<Int32>.size))
        }
        var address = loopbackAddress(port)
        return withUnsafePointer(to: &address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) { address in
                guard bind(descriptor, address, socklen_t(MemoryLayout<sockaddr_in>.size)) == 0 else { return false }
                // With SO_REUSEADDR, two sockets can bind the same port, but only one can listen.
                return kind != SOCK_STREAM || listen(descriptor, 1) == 0
            }
        }
    }

    static func loopbackAddress(_ port: UInt16) -> sockaddr_in {
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = port.bigEndian
        address.sin_addr.s_addr = UInt32(0x7F00_0001).bigEndian
        return address
    }

    /// Describes the process that listens on a TCP port, such as `redis-server (PID 812)`. Returns nil if this user
    /// cannot see the process.
    static func listeningProcess(of port: UInt16) -> String? {
        let inodes = ["/proc/net/tcp", "/proc/net/tcp6"].flatMap { listenerInodes(in: $0, port: port) }
        guard !inodes.isEmpty else { return nil }
        let links = Set(inodes.map { "socket:[\($0)]" })
        for pid in directoryEntries("/proc").compactMap({ Int32($0) }).sorted() {
            for descriptor in directoryEntries("/proc/\(pid)/fd") {
                // The process may exit or close the descriptor during the scan.
                // Dropped: a closed descriptor is skipped.
                let link = try? FileManager.default.destinationOfSymbolicLink(atPath: "/proc/\(pid)/fd/\(descriptor)")
                guard let link, links.contains(link) else { continue }
                // Dropped: the process has exited, so its name is unknown.
                let program = try? String(contentsOfFile: "/proc/\(pid)/comm", encoding: .utf8)
                return "\(program?.trimmed ?? "a process") (PID \(pid))"
            }
        }
        return nil
    }

    /// Returns the inodes of the sockets that listen on `port`. The table's columns start with the entry number, local
    /// address, remote address and state (0A means listening); the tenth is the inode.
    private static func listenerInodes(in table: String, port: UInt16) -> [Substring] {
        // The kernel returns a long table in several reads, and `String(contentsOfFile:)` would get only the first.
        // Dropped: the IPv6 table does not exist if IPv6 is disabled.
        guard let bytes = try? FileHandle(forReadingAtPath: table)?.readToEnd() else { return [] }
        return String(decoding: bytes, as: UTF8.self).split(separator: "\n").dropFirst().compactMap { line in
            let columns = line.split(separator: " ")
            guard columns.count > 9, columns[3] == "0A", let colon = columns[1].lastIndex(of: ":"),
                UInt16(columns[1][columns[1].index(after: colon)...], radix: 16) == port
            else { return nil }
            return columns[9]
        }
    }

    private static func directoryEntries(_ directory: String) -> [String] {
        // Dropped: the directories of other users' processes are unreadable, so their sockets stay unknown.
        (try? FileManager.default.contentsOfDirectory(atPath: directory)) ?? []
    }
}
