import ApusPrimitives
import ApusTaskExecution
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
    /// - Throws: `HandlerError` if there is no response, or `CancellationError`.
    func send(
        _ method: HTTPTypes.HTTPRequest.Method, _ address: WebAddress, _ headers: HTTPFields, _ body: [UInt8]?,
        within timeout: Duration
    ) async throws -> OutboundResponse {
        do throws(TransferError) {
            // If the host is a literal IP address, check it against the outbound policy now. This avoids a connection
            // attempt to a forbidden address. It also covers a reused connection, whose address the HTTP client does
            // not check again.
            if let numeric = SocketIP(address.host), let reason = policy.rejectionReason(of: numeric) {
                throw .refused(address: address.host, reason: reason)
            }
            return try await client.send(
                OutboundRequest(
                    method, address.description, headers: headers, body: body, timeout: timeout,
                    maxResponseBytes: HandlerLimits.responseBytes))
        } catch {
            if case .cancelled = error { throw CancellationError() }
            throw Self.handlerError(for: error, method: method, address: address, timeout: timeout)
        }
    }

    private static func handlerError(
        for error: TransferError, method: HTTPTypes.HTTPRequest.Method, address: WebAddress, timeout: Duration
    ) -> HandlerError {
        let what = "\(method.rawValue) \(address.withoutQuery)"
        func unreachableError(_ reason: String) -> HandlerError {
            HandlerError(type: "http_unreachable", message: "\(what): \(reason)", isRetryable: true)
        }
        switch error {
        case .refused(let address, let reason):
            return HandlerError(
                type: "address_refused",
                message: "\(what): \(address) \(reason), which this node's --outbound setting does not allow",
                isRetryable: false)
        case .timedOut:
            return HandlerError(
                type: "http_timeout",
                message: "\(what): no response within \(Double(timeout.milliseconds) / 1000)s", isRetryable: true)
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
