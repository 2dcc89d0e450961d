import ApusClientCommands
import ApusEventLoop
import ApusPrimitives
import Glibc

/// Finds the address that others reach this node at, for `--advertise auto`: the one from which it reaches what all nodes have in
/// common, the registry or the seeds. A container in two networks has two, and only one leads to its peers.
enum AdvertiseAddress {
    static let automatic = "auto"

    private static let detectionTimeout = Duration.seconds(30)
    private static let retryInterval = Duration.milliseconds(500)

    /// - Parameters:
    ///   - common: what all nodes know.
    ///   - isWildcard4: this node listens to IPv4 alone.
    static func detect(_ sharedEndpoints: [Address], ipv4Only isIPv4Only: Bool) async throws -> String {
        let deadline = ContinuousClock.now + detectionTimeout
        while true {
            let candidates = localInterfaceAddresses().filter {
                !isLoopbackOrLinkLocal($0) && !(isIPv4Only && $0.contains(":"))
            }.sorted()
            let routes = sharedEndpoints.flatMap { sourceAddresses(toward: $0) }.filter {
                !(isIPv4Only && $0.contains(":"))
            }
            if let source = routes.first(where: { !isLoopbackOrLinkLocal($0) })
                ?? (candidates.count == 1 ? candidates[0] : routes.first)
            {
                return source
            }
            // A node that looks for nobody is alone, or is found by one of them: the log says by which.
            if sharedEndpoints.isEmpty || candidates.isEmpty { return candidates.first ?? "127.0.0.1" }
            // Names of containers are known when these run.
            guard .now < deadline else {
                throw CommandFailure(
                    "--advertise auto: cannot choose among the addresses \(candidates.joined(separator: ", ")), because neither the "
                        + "Redis host nor a seed can be resolved and routed to; pass --advertise IP")
            }
            try await Task.sleep(for: retryInterval)
        }
    }

    /// Those that are of use on this machine, or on one link, alone.
    private static func isLoopbackOrLinkLocal(_ host: String) -> Bool {
        host.hasPrefix("127.") || host == "::1" || host.hasPrefix("169.254.") || host.lowercased().hasPrefix("fe80:")
    }

    /// From which addresses the kernel would send there. Nothing is sent.
    private static func sourceAddresses(toward target: Address) -> [String] {
        var hints = addrinfo()
        hints.ai_socktype = Int32(SOCK_DGRAM.rawValue)
        var list: UnsafeMutablePointer<addrinfo>?
        guard getaddrinfo(target.host, String(target.port), &hints, &list) == 0 else { return [] }
        defer { freeaddrinfo(list) }
        var found: [String] = []
        var next = list
        while let entry = next?.pointee {
            next = entry.ai_next
            let descriptor = socket(entry.ai_family, entry.ai_socktype | Int32(SOCK_CLOEXEC.rawValue), 0)
            guard descriptor >= 0 else { continue }
            defer { close(descriptor) }
            var source = sockaddr_storage()
            var length = socklen_t(MemoryLayout<sockaddr_storage>.size)
            var text = [CChar](repeating: 0, count: Int(NI_MAXHOST))
            let isFound = withUnsafeMutablePointer(to: &source) { pointer in
                pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) { address in
                    connect(descriptor, entry.ai_addr, entry.ai_addrlen) == 0
                        && getsockname(descriptor, address, &length) == 0
                        && getnameinfo(address, length, &text, socklen_t(text.count), nil, 0, NI_NUMERICHOST) == 0
                }
            }
            // Of an address that is valid on one link only, the system names the interface as well.
            let host = String(
                decoding: text.prefix { $0 != 0 && $0 != 37 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
            if isFound { found.append(host) }
        }
        return found
    }
}
