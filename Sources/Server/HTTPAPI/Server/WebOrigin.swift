/// Where a browser has a page from: scheme, host and port.
public struct WebOrigin: Hashable, Sendable, CustomStringConvertible {
    let isSecure: Bool
    /// In small letters; an IPv6 address has its brackets.
    let host: String
    let port: UInt16

    /// - Parameter text: `https://queue.example.com`, with or without a port and a path.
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

    /// Whether a request with this `Host` is for it. Browsers leave the usual port out.
    func matches(hostHeader host: String) -> Bool {
        guard let (name, port) = Self.splitHostAndPort(host.lowercased()[...]) else { return false }
        return name == self.host && (port ?? (isSecure ? 443 : 80)) == self.port
    }

    /// Host and port; nil: it is neither.
    static func splitHostAndPort(_ authority: Substring) -> (host: String, port: UInt16?)? {
        let end = authority.hasPrefix("[") ? authority.firstIndex(of: "]").map { authority.index(after: $0) } : nil
        let colon = authority[(end ?? authority.startIndex)...].firstIndex(of: ":")
        guard let colon else { return end == nil || end == authority.endIndex ? (String(authority), nil) : nil }
        guard end == nil || end == colon, let port = UInt16(authority[authority.index(after: colon)...]), port > 0
        else { return nil }
        return (String(authority[..<colon]), port)
    }
}
