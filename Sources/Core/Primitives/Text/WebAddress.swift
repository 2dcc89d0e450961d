/// An absolute `http` or `https` URL (RFC 3986), parsed as far as an HTTP client needs to identify the target server.
///
/// The parser is stricter than the RFC wherever leniency could cause one host to be mistaken for another. It allows
/// only printable ASCII, and rejects user information and backslashes. Fragments are rejected too, because they are
/// never sent. The code that connects is responsible for interpreting numeric hosts.
public struct WebAddress: Hashable, Sendable, CustomStringConvertible {
    public let isSecure: Bool
    /// The host in lowercase. An IPv6 address has no brackets.
    public let host: String
    public let port: UInt16
    /// The path and query, starting with `/`.
    public let target: String

    /// The reason why a URL is invalid, phrased to complete a sentence whose subject is the URL.
    public struct Invalid: Error, Hashable, Sendable, CustomStringConvertible {
        public let description: String
    }

    public init(_ text: String) throws(Invalid) {
        guard text.utf8.count <= Limits.urlBytes else {
            throw Invalid(description: "must be at most \(Limits.urlBytes) bytes, got \(text.utf8.count)")
        }
        guard text.utf8.allSatisfy({ Self.isURLCharacter($0) }) else {
            throw Invalid(
                description: "must contain only printable ASCII, without spaces, quotes, brackets, \\, ^, ` or |; "
                    + "percent-encode other characters in the path, and use Punycode for the host")
        }
        guard let colon = text.firstIndex(of: ":"), text[colon...].hasPrefix("://") else {
            throw Invalid(description: "must start with http:// or https://")
        }
        switch text[..<colon].lowercased() {
        case "http": isSecure = false
        case "https": isSecure = true
        default: throw Invalid(description: "must start with http:// or https://")
        }
        guard !text.utf8.contains(UInt8(ascii: "#")) else {
            throw Invalid(description: "must not contain a fragment (#...)")
        }
        let rest = text[text.index(colon, offsetBy: 3)...]
        let end = rest.firstIndex { $0 == "/" || $0 == "?" } ?? rest.endIndex
        let authority = rest[..<end]
        guard !authority.contains("@") else {
            throw Invalid(description: "must not contain a user name or password; send credentials in a header")
        }
        (host, port) = try Self.splitHostAndPort(authority, defaultPort: isSecure ? 443 : 80)
        let tail = rest[end...]
        target = tail.hasPrefix("/") ? String(tail) : "/" + tail
    }

    private static func splitHostAndPort(_ authority: Substring, defaultPort: UInt16) throws(Invalid) -> (
        String, UInt16
    ) {
        var host = authority
        var port: Substring?
        if authority.hasPrefix("[") {
            guard let end = authority.firstIndex(of: "]") else {
                throw Invalid(description: "is missing the ] after its IPv6 address")
            }
            host = authority[authority.index(after: authority.startIndex)..<end]
            let rest = authority[authority.index(after: end)...]
            guard rest.isEmpty || rest.hasPrefix(":") else {
                throw Invalid(
                    description: "has unexpected characters after its IPv6 address; only a port may follow the ]")
            }
            if !rest.isEmpty { port = rest.dropFirst() }
            guard host.utf8.allSatisfy({ isHexDigit($0) || $0 == UInt8(ascii: ":") || $0 == UInt8(ascii: ".") }),
                host.contains(":")
            else { throw Invalid(description: "must have a valid IPv6 address between [ and ]") }
        } else {
            if let colon = authority.firstIndex(of: ":") {
                host = authority[..<colon]
                port = authority[authority.index(after: colon)...]
            }
            let isName = host.utf8.allSatisfy { byte in
                isHexDigit(byte) || (0x67...0x7A).contains(byte | 0x20) || byte == UInt8(ascii: "-")
                    || byte == UInt8(ascii: ".") || byte == UInt8(ascii: "_")
            }
            guard isName else {
                throw Invalid(description: "must have a host name that contains only letters, digits, hyphens and dots")
            }
        }
        guard !host.isEmpty else { throw Invalid(description: "must include a host") }
        guard host.utf8.count <= Limits.hostBytes else {
            throw Invalid(description: "must have a host name of at most \(Limits.hostBytes) bytes")
        }
        guard let port, !port.isEmpty else { return (host.lowercased(), defaultPort) }
        guard port.utf8.allSatisfy({ (0x30...0x39).contains($0) }), let number = UInt16(port), number > 0 else {
            throw Invalid(description: "must have a port between 1 and 65535")
        }
        return (host.lowercased(), number)
    }

    private static func isURLCharacter(_ byte: UInt8) -> Bool {
        switch byte {
        case 0x21...0x7E: !"\"<>\\^`{|}".utf8.contains(byte)
        default: false
        }
    }

    private static func isHexDigit(_ byte: UInt8) -> Bool {
        (0x30...0x39).contains(byte) || (0x61...0x66).contains(byte | 0x20)
    }

    private init(_ base: WebAddress, target: String) {
        isSecure = base.isSecure
        host = base.host
        port = base.port
        self.target = target
    }

    /// Resolves the `Location` header of a response from this address (RFC 9110, section 10.2.2), dropping any
    /// fragment.
    public func resolvingRedirect(toLocation location: String) throws(Invalid) -> WebAddress {
        let reference = location.prefix { $0 != "#" }
        let scheme = reference.prefix { $0 != ":" && $0 != "/" && $0 != "?" }
        if reference.dropFirst(scheme.count).hasPrefix(":") { return try WebAddress(String(reference)) }
        if reference.hasPrefix("//") { return try WebAddress((isSecure ? "https:" : "http:") + reference) }
        let path = target.prefix { $0 != "?" }
        let next: String
        if reference.hasPrefix("/") {
            next = String(reference)
        } else if reference.isEmpty {
            next = target
        } else if reference.hasPrefix("?") {
            next = String(path + reference)
        } else {
            next = String(path[...(path.lastIndex(of: "/") ?? path.startIndex)] + reference)
        }
        // Parses the resolved URL again, so that it is validated like any other URL.
        return try WebAddress(WebAddress(self, target: next).description)
    }

    /// Returns whether both URLs have the same scheme, host and port. Credentials for one URL may then be sent to the
    /// other.
    public func isSameOrigin(as other: WebAddress) -> Bool {
        isSecure == other.isSecure && host == other.host && port == other.port
    }

    /// The host and port as they appear in a `Host` header.
    public var authority: String {
        let name = host.contains(":") ? "[\(host)]" : host
        return port == (isSecure ? 443 : 80) ? name : "\(name):\(port)"
    }

    public var description: String { "\(isSecure ? "https" : "http")://\(authority)\(target)" }
}

extension Limits {
    /// The maximum length of a URL.
    public static let urlBytes = 2048
}
