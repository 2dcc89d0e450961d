/// The origin of a web page: scheme, host and port.
public struct WebOrigin: Hashable, Sendable, CustomStringConvertible {
    let isSecure: Bool
    /// The host in lowercase. An IPv6 address includes its brackets.
    let host: String
    let port: UInt16

    /// Parses a URL such as `https://queue.example.com`, with an optional port and path. Returns nil if the text is not
    /// such an HTTP or HTTPS URL.
    public init?(_ text: String) {
        let text = text.lowercased()
        guard let scheme = ["http://", "https://"].first(where: { text.hasPrefix($0) }) else { return nil }
        isSecure = scheme == "https://"
        let authority = text.dropFirst(scheme.utf8.count).prefix { $0 != "/" }
        guard let (host, port) = Self.splitHostAndPort(authority), !host.isEmpty,
            !text.contains(where: { "?#@ ".contains($0) })
        else { return nil }
        self.host = host
        self.port = port ?? (isSecure ? 443 : 80)
    }

    public var description: String {
        "\(isSecure ? "https" : "http")://\(host)" + (port == (isSecure ? 443 : 80) ? "" : ":\(port)")
    }

    /// Returns whether a `Host` header refers to this origin. Browsers omit the scheme's default port.
    func matches(hostHeader host: String) -> Bool {
        guard let (name, port) = Self.splitHostAndPort(host.lowercased()[...]) else { return false }
        return name == self.host && (port ?? (isSecure ? 443 : 80)) == self.port
    }

    /// Splits an authority into its host and optional port. Returns nil if the authority is malformed.
    static func splitHostAndPort(_ authority: Substring) -> (host: String, port: UInt16?)? {
        let end = authority.hasPrefix("[") ? authority.firstIndex(of: "]").map { authority.index(after: $0) } : nil
        let colon = authority[(end ?? authority.startIndex)...].firstIndex(of: ":")
        guard let colon else { return end == nil || end == authority.endIndex ? (String(authority), nil) : nil }
        guard end == nil || end == colon, let port = UInt16(authority[authority.index(after: colon)...]), port > 0
        else { return nil }
        return (String(authority[..<colon]), port)
    }
}
