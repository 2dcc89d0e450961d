import HTTPTypes

/// Parses the request line and the header fields strictly (RFC 9112). Rejects any input that two parsers could
/// interpret differently.
struct HeadParser {
    let limits: ServerLimits
    /// The number of bytes already searched for the end of the header.
    private var searchedBytes = 0

    private static let tlsHandshakeRecord: UInt8 = 22

    init(_ limits: ServerLimits) { self.limits = limits }

    /// Returns the request head at the start of `bytes` and its length in bytes, or nil if the head is incomplete.
    mutating func parse(_ bytes: ArraySlice<UInt8>) throws(RequestFault) -> (RequestHead, length: Int)? {
        // Some clients send an extra CRLF after a body.
        let start = bytes.firstIndex { $0 != UInt8(ascii: "\r") && $0 != UInt8(ascii: "\n") } ?? bytes.endIndex
        guard start - bytes.startIndex <= 16 else { throw .malformed("too many empty lines before the request line") }
        let text = bytes[start...]
        // A TLS client would otherwise wait for its handshake until the header timeout.
        guard text.first != Self.tlsHandshakeRecord else { throw .malformed("this port does not use TLS; use http://") }
        guard let end = indexOfHeadTerminator(in: text, startingAt: max(start, bytes.startIndex + searchedBytes)) else {
            guard !Self.hasEmptyLine(text[max(start, bytes.startIndex + searchedBytes)...]) else {
                throw .malformed("lines must end with CRLF")
            }
            searchedBytes = max(0, bytes.count - 3)
            // Check the size of the incomplete head without its last three bytes. Those bytes may be the start of the
            // final CRLF CRLF, which does not count toward the limit.
            try enforceSizeLimits(on: text.dropLast(3))
            return nil
        }
        searchedBytes = 0
        let head = text[..<end]
        try enforceSizeLimits(on: head)
        return (try Self.parseHead(head, limits: limits), end + 4 - bytes.startIndex)
    }

    /// Returns the index of the CRLF CRLF that ends the head, or nil if there is none.
    private func indexOfHeadTerminator(in bytes: ArraySlice<UInt8>, startingAt start: Int) -> Int? {
        bytes.withUnsafeBufferPointer { buffer in
            var index = start - bytes.startIndex
            while index + 3 < buffer.count {
                if buffer[index + 3] > UInt8(ascii: "\r") {
                    index += 4
                } else if buffer[index] == 13, buffer[index + 1] == 10, buffer[index + 2] == 13, buffer[index + 3] == 10
                {
                    return index + bytes.startIndex
                } else {
                    index += 1
                }
            }
            return nil
        }
    }

    /// Returns whether `bytes` contain two consecutive LFs. This sequence ends the request head of a client that
    /// wrongly uses LF instead of CRLF.
    private static func hasEmptyLine(_ bytes: ArraySlice<UInt8>) -> Bool {
        zip(bytes, bytes.dropFirst()).contains { $0 == 10 && $1 == 10 }
    }

    private func enforceSizeLimits(on head: ArraySlice<UInt8>) throws(RequestFault) {
        guard head.count > min(limits.headerBytes, limits.targetBytes) else { return }
        let line = head.firstIndex(of: UInt8(ascii: "\r")) ?? head.endIndex
        // Allow 64 bytes for the method and the version.
        guard line - head.startIndex <= limits.targetBytes + 64 else { throw .targetTooLong }
        guard head.endIndex - line <= limits.headerBytes + 4 else { throw .headerTooLarge }
    }

    private static func parseHead(_ head: ArraySlice<UInt8>, limits: ServerLimits) throws(RequestFault) -> RequestHead {
        var lines = Lines(remaining: head)
        guard let first = try lines.next() else { throw .malformed("the request line is missing") }
        let parts = first.split(separator: UInt8(ascii: " "), omittingEmptySubsequences: false)
        guard parts.count == 3 else { throw .malformed("the request line must have the form METHOD TARGET HTTP/1.1") }
        guard parts[0].count <= 32, let method = HTTPRequest.Method(decodeUTF8(parts[0])) else {
            throw .malformed("the method contains invalid characters")
        }
        let isHTTP11: Bool
        switch decodeUTF8(parts[2]) {
        case "HTTP/1.1": isHTTP11 = true
        case "HTTP/1.0": isHTTP11 = false
        default: throw .malformed("unsupported HTTP version; use HTTP/1.1 or HTTP/1.0")
        }
        guard !parts[1].isEmpty, parts[1].allSatisfy({ $0 > 0x20 && $0 != 0x7F }) else {
            throw .malformed("the request target contains characters that must be percent-encoded")
        }
        guard parts[1].count <= limits.targetBytes else { throw .targetTooLong }
        var headers = HTTPFields()
        headers.reserveCapacity(8)
        var count = 0
        while let line = try lines.next() {
            count += 1
            guard count <= limits.headerFields else { throw .headerTooLarge }
            headers.append(try parseHeaderField(line))
        }
        let (target, host) = splitRequestTarget(decodeUTF8(parts[1]))
        var head = RequestHead(method, target, headers: headers)
        guard headers.count(where: { $0.name == RequestHead.hostField }) <= 1 else {
            throw .malformed("the request has more than one Host header")
        }
        // A host in the request target overrides the Host header (RFC 9112, section 3.2.2).
        if let host { head.host = host }
        guard head.host?.utf8.allSatisfy(isHostCharacter) ?? true else {
            throw .malformed("the Host header must be a host name or IP address, with an optional port")
        }
        head.isHTTP10 = !isHTTP11
        // Do not reuse the connection after an HTTP/1.0 request with `Transfer-Encoding`. HTTP/1.0 has no chunked
        // encoding, so a proxy may disagree about where that request ends.
        head.isKeepAlive =
            isKeepAlive(headers, isHTTP11: isHTTP11) && (isHTTP11 || !headers.contains(.transferEncoding))
        return head
    }

    private static func parseHeaderField(_ line: ArraySlice<UInt8>) throws(RequestFault) -> HTTPField {
        guard let colon = line.firstIndex(of: UInt8(ascii: ":")) else {
            throw .malformed("a header line has no colon")
        }
        // A field name is a token, so this also rejects whitespace before the colon and folded lines.
        guard let name = HTTPField.Name(decodeUTF8(line[..<colon])) else {
            throw .malformed("a header name contains invalid characters")
        }
        var value = line[(colon + 1)...]
        while let byte = value.first, byte == 0x20 || byte == 0x09 { value.removeFirst() }
        while let byte = value.last, byte == 0x20 || byte == 0x09 { value.removeLast() }
        guard value.allSatisfy({ $0 >= 0x20 && $0 != 0x7F || $0 == 0x09 }) else {
            throw .malformed("a header value contains control characters")
        }
        return HTTPField(name: name, value: decodeUTF8(value))
    }

    private static func isKeepAlive(_ headers: HTTPFields, isHTTP11: Bool) -> Bool {
        guard headers.contains(.connection) else { return isHTTP11 }
        let options = headers[values: .connection].flatMap { $0.split(separator: ",") }
            .map { $0.filter { $0 != " " && $0 != "\t" }.lowercased() }
        return isHTTP11 ? !options.contains("close") : options.contains("keep-alive")
    }

    /// Splits an absolute-form target, as sent by proxy clients, into the path and the host.
    private static func splitRequestTarget(_ text: String) -> (target: String, host: String?) {
        guard !text.hasPrefix("/"), let scheme = text.firstRange(of: "://") else { return (text, nil) }
        let remaining = text[scheme.upperBound...]
        let end = remaining.firstIndex { $0 == "/" || $0 == "?" } ?? remaining.endIndex
        let path = remaining[end...]
        return (path.hasPrefix("/") ? String(path) : "/" + path, String(remaining[..<end]))
    }

    /// Returns whether `byte` is allowed in a Host header. A comma is rejected, because it can mean that a proxy joined
    /// two Host headers.
    private static func isHostCharacter(_ byte: UInt8) -> Bool {
        switch byte {
        case 0x30...0x3A, 0x61...0x7A, 0x2D, 0x2E: true
        case 0...0x20: false
        case UInt8(ascii: ","), UInt8(ascii: "/"), UInt8(ascii: "\\"), UInt8(ascii: "@"), UInt8(ascii: "?"),
            UInt8(ascii: "#"),
            UInt8(ascii: "\""), UInt8(ascii: "<"), UInt8(ascii: ">"):
            false
        default: true
        }
    }

    private static func decodeUTF8(_ bytes: ArraySlice<UInt8>) -> String {
        bytes.withUnsafeBufferPointer { String(decoding: $0, as: UTF8.self) }
    }

    /// Iterates over lines that end with CRLF, and rejects a bare CR or LF.
    private struct Lines {
        var remaining: ArraySlice<UInt8>
        var isAtEnd = false

        mutating func next() throws(RequestFault) -> ArraySlice<UInt8>? {
            guard !isAtEnd else { return nil }
            let end = remaining.firstIndex { $0 == 13 || $0 == 10 } ?? remaining.endIndex
            let line = remaining[..<end]
            if end == remaining.endIndex {
                isAtEnd = true
            } else {
                guard remaining[end] == 13, end + 1 < remaining.endIndex, remaining[end + 1] == 10 else {
                    throw .malformed("lines must end with CRLF")
                }
                remaining = remaining[(end + 2)...]
            }
            return line
        }
    }
}
