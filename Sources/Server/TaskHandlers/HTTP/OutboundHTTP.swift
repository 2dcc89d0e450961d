import ApusEventLoop
import ApusPrimitives
import ApusTaskExecution
import ApusWebClient
import HTTPTypes

/// The HTTP client of a node's handlers: one for all of them, so that connections are used again.
///
/// - An address that `reach` does not allow is refused once it is known, before it is connected to.
/// - An answer is read up to `HandlerLimits.responseBytes`; what comes after that is not waited for.
/// - It follows no redirects by itself, and does not try again: a task has retries of its own.
/// - Environment variables that name proxies are not looked at.
public final class OutboundHTTP: Sendable {
    private let client: HTTPClient
    private let policy: OutboundPolicy

    public init(policy: OutboundPolicy) throws {
        client = try HTTPClient(name: "apus-outbound") { policy.rejectionReason(of: $0) }
        self.policy = policy
    }

    /// Ends all connections. Nothing may be asked after this.
    public func shutdown() async { await client.shutdown() }

    /// One request, one answer.
    ///
    /// - Throws: `HandlerError` if there is none, or that it was cancelled.
    func send(
        _ method: HTTPTypes.HTTPRequest.Method, _ address: WebAddress, _ headers: HTTPFields, _ body: [UInt8]?,
        within limit: Duration
    ) async throws -> OutboundResponse {
        do throws(TransferError) {
            // In digits it need not even be tried; a kept connection would not be asked again either.
            if let numeric = SocketIP(address.host), let reason = policy.rejectionReason(of: numeric) {
                throw .refused(address: address.host, reason: reason)
            }
            return try await client.send(
                OutboundRequest(
                    method, address.description, headers: headers, body: body, timeout: limit,
                    maxResponseBytes: HandlerLimits.responseBytes))
        } catch {
            if case .cancelled = error { throw CancellationError() }
            throw Self.handlerError(error, method, address, limit)
        }
    }

    private static func handlerError(
        _ error: TransferError, _ method: HTTPTypes.HTTPRequest.Method, _ address: WebAddress, _ limit: Duration
    ) -> HandlerError {
        let what = "\(method.rawValue) \(address.withoutQuery)"
        func unreachable(_ reason: String) -> HandlerError {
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
                message: "\(what): no response within \(Double(limit.milliseconds) / 1000)s", isRetryable: true)
        case .unknownHost: return unreachable("cannot resolve the host name")
        case .unreachable(let reason), .insecure(let reason), .broken(let reason): return unreachable(reason)
        case .cancelled: return unreachable("the node is shutting down")
        }
    }
}

extension WebAddress {
    /// For messages: a query may have secrets.
    var withoutQuery: String { String(description.prefix { $0 != "?" }) }
}
