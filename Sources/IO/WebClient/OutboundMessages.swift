public import HTTPTypes

/// An HTTP request that `HTTPClient` sends.
public struct OutboundRequest: Sendable {
    public var method: HTTPRequest.Method
    public var url: String
    public var headers: HTTPFields
    public var body: [UInt8]?
    /// The timeout for the whole request, from the DNS lookup to the last byte of the response.
    public var timeout: Duration
    /// The timeout for establishing the connection.
    public var connectTimeout = Duration.seconds(10)
    /// The maximum number of response body bytes to read. A longer body is truncated, and the rest is not downloaded.
    public var maxResponseBytes: Int
    /// Receives the chunks of a streamed response body, on the client's loop. If set, the returned response has an
    /// empty body.
    public var onBody: (@Sendable ([UInt8]) -> Void)?

    public init(
        _ method: HTTPRequest.Method, _ url: String, headers: HTTPFields = [:], body: [UInt8]? = nil, timeout: Duration,
        maxResponseBytes: Int
    ) {
        self.method = method
        self.url = url
        self.headers = headers
        self.body = body
        self.timeout = timeout
        self.maxResponseBytes = maxResponseBytes
    }
}

public struct OutboundResponse: Sendable {
    public var status = 0
    public var headers = HTTPFields()
    public var body: [UInt8] = []
    /// Whether the body was cut off because it exceeded the request's `maxResponseBytes`.
    public var isTruncated = false
}

/// The reason why an HTTP or SMTP transfer produced no response.
public enum TransferError: Error, Hashable, Sendable {
    /// The caller's task was cancelled.
    case cancelled
    case unknownHost
    /// The connection could not be established. The value is libcurl's error message.
    case unreachable(String)
    /// The TLS handshake failed, or the server's certificate was rejected. The value is the reason.
    case insecure(String)
    /// The client's address filter forbids connections to this address.
    case refused(address: String, reason: String)
    /// The transfer timed out. If `sent` is true, the server may have received the request.
    case timedOut(sent: Bool)
    /// The connection broke, or the response was not valid HTTP. The server may have received the request.
    case broken(String)
}
