public import HTTPTypes

/// A request, whole.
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

/// The first line of a request, and its header.
public struct RequestHead: Hashable, Sendable {
    public var method: HTTPRequest.Method
    /// As it was sent, without the scheme and the host that some clients put before it.
    public var target: String
    public var headers: HTTPFields
    /// Whether the client expects the connection to stay open afterwards.
    public var isKeepAlive: Bool
    /// By HTTP/1.0: chunks, and answers before the answer, are unknown to it. Some proxies ask so.
    public var isHTTP10 = false

    public init(_ method: HTTPRequest.Method, _ target: String, headers: HTTPFields = [:], isKeepAlive: Bool = true) {
        self.method = method
        self.target = target
        self.headers = headers
        self.isKeepAlive = isKeepAlive
    }

    /// Whom the client means; a name and mostly a port.
    public var host: String? {
        get { Self.hostField.flatMap { headers[$0] } }
        set { if let field = Self.hostField { headers[field] = newValue } }
    }
    static let hostField = HTTPField.Name("Host")

    /// The target before its query. Nothing in it is decoded.
    public var path: String { String(target.prefix { $0 != "?" && $0 != "#" }) }

    /// What follows the question mark; nil if there is none.
    public var query: Substring? {
        guard let mark = target.firstIndex(of: "?") else { return nil }
        return target[target.index(after: mark)...].prefix { $0 != "#" }
    }
}

public struct Response: Sendable {
    public var status: HTTPResponse.Status
    public var headers: HTTPFields
    public var body: [UInt8]
    /// Called on the loop once `body` is on its way: the rest is made as time goes by.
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

    /// How the client finds the end of the body.
    enum Framing {
        /// `HEAD` tells it without sending it.
        case length(Int)
        case chunks
        /// There never is one, or it ends with the connection.
        case none
    }

    /// What is told of the connection.
    enum ConnectionDisposition {
        case keepAlive
        /// It stays, which HTTP/1.0 has to be told.
        case explicitKeepAlive
        case close
        /// It goes on as something else.
        case upgrade
    }

    /// The first line and the header.
    func encodedHead(_ framing: Framing, _ disposition: ConnectionDisposition, date: String) -> [UInt8] {
        var bytes: [UInt8] = []
        bytes.reserveCapacity(512)
        func appendLine(_ parts: String...) {
            for part in parts { bytes.append(contentsOf: part.utf8) }
            bytes.append(13)
            bytes.append(10)
        }
        appendLine("HTTP/1.1 ", String(status.code), " ", status.reasonPhrase)
        appendLine("Date: ", date)
        for field in headers { appendLine(field.name.rawName, ": ", field.value) }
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
        appendLine()
        return bytes
    }
}
