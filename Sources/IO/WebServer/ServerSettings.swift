/// The limits and timeouts of the HTTP server.
///
/// Transferring a request body or a response may take `transferGrace` plus the time for its bytes at `minimumRate`. A
/// fixed deadline would abort large bodies, and a pure rate limit would abort transfers that stall briefly.
public struct ServerSettings: Sendable {
    /// The maximum number of concurrent connections. At the limit, a new connection gets a 503 and is closed, unless an
    /// existing connection can be evicted (see `AdmissionControl`).
    public var connections = 4096
    /// How long a connection must be idle before it can be evicted. A connection that has been idle for less time may
    /// have a request in transit.
    public var minIdleBeforeEviction: Duration = .milliseconds(250)
    /// The minimum time between two scans for connections to evict.
    var evictionScanInterval: Duration = .milliseconds(250)
    /// How long an idle connection stays open.
    public var idleTimeout: Duration = .seconds(75)
    /// The timeout from the first byte of a request to the end of its header.
    public var headTimeout: Duration = .seconds(10)
    public var transferGrace: Duration = .seconds(30)
    /// The minimum transfer rate, in bytes per second.
    public var minimumRate = 16 << 10
    /// The interval at which the server sends keep-alive bytes while a slow route is running, if the route allows an
    /// early response. Many proxies time out after 50 or 60 seconds of silence, and some after 30.
    public var keepAliveInterval: Duration = .seconds(15)
    /// How long the server waits for the client to close after the last response, discarding any input. Closing
    /// immediately could reset the connection, and the client would never see the response.
    public var linger: Duration = .seconds(1)
    /// The idle timeout for a client that is still sending its request body after the server has responded. The server
    /// keeps reading, because such a client reads the response only after it has sent the whole body.
    public var bodyLinger: Duration = .seconds(5)
    /// The maximum total time for which a client may keep sending its request body after the server has responded.
    public var maxBodyLinger: Duration = .seconds(300)
    /// The maximum number of connections that stay open after their response to discard the rest of a request body.
    /// They need their own limit, because they do not count toward `connections`. Further connections are closed after
    /// `linger`.
    public var maxBodyLingerConnections = 100
    /// How long a large response waits for memory (see `ServerLimits.responseBudgetBytes`).
    public var responseBudgetTimeout: Duration = .seconds(30)
    /// How long a client may go without reading its response before it is disconnected. Applies only while the server
    /// is short of memory for responses.
    public var stallTimeout: Duration = .seconds(15)
    public var limits = ServerLimits()

    public init() {}
}

public struct ServerLimits: Sendable {
    /// The maximum total size of the names and values of one request's header fields.
    public var headerBytes = 16 << 10
    public var headerFields = 100
    public var targetBytes = 8 << 10
    public var bodyBytes = 16 << 20
    /// The maximum total size of the request bodies being received. Small bodies are exempt, so that clients with large
    /// bodies cannot lock out the others.
    public var totalBodyBytes = 256 << 20
    /// The size up to which request bodies and responses do not count toward the memory limits.
    public var smallBodyBytes = 64 << 10
    /// The total size of unread responses at which further large responses have to wait.
    public var responseBudgetBytes = 64 << 20
    /// The maximum total size of the responses that clients have not read yet. Beyond this size, a large response is
    /// replaced by an error unless its route reserved memory for it.
    public var maxBufferedResponseBytes = 256 << 20
    /// The maximum number of pipelined bytes to buffer while a request is being handled.
    public var readAheadBytes = 64 << 10
    /// Whether a request body counts toward `totalBodyBytes` until its response, instead of until it is received.
    var countsBodiesUntilResponse = false

    public init() {}

    /// Lowers the limits for a process that has only `bytes` for all its buffers. A request takes about four times its
    /// size while it is parsed, written and replicated. One request or response of the maximum size always fits.
    public mutating func fit(intoBufferBytes bytes: Int) {
        totalBodyBytes = min(totalBodyBytes, max(bodyBytes, bytes / 4))
        responseBudgetBytes = min(responseBudgetBytes, bytes / 8)
        maxBufferedResponseBytes = min(maxBufferedResponseBytes, max(bodyBytes + bodyBytes / 4, bytes / 4))
        countsBodiesUntilResponse = true
        // Small bodies are not counted, so they must fit even if every connection has one.
        smallBodyBytes = min(smallBodyBytes, max(4 << 10, bytes / (4 * ServerSettings().connections)))
    }
}
