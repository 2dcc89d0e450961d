import ApusEventLoop
import ApusNodeCore
import ApusPrimitives
import ApusRegistry
import Glibc
import Logging

/// Detects the address at which other nodes reach this node, for `--advertise auto`.
///
/// The result is the local address that routes to the registry or the seeds, which all nodes share. A container in two
/// networks has two addresses, and only one of them leads to its peers.
package enum AdvertiseAddress {
    struct Ambiguous: Error, CustomStringConvertible {
        let description: String
    }

    package static let automatic = "auto"

    private static let detectionTimeout = Duration.seconds(30)
    private static let retryMicroseconds: UInt32 = 500_000

    /// Returns the address to advertise. Blocks the thread, and throws if it is still ambiguous after `detectionTimeout`.
    ///
    /// - Parameters:
    ///   - sharedEndpoints: The addresses of the registry and the seeds.
    ///   - isIPv4Only: True if this node listens only on IPv4.
    static func detectLocalAddress(routingTo sharedEndpoints: [Address], ipv4Only isIPv4Only: Bool) throws -> String {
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
            // Fall back to the first local address, or to loopback, if there is no address to route to or none to
            // choose from. A node without a registry or seeds runs alone or waits to be contacted. The log shows the
            // chosen address.
            if sharedEndpoints.isEmpty || candidates.isEmpty { return candidates.first ?? "127.0.0.1" }
            // Retry, because a container's name resolves only once that container is running.
            guard .now < deadline else {
                throw Ambiguous(
                    description:
                        "--advertise auto: cannot choose among the addresses \(candidates.joined(separator: ", ")), because neither the "
                        + "Redis host nor a seed can be resolved and routed to; pass --advertise IP")
            }
            usleep(retryMicroseconds)
        }
    }

    /// Returns whether an address is valid only on this machine or on a single link.
    private static func isLoopbackOrLinkLocal(_ host: String) -> Bool {
        host.hasPrefix("127.") || host == "::1" || host.hasPrefix("169.254.") || host.lowercased().hasPrefix("fe80:")
    }

    /// Returns the source addresses that the kernel would use to reach `target`. No packet is sent.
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
            // Strip the `%interface` suffix of a link-local address.
            let host = String(
                decoding: text.prefix { $0 != 0 && $0 != 37 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
            if isFound { found.append(host) }
        }
        return found
    }
}

extension NodeConfiguration {
    mutating func resolveAdvertisedHost(redis: RedisURL?, logger: Logger) throws {
        guard advertise == AdvertiseAddress.automatic else { return }
        guard peer.isWildcard else { return advertise = peer.host }
        let sharedEndpoints = (redis.map { [Address(host: $0.host, port: $0.port)] } ?? []) + seeds.map(\.name)
        advertise = try AdvertiseAddress.detectLocalAddress(
            routingTo: sharedEndpoints, ipv4Only: peer.host == "0.0.0.0")
        logger.info("detected the address to advertise", metadata: ["host": "\(advertise)"])
    }
}
