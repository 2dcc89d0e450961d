import ApusPrimitives

/// The address and credentials of a Redis server: `redis://[[USER]:PASSWORD@]HOST[:PORT][/DB]`.
///
/// A `rediss://` URL uses TLS, and may end with `?ca=FILE&cert=FILE&key=FILE`. The user, password and file paths may be
/// percent-encoded. `description` hides the password.
public struct RedisURL: Hashable, Sendable, CustomStringConvertible {
    public static let defaultPort: UInt16 = 6379

    public let host: String
    public let port: UInt16
    public let user: String?
    public let password: String?
    public let database: Int
    /// The TLS settings, or nil for an unencrypted connection.
    public let tls: RedisTLS?

    /// An error that describes why a string is not a valid Redis URL.
    public struct Invalid: Error, Hashable, Sendable, CustomStringConvertible {
        public let reason: String

        public var description: String {
            "\(reason); expected redis://[[USER]:PASSWORD@]HOST[:PORT][/DB], or rediss:// for TLS"
        }
    }

    public init(_ text: String) throws(Invalid) {
        guard let separator = Self.range(of: "://", startingAtFirstColonIn: text) else {
            throw Invalid(reason: "the Redis URL has no scheme")
        }
        let scheme = text[..<separator.lowerBound]
        guard scheme == "redis" || scheme == "rediss" else {
            throw Invalid(reason: "the Redis URL has an unsupported scheme \"\(scheme.prefix(16))\"")
        }
        var rest = text[separator.upperBound...]
        guard !rest.contains("#") else {
            throw Invalid(reason: "the Redis URL must not contain a fragment (#...); write a # in a password as %23")
        }
        let query = rest.drop { $0 != "?" }
        rest = rest[..<query.startIndex]
        guard query.isEmpty || scheme == "rediss" else {
            throw Invalid(reason: "the Redis URL accepts query parameters only with TLS")
        }
        tls = scheme == "rediss" ? try Self.parseTLSFilePaths(inQuery: query.dropFirst()) : nil

        var database = 0
        if let slash = rest.firstIndex(of: "/") {
            let digits = rest[rest.index(after: slash)...]
            rest = rest[..<slash]
            if !digits.isEmpty {
                guard let number = Self.parseNumber(digits), number <= Limits.redisDatabase else {
                    throw Invalid(reason: "the Redis database \"\(digits.prefix(16))\" is not a non-negative integer")
                }
                database = number
            }
        }
        self.database = database

        if let at = rest.lastIndex(of: "@") {
            let credentials = rest[..<at]
            rest = rest[rest.index(after: at)...]
            guard let colon = credentials.firstIndex(of: ":") else {
                throw Invalid(reason: "the Redis URL has a user name but no password")
            }
            let user = try Self.percentDecoded(credentials[..<colon])
            self.user = user.isEmpty ? nil : user
            password = try Self.percentDecoded(credentials[credentials.index(after: colon)...])
        } else {
            user = nil
            password = nil
        }

        (host, port) = try Self.parseHostAndPort(rest)
    }

    public var description: String {
        let shown = host.contains(":") ? "[\(host)]" : host
        let query = (tls?.files ?? []).map { "\($0.name)=\($0.path)" }.joined(separator: "&")
        return
            "\(tls == nil ? "redis" : "rediss")://\(password == nil ? "" : "\(user ?? ""):***@")\(shown):\(port)/\(database)"
            + (query.isEmpty ? "" : "?" + query)
    }

    /// Parses the TLS query parameters. Error messages never quote the query, because it may be part of a password.
    private static func parseTLSFilePaths(inQuery query: Substring) throws(Invalid) -> RedisTLS {
        var files: [Substring: String] = [:]
        for part in query.split(separator: "&") {
            let words = part.split(separator: "=", maxSplits: 1)
            guard words.count == 2, ["ca", "cert", "key"].contains(words[0]), files[words[0]] == nil else {
                throw Invalid(
                    reason: """
                        the Redis URL accepts only the query parameters ca=FILE, cert=FILE and key=FILE, each at \
                        most once
                        """)
            }
            files[words[0]] = try percentDecoded(words[1])
        }
        guard files["key"] == nil || files["cert"] != nil else {
            throw Invalid(reason: "the Redis URL has key=FILE without cert=FILE")
        }
        return RedisTLS(authorities: files["ca"], certificate: files["cert"], key: files["key"])
    }

    private static func parseHostAndPort(_ text: Substring) throws(Invalid) -> (String, UInt16) {
        var host = text
        var port = defaultPort
        let bracket = text.lastIndex(of: "]")
        if let colon = text.lastIndex(of: ":"), bracket.map({ $0 < colon }) ?? true {
            let digits = text[text.index(after: colon)...]
            guard let number = parseNumber(digits), let value = UInt16(exactly: number), value > 0 else {
                throw Invalid(reason: "the Redis port \"\(digits.prefix(16))\" is not a number between 1 and 65535")
            }
            host = text[..<colon]
            port = value
        }
        if host.first == "[" {
            guard host.last == "]" else { throw Invalid(reason: "the Redis host has an unclosed bracket") }
            host = host.dropFirst().dropLast()
        } else if host.contains(":") {
            throw Invalid(reason: "the Redis host is an IPv6 address and must be enclosed in brackets")
        }
        guard !host.isEmpty else { throw Invalid(reason: "the Redis URL has no host") }
        guard host.utf8.count <= Limits.hostBytes else { throw Invalid(reason: "the Redis host name is too long") }
        guard host.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F }) else {
            throw Invalid(reason: "the Redis host name contains an invalid character")
        }
        return (String(host), port)
    }

    /// Parses an unsigned decimal number of at most 9 digits. Returns nil for any other text.
    private static func parseNumber(_ text: Substring) -> Int? {
        guard !text.isEmpty, text.utf8.count <= 9, text.utf8.allSatisfy({ (0x30...0x39).contains($0) }) else {
            return nil
        }
        return Int(text)
    }

    private static func range(of part: String, startingAtFirstColonIn text: String) -> Range<String.Index>? {
        guard let colon = text.firstIndex(of: ":"), text[colon...].hasPrefix(part) else { return nil }
        return colon..<text.index(colon, offsetBy: part.count)
    }

    private static func percentDecoded(_ text: Substring) throws(Invalid) -> String {
        var bytes: [UInt8] = []
        var rest = text.utf8[...]
        while let byte = rest.popFirst() {
            guard byte == UInt8(ascii: "%") else {
                bytes.append(byte)
                continue
            }
            guard rest.count >= 2, rest.prefix(2).allSatisfy({ Character(Unicode.Scalar($0)).isHexDigit }),
                let value = UInt8(String(decoding: rest.prefix(2), as: UTF8.self), radix: 16)
            else { throw Invalid(reason: "the Redis URL has a % that is not followed by two hexadecimal digits") }
            bytes.append(value)
            rest = rest.dropFirst(2)
        }
        guard let text = String(validating: bytes, as: UTF8.self), !text.utf8.contains(0) else {
            throw Invalid(reason: "the Redis URL contains percent-encoded bytes that are not valid UTF-8")
        }
        return text
    }
}
