import ApusPrimitives
public import HTTPTypes

/// A complete HTTP request, including its body.
public struct Request: Sendable {
    public let head: RequestHead
    public let body: [UInt8]
    public let client: ClientPresence

    public init(_ head: RequestHead, body: [UInt8] = [], client: ClientPresence = ClientPresence()) {
        self.head = head
        self.body = body
        self.client = client
    }

    public var method: HTTPRequest.Method { head.method }
    public var headers: HTTPFields { head.headers }
}

/// The request line and the header fields of a request.
public struct RequestHead: Hashable, Sendable {
    public var method: HTTPRequest.Method
    /// The request target as sent, without the scheme and host that some clients prepend.
    public var target: String
    public var headers: HTTPFields
    /// Whether the client expects the connection to stay open after the response.
    public var isKeepAlive = true
    /// Whether the request uses HTTP/1.0, which has no chunked encoding and no interim responses. Some proxies use it.
    public var isHTTP10 = false

    public init(_ method: HTTPRequest.Method, _ target: String, headers: HTTPFields = [:]) {
        self.method = method
        self.target = target
        self.headers = headers
    }

    /// The value of the Host header: a host name, usually with a port.
    public var host: String? {
        get { Self.hostField.flatMap { headers[$0] } }
        set { if let field = Self.hostField { headers[field] = newValue } }
    }
    static let hostField = HTTPField.Name("Host")

    /// The target without its query. Not percent-decoded.
    public var path: String { String(target.prefix { $0 != "?" && $0 != "#" }) }

    /// The part of the target after `?`. Nil if there is no query.
    public var query: Substring? {
        guard let mark = target.firstIndex(of: "?") else { return nil }
        return target[target.index(after: mark)...].prefix { $0 != "#" }
    }
}

public struct Response: Sendable {
    public var status: HTTPResponse.Status
    public var headers: HTTPFields
    public var body: [UInt8]
    /// Produces the rest of a streamed response. Called on the event loop after `body` has been written. Nil if the
    /// response is not streamed.
    public var stream: (@Sendable (ResponseStream) -> Void)?

    public init(
        status: HTTPResponse.Status, headers: HTTPFields = [:], body: [UInt8] = [],
        stream: (@Sendable (ResponseStream) -> Void)? = nil
    ) {
        self.status = status
        self.headers = headers
        self.body = body
        self.stream = stream
    }

    /// How the end of the response body is indicated.
    enum Framing {
        /// A `Content-Length` header. A response to `HEAD` has the header but no body.
        case length(Int)
        case chunks
        /// The response has no body, or the body ends when the connection closes.
        case none
    }

    /// What happens to the connection after the response.
    enum ConnectionDisposition {
        case keepAlive
        /// The connection stays open, and the response states this explicitly for an HTTP/1.0 client.
        case explicitKeepAlive
        case close
        /// The connection switches to another protocol.
        case upgrade
    }

    /// Returns the encoded status line and header fields.
    func encodedHead(framing: Framing, disposition: ConnectionDisposition, date: String) -> [UInt8] {
        var bytes: [UInt8] = []
        bytes.reserveCapacity(512)
        func append(_ text: consuming String) { text.withUTF8 { bytes += $0 } }
        func appendLine(_ start: String, _ rest: String = "") {
            append(start)
            append(rest)
            append("\r\n")
        }
        append("HTTP/1.1 ")
        bytes.appendDigits(of: UInt64(status.code))
        appendLine(" ", status.reasonPhrase)
        appendLine("Date: ", date)
        for field in headers {
            append(field.name.rawName)
            appendLine(": ", field.value)
        }
        switch framing {
        case .length(let length): appendLine("Content-Length: ", String(length))
        case .chunks: appendLine("Transfer-Encoding: chunked")
        case .none: break
        }
        switch disposition {
        case .keepAlive, .upgrade: break
        case .explicitKeepAlive: appendLine("Connection: keep-alive")
        case .close: appendLine("Connection: close")
        }
        appendLine("")
        return bytes
    }
}
