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
    private let reach: OutboundReach

    public init(reach: OutboundReach) throws {
        client = try HTTPClient(name: "apus-outbound") { reach.refusal(of: $0) }
        self.reach = reach
    }

    /// Ends all connections. Nothing may be asked after this.
    public func shutdown() async { await client.shutdown() }

    /// One request, one answer.
    ///
    /// - Throws: `HandlerError` if there is none, or that it was cancelled.
    func exchange(
        _ method: HTTPTypes.HTTPRequest.Method, _ address: WebAddress, _ headers: HTTPFields, _ body: [UInt8]?,
        within limit: Duration
    ) async throws -> Answer {
        do throws(NoAnswer) {
            // In digits it need not even be tried; a kept connection would not be asked again either.
            if let numeric = SocketIP(address.host), let reason = reach.refusal(of: numeric) {
                throw .refused(address: address.host, reason: reason)
            }
            return try await client.ask(
                Question(
                    method, address.description, headers: headers, body: body, limit: limit,
                    answerBytes: HandlerLimits.responseBytes))
        } catch {
            if case .cancelled = error { throw CancellationError() }
            throw Self.failure(error, method, address, limit)
        }
    }

    private static func failure(
        _ error: NoAnswer, _ method: HTTPTypes.HTTPRequest.Method, _ address: WebAddress, _ limit: Duration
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
