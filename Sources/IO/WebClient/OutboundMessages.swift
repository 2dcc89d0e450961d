public import HTTPTypes

/// What is asked of a server.
public struct OutboundRequest: Sendable {
    public var method: HTTPRequest.Method
    public var url: String
    public var headers: HTTPFields
    public var body: [UInt8]?
    /// For everything, from the look-up of the name to the last byte of the answer.
    public var timeout: Duration
    /// For the connection alone.
    public var connectTimeout = Duration.seconds(10)
    /// Bytes of the answer's body that are wanted; what comes after them is not waited for.
    public var maxResponseBytes: Int
    /// Takes the parts of the answer's body as they come, on the client's loop: the answer has none then. For streams.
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
    /// There was more of it.
    public var isTruncated = false
}

/// Why there is no answer.
public enum TransferError: Error, Hashable, Sendable {
    /// The caller's task was cancelled.
    case cancelled
    case unknownHost
    /// Nobody took the connection; why, in the system's words.
    case unreachable(String)
    /// Somebody took it, but there was no TLS with him, or his certificate is refused; why.
    case insecure(String)
    /// The client's own rules forbid a connection to this address.
    case refused(address: String, reason: String)
    /// - Parameter sent: the question may have arrived.
    case timedOut(sent: Bool)
    /// The connection broke, or what came is not HTTP. The question may have arrived.
    case broken(String)
}
