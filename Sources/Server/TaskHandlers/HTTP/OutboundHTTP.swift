import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import ApusWebClient
import HTTPTypes

/// The HTTP client that all handlers of a node share, so that connections are reused.
///
/// - An address that `policy` forbids is rejected after DNS resolution and before connecting.
/// - A response body is read up to `HandlerLimits.responseBytes`, without waiting for the remainder.
/// - The client does not follow redirects or retry requests, because tasks have their own retries.
/// - Proxy environment variables are ignored.
public final class OutboundHTTP: Sendable {
    private let client: HTTPClient
    private let policy: OutboundPolicy

    public init(policy: OutboundPolicy) throws {
        client = try HTTPClient(name: "apus-outbound") { policy.rejectionReason(of: $0) }
        self.policy = policy
    }

    /// Closes all connections. No request may be sent afterwards.
    public func shutdown() async { await client.shutdown() }

    /// Sends one request and returns its response.
    ///
    /// - Parameter timeoutError: The error if `timeout` elapses, instead of `http_timeout`.
    /// - Throws: `HandlerError` if there is no response, or `CancellationError`.
    func send(
        _ method: HTTPTypes.HTTPRequest.Method, _ address: WebAddress, _ headers: HTTPFields, _ body: [UInt8]?,
        within timeout: Duration, timeoutError: HandlerError? = nil
    ) async throws -> OutboundResponse {
        let request = OutboundRequest(
            method, address.description, headers: headers, body: body, timeout: timeout,
            maxResponseBytes: HandlerLimits.responseBytes)
        do throws(TransferError) {
            // If the host is a literal IP address, check it against the outbound policy now. This avoids a connection
            // attempt to a forbidden address. It also covers a reused connection, whose address the HTTP client does
            // not check again.
            if let numeric = SocketIP(address.host), let reason = policy.rejectionReason(of: numeric) {
                throw .refused(address: address.host, reason: reason)
            }
            return try await client.send(request)
        } catch {
            if case .cancelled = error { throw CancellationError() }
            throw Self.handlerError(for: error, of: request, to: address, timeoutError: timeoutError)
        }
    }

    /// Sends a request that may take as long as the task's `timeout`. Exceeding that is a timeout of the attempt.
    func send(
        _ method: HTTPTypes.HTTPRequest.Method, _ address: WebAddress, _ headers: HTTPFields, _ body: [UInt8]?,
        withinTimeoutOf spec: TaskSpec
    ) async throws -> OutboundResponse {
        let failure = spec.timeoutFailure()
        return try await send(
            method, address, headers, body, within: .milliseconds(spec.timeout),
            timeoutError: HandlerError(type: failure.type, message: failure.message, isRetryable: failure.isRetryable))
    }

    private static func handlerError(
        for error: TransferError, of request: OutboundRequest, to address: WebAddress, timeoutError: HandlerError?
    ) -> HandlerError {
        let what = "\(request.method.rawValue) \(address.withoutQuery)"
        func httpTimeoutError(_ problem: String, within limit: Duration) -> HandlerError {
            HandlerError(
                type: "http_timeout", message: "\(what): \(problem) within \(Double(limit.milliseconds) / 1000)s",
                isRetryable: true)
        }
        func unreachableError(_ reason: String) -> HandlerError {
            HandlerError(type: "http_unreachable", message: "\(what): \(reason)", isRetryable: true)
        }
        switch error {
        case .refused(let address, let reason):
            return HandlerError(
                type: "address_refused",
                message: "\(what): \(address) \(reason), which this node's --outbound setting does not allow",
                isRetryable: false)
        case .timedOut(sent: false) where request.connectTimeout < request.timeout:
            return httpTimeoutError("no connection", within: request.connectTimeout)
        case .timedOut: return timeoutError ?? httpTimeoutError("no response", within: request.timeout)
        case .unknownHost: return unreachableError("cannot resolve the host name")
        case .unreachable(let reason), .insecure(let reason), .broken(let reason): return unreachableError(reason)
        case .cancelled: return unreachableError("the node is shutting down")
        }
    }
}

extension WebAddress {
    /// The URL without its query, which may contain secrets. Used in messages.
    var withoutQuery: String { String(description.prefix { $0 != "?" }) }
}
