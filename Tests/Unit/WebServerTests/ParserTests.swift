import ApusPrimitives
import HTTPTypes
import Testing

@testable import ApusWebServer

/// Parses a byte stream as a server connection does: collects every request, and throws the fault that ends the stream.
struct RequestReader {
    var headParser: HeadParser
    var limits = ServerLimits()
    var input: ArraySlice<UInt8> = []
    var currentRequest: (RequestHead, BodyParser)?
    var requests: [(RequestHead, [UInt8])] = []

    init() { headParser = HeadParser(limits) }

    mutating func feed(_ bytes: some Sequence<UInt8>) throws(RequestFault) {
        input.append(contentsOf: bytes)
        while true {
            if currentRequest == nil {
                guard let (head, length) = try headParser.parse(input) else { return }
                input = input.dropFirst(length)
                currentRequest = (head, try BodyParser(head, limit: limits.bodyBytes))
            }
            guard let (head, partialBody) = currentRequest else { return }
            var body = partialBody
            try body.parse(&input)
            currentRequest = (head, body)
            guard body.isDone else { return }
            requests.append((head, body.body))
            currentRequest = nil
        }
    }
}

@Suite struct ParserTests {
    private static func parse(_ text: String) throws(RequestFault) -> [(RequestHead, [UInt8])] {
        var reader = RequestReader()
        try reader.feed(text.utf8)
        return reader.requests
    }

    private static func fault(_ text: String) -> RequestFault? {
        do throws(RequestFault) {
            _ = try parse(text)
            return nil
        } catch {
            return error
        }
    }

    @Test func tlsHandshakeIsRejectedAtItsFirstByte() {
        #expect(Self.fault("\u{16}") == .malformed("this port does not use TLS; use http://"))
    }

    /// Two programs could choose different Host headers (RFC 9112, section 3.2). A request without a Host header is
    /// accepted.
    @Test func duplicateHostHeaderIsRejected() throws {
        #expect(try Self.parse("GET / HTTP/1.1\r\n\r\n").count == 1)
        #expect(try Self.parse("GET / HTTP/1.1\r\nHost: a\r\n\r\n").count == 1)
        for second in ["Host: b", "Host: a", "host:"] {
            #expect(
                Self.fault("GET / HTTP/1.1\r\nHost: a\r\n\(second)\r\n\r\n")
                    == .malformed("the request has more than one Host header"))
        }
    }

    @Test func requestIsParsedIntoHeadAndBody() throws {
        let read = try Self.parse(
            "POST /a%20b/?x=1&y#z HTTP/1.1\r\nHost: h:1\r\nX-A:  1 \t\r\nx-a: 2\r\nContent-Length: 3\r\n\r\nabcGET / HTTP/1.1\r\n\r\n"
        )
        #expect(read.count == 2)
        let (head, body) = read[0]
        #expect(head.method == .post && head.path == "/a%20b/" && head.query == "x=1&y" && head.isKeepAlive)
        #expect(head.headers[try #require(HTTPField.Name("X-A"))] == "1, 2" && head.host == "h:1")
        #expect(body == Array("abc".utf8))
        #expect(read[1].0.query == nil)
    }

    @Test(arguments: [
        ("http://h/a?b", "/a?b"), ("http://h", "/"), ("https://h:1?b", "/?b"), ("*", "*"), ("/a://b", "/a://b"),
    ])
    func absoluteTargetIsReducedToPathAndQuery(target: String, path: String) throws {
        #expect(try Self.parse("GET \(target) HTTP/1.1\r\n\r\n").first?.0.target == path)
    }

    /// A request in proxy form names the host twice, and the host in the target takes precedence (RFC 9112, section
    /// 3.2.2).
    @Test(arguments: [
        ("http://h:1/a", "h:1"), ("https://h?b", "h"), ("http://[::1]:8000/", "[::1]:8000"), ("/http://h/", "other"),
    ])
    func hostInTargetOverridesHostHeader(target: String, host: String) throws {
        #expect(try Self.parse("GET \(target) HTTP/1.1\r\nHost: other\r\n\r\n").first?.0.host == host)
    }

    @Test(arguments: ["a, b", "a b", "a/b", "u@a", "a?", "a#b", "\\a", "<a>"]) func invalidHostIsRejected(
        host: String
    ) {
        guard case .malformed(let reason)? = Self.fault("GET / HTTP/1.1\r\nHost: \(host)\r\n\r\n") else {
            Issue.record("\(host) was accepted")
            return
        }
        #expect(reason.contains("Host"))
    }

    @Test(arguments: ["", "a", "a_b.local:80", "[fe80::1%25eth0]:8000", "xn--bcher-kva.example", "b\u{FC}cher.example"])
    func validHostIsKeptVerbatim(host: String) throws {
        #expect(try Self.parse("GET / HTTP/1.1\r\nHost: \(host)\r\n\r\n").first?.0.host == host)
    }

    /// HTTP/1.0 has no chunked encoding, so an intermediary may have framed the request differently (RFC 9112, section
    /// 6.1).
    @Test func chunkedHTTP10RequestDisablesKeepAlive() throws {
        let fields = "Connection: keep-alive\r\nTransfer-Encoding: chunked\r\n"
        let (head, body) = try #require(try Self.parse("POST / HTTP/1.0\r\n\(fields)\r\n1\r\na\r\n0\r\n\r\n").first)
        #expect(head.isHTTP10 && !head.isKeepAlive && body == [UInt8(ascii: "a")])
    }

    @Test(arguments: [
        ("1.1", "", true), ("1.0", "", false), ("1.1", "Connection: close\r\n", false),
        ("1.1", "Connection: TE, Close\r\n", false), ("1.0", "Connection: Keep-Alive\r\n", true),
        ("1.1", "Connection: TE\r\nConnection: close\r\n", false), ("1.1", "Connection: closed\r\n", true),
    ])
    func keepAliveFollowsVersionAndConnectionHeader(version: String, field: String, isKept: Bool) throws {
        #expect(try Self.parse("GET / HTTP/\(version)\r\n\(field)\r\n").first?.0.isKeepAlive == isKept)
    }

    @Test(arguments: [
        "GET / HTTP/1.1\nHost: x\n\n", "GET /\r\n\r\n", "GET  / HTTP/1.1\r\n\r\n", "GET / HTTP/2.0\r\n\r\n",
        "G\u{0}T / HTTP/1.1\r\n\r\n", "GET /\u{7F} HTTP/1.1\r\n\r\n", "GET / HTTP/1.1\r\nA : b\r\n\r\n",
        "GET / HTTP/1.1\r\nA: b\r\n folded\r\n\r\n", "GET / HTTP/1.1\r\nA: b\rc\r\n\r\n",
        "GET / HTTP/1.1\r\nA: b\u{0}\r\n\r\n", "GET / HTTP/1.1\r\nnothing\r\n\r\n", " GET / HTTP/1.1\r\n\r\n",
        "POST / HTTP/1.1\r\nContent-Length: +3\r\n\r\nabc", "POST / HTTP/1.1\r\nContent-Length: 3, 4\r\n\r\nabc",
        "POST / HTTP/1.1\r\nContent-Length: 3\r\nContent-Length: 4\r\n\r\nabc",
        "POST / HTTP/1.1\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        "POST / HTTP/1.1\r\nTransfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n",
        "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n-1\r\n\r\n",
        "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nab\r\n0\r\n\r\n",
        "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1\na\r\n0\r\n\r\n",
        "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n111111111\r\n",
    ])
    func ambiguousRequestIsRejected(text: String) {
        guard case .malformed? = Self.fault(text) else {
            Issue.record("\(text.debugDescription): \(String(describing: Self.fault(text)))")
            return
        }
    }

    @Test func oversizedRequestIsRejectedBeforeItIsComplete() {
        let limits = ServerLimits()
        let long = String(repeating: "x", count: limits.targetBytes + 100)
        #expect(Self.fault("GET /\(long)") == .targetTooLong)
        #expect(Self.fault("GET / HTTP/1.1\r\nA: \(long)\(long)") == .headerTooLarge)
        #expect(Self.fault("POST / HTTP/1.1\r\nContent-Length: \(limits.bodyBytes + 1)\r\n\r\n") == .bodyTooLarge)
        #expect(Self.fault("POST / HTTP/1.1\r\nContent-Length: 99999999999999999999\r\n\r\n") == .bodyTooLarge)
        #expect(
            Self.fault("POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nfffffff\r\n") == .bodyTooLarge)
    }

    @Test(arguments: 0..<100 as Range<UInt64>) func parsingIsIndependentOfChunking(seed: UInt64) throws {
        var random = SeededGenerator(seed: seed)
        var stream: [UInt8] = []
        var bodies: [[UInt8]] = []
        for index in 0..<Int.random(in: 1...8, using: &random) {
            let body = (0..<Int.random(in: 0...300, using: &random)).map { _ in
                UInt8.random(in: 0...255, using: &random)
            }
            bodies.append(body)
            stream += "PUT /\(index) HTTP/1.1\r\n".utf8
            if Bool.random(using: &random) {
                stream += "Content-Length: \(body.count)\r\n\r\n".utf8 + body
                continue
            }
            stream += "Transfer-Encoding: chunked\r\n\r\n".utf8
            var remaining = body[...]
            while !remaining.isEmpty {
                let part = remaining.prefix(Int.random(in: 1...100, using: &random))
                stream += "\(String(part.count, radix: 16));x=y\r\n".utf8 + part + "\r\n".utf8
                remaining = remaining.dropFirst(part.count)
            }
            stream += (Bool.random(using: &random) ? "0\r\n\r\n" : "00\r\nTrailer: t\r\n\r\n").utf8
        }
        var reader = RequestReader()
        var remaining = stream[...]
        while !remaining.isEmpty {
            let count = Int.random(in: 1...(seed < 30 ? 3 : 400), using: &random)
            try reader.feed(remaining.prefix(count))
            remaining = remaining.dropFirst(count)
        }
        #expect(reader.requests.map(\.1) == bodies)
        #expect(reader.requests.map(\.0.target) == bodies.indices.map { "/\($0)" })
        #expect(reader.input.isEmpty)
    }

    /// The parser must not trap, or find more requests than the stream had.
    @Test(arguments: 0..<200 as Range<UInt64>) func mutatedRequestIsParsedOrRejected(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        var stream = Array(
            "POST /a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\nGET / HTTP/1.0\r\n\r\n"
                .utf8)
        for _ in 0..<Int.random(in: 1...6, using: &random) {
            let index = Int.random(in: 0..<stream.count, using: &random)
            switch Int.random(in: 0..<3, using: &random) {
            case 0: stream[index] = UInt8.random(in: 0...255, using: &random)
            case 1: stream.remove(at: index)
            default: stream.insert(UInt8.random(in: 0...64, using: &random), at: index)
            }
        }
        var reader = RequestReader()
        do throws(RequestFault) {
            for byte in stream { try reader.feed([byte]) }
        } catch {
            #expect(reader.requests.count <= 2)
        }
    }
}
