import ApusWebClient

/// Determines which addresses a node's handlers may connect to. Without this policy, a client that can submit tasks
/// could reach services that only the node can reach (server-side request forgery).
///
/// The policy applies to the actual address of each connection, after DNS resolution and before anything is sent, so
/// DNS rebinding cannot bypass it.
///
/// | Addresses | `private` | `public` | `any` |
/// | --- | --- | --- | --- |
/// | Link-local (169.254.0.0/16, fe80::/10) and other cloud metadata addresses | no | no | yes |
/// | Multicast, broadcast, and "this network" except 0.0.0.0 | no | no | yes |
/// | Loopback, private (RFC 1918, fc00::/7), shared (100.64.0.0/10) and 0.0.0.0 | yes | no | yes |
/// | All others | yes | yes | yes |
///
/// An IPv4 address embedded in an IPv6 address (mapped, NAT64 or 6to4) is treated as that IPv4 address.
public enum OutboundPolicy: String, Sendable, CaseIterable {
    case `private`
    case `public`
    case any

    /// Returns why connections to `address` are forbidden, or nil if they are allowed. The text is meant to follow the
    /// address in a message, as in "is a loopback address".
    func rejectionReason(of address: SocketIP) -> String? {
        address.bytes.count == 4
            ? rejectionReason(ofIPv4Address: address.bytes) : rejectionReason(ofIPv6Address: address.bytes)
    }

    /// Returns why a 4-byte IPv4 address is forbidden, or nil if it is allowed.
    func rejectionReason(ofIPv4Address bytes: [UInt8]) -> String? {
        if self == .any { return nil }
        switch (bytes[0], bytes[1], bytes[2], bytes[3]) {
        case (169, 254, _, _): return "is a link-local address"
        // The metadata services of Alibaba Cloud and Azure.
        case (100, 100, 100, 200), (168, 63, 129, 16): return "is a cloud metadata address"
        case (224...255, _, _, _): return "is a multicast or reserved address"
        case (0, let b, let c, let d) where (b, c, d) != (0, 0, 0): return "is a reserved address"
        case (0, _, _, _), (127, _, _, _): return self == .public ? "is a loopback address" : nil
        case (10, _, _, _), (172, 16...31, _, _), (192, 168, _, _), (100, 64...127, _, _):
            return self == .public ? "is a private address" : nil
        default: return nil
        }
    }

    /// Returns why a 16-byte IPv6 address is forbidden, or nil if it is allowed.
    func rejectionReason(ofIPv6Address bytes: [UInt8]) -> String? {
        if self == .any { return nil }
        if let inner = Self.embeddedIPv4(in: bytes) { return rejectionReason(ofIPv4Address: inner) }
        switch (bytes[0], bytes[1]) {
        case (0xFE, 0x80...0xBF): return "is a link-local address"
        // The metadata service of AWS.
        case (0xFD, 0x00) where bytes == [0xFD, 0x00, 0x0E, 0xC2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x02, 0x54]:
            return "is a cloud metadata address"
        case (0xFF, _): return "is a multicast address"
        case (0xFC...0xFD, _), (0xFE, 0xC0...0xFF): return self == .public ? "is a private address" : nil
        case (0, 0) where bytes.dropLast().allSatisfy { $0 == 0 } && bytes[15] <= 1:
            return self == .public ? "is a loopback address" : nil
        default: return nil
        }
    }

    private static func embeddedIPv4(in bytes: [UInt8]) -> [UInt8]? {
        let mapped: [UInt8] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xFF, 0xFF]
        let translated: [UInt8] = [0, 0x64, 0xFF, 0x9B, 0, 0, 0, 0, 0, 0, 0, 0]
        if bytes.starts(with: mapped) || bytes.starts(with: translated) { return Array(bytes[12...]) }
        if bytes[0] == 0x20, bytes[1] == 0x02 { return Array(bytes[2..<6]) }
        return nil
    }
}
