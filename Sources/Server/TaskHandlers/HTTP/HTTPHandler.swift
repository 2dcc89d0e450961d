import ApusPrimitives
import ApusTaskExecution
import ApusWebClient
import Foundation
import HTTPTypes

/// The `http` task type, which sends an HTTP request.
///
///     {"url": "https://example.com/orders", "method": "POST", "headers": {"Authorization": "Bearer ..."},
///      "json": {"id": 7}, "timeout": 10, "expect": [200, 201]}
///
/// - `method`: Defaults to POST if there is a body, and to GET otherwise.
/// - `body` or `json`: A string, or JSON that is sent byte for byte.
/// - `timeout`: The total timeout in seconds. Defaults to 30.
/// - `expect`: The statuses that count as success. Defaults to 200...299.
/// - `fill`: If true, substitutes the results of the task's dependencies, or of the task that it undoes, into `url`,
///   `headers`, `body` and `json` (see `ResultPlaceholders`).
/// - `headers`: A value may be `{"secret": NAME}` (see `AttemptSecrets`). Such a header is dropped on a redirect to
///   another origin.
///
/// Every request has an `Idempotency-Key`, by default the task ID, so that a server can detect retries. It also has an
/// `Apus-Fencing-Token` (run.term.attempt), which increases with each attempt. Up to `HandlerLimits.redirects`
/// redirects are followed, but never from HTTPS to HTTP.
///
/// The result is `{"status", "headers", "body"}`. The body is JSON if the response is JSON, otherwise a string, or
/// `body_base64` for binary data. Repeated header fields are joined with commas, except for `set-cookie`, which becomes
/// an array. A body longer than `HandlerLimits.responseBytes` is truncated, and returned as a string or base64 with
/// `"truncated": true`.
///
/// | Response | Effect on the attempt |
/// | --- | --- |
/// | An expected status | Completes |
/// | 408, 409, 425, 429, 5xx | Fails and can be retried, honoring `Retry-After` for 429 and 503 |
/// | Any other status | Fails permanently |
/// | No response: connection, DNS, timeout or TLS error | Fails and can be retried |
/// | The address is forbidden by `OutboundPolicy` | Fails permanently |
struct HTTPHandler: TaskHandler {
    let taskType = "http"
    let client: OutboundHTTP
    var secrets: SecretDirectory?

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        var attemptSecrets = AttemptSecrets(secrets, for: attempt)
        let request = try HTTPRequest(
            attempt, try await ResultPlaceholders.payloadWithResultsSubstituted(of: attempt), &attemptSecrets)
        let mask = attemptSecrets.mask
        return try await mask.maskingErrors { try await sendFollowingRedirects(request, mask) }
    }

    private func sendFollowingRedirects(_ first: HTTPRequest, _ mask: SecretMask) async throws -> [UInt8] {
        var request = first
        let deadline = ContinuousClock.now + request.timeout
        var redirects = 0
        while true {
            var response = try await client.send(
                request.method, request.address, request.headers, request.body,
                within: max(deadline - ContinuousClock.now, .milliseconds(1)))
            response.body = mask.applied(to: response.body, isTruncated: response.isTruncated)
            if request.expected?.contains(response.status) ?? (200...299).contains(response.status) {
                return Self.encodeResult(response, mask)
            }
            guard [301, 302, 303, 307, 308].contains(response.status),
                let location = response.headers[.location]
            else { throw Self.unexpectedStatusError(for: response, to: request) }
            redirects += 1
            guard redirects <= HandlerLimits.redirects else {
                throw HandlerError(
                    type: "too_many_redirects",
                    message: "stopped at \(request.address.withoutQuery) after \(HandlerLimits.redirects) redirects",
                    isRetryable: false)
            }
            request.followRedirect(
                statusCode: response.status, to: try Self.redirectTarget(locationHeader: location, of: request))
        }
    }

    private static func redirectTarget(locationHeader location: String, of request: HTTPRequest) throws(HandlerError)
        -> WebAddress
    {
        func redirectError(_ problem: String) -> HandlerError {
            HandlerError(
                type: "redirect_refused",
                message: "cannot follow the redirect from \(request.address.withoutQuery): the target URL \(problem)",
                isRetryable: false)
        }
        let next: WebAddress
        do throws(WebAddress.Invalid) {
            next = try request.address.resolvingRedirect(toLocation: location)
        } catch {
            throw redirectError(error.description)
        }
        guard next.isSecure || !request.address.isSecure else {
            throw redirectError("would downgrade the connection from HTTPS to HTTP")
        }
        return next
    }

    private static func unexpectedStatusError(for response: OutboundResponse, to request: HTTPRequest) -> HandlerError {
        let text = String(decoding: response.body.prefix(HandlerLimits.quotedResponseBytes), as: UTF8.self)
        let isRetryable = [408, 409, 425, 429].contains(response.status) || response.status >= 500
        return HandlerError(
            type: "http_status",
            message: "\(request.method.rawValue) \(request.address.withoutQuery) returned HTTP \(response.status)"
                + (text.isEmpty ? "" : ": \(text)"), isRetryable: isRetryable,
            retryAfter: [429, 503].contains(response.status)
                ? RetryAfterHeader.parseDelay(from: response.headers, now: RetryAfterHeader.now) : nil)
    }

    private static func encodeResult(_ response: OutboundResponse, _ mask: SecretMask) -> [UInt8] {
        var headers: [OrderedJSON.Member] = []
        var size = 0
        for field in response.headers {
            let (name, value) = (field.name.canonicalName, mask.applied(to: field.value))
            size += name.utf8.count + value.utf8.count
            guard size <= HandlerLimits.responseHeaderBytes else { break }
            if let known = headers.firstIndex(where: { $0.name == name }) {
                headers[known].value = combinedHeaderValue(headers[known].value, appending: value, headerName: name)
            } else {
                headers.append(.init(name, .string(value)))
            }
        }
        var result = Array("{\"status\":\(response.status),\"headers\":".utf8) + OrderedJSON.object(headers).bytes
        if response.isTruncated { result += ",\"truncated\":true".utf8 }
        let remainingBytes = HandlerLimits.httpResultBytes - result.count - 16
        if isJSON(response) {
            result += ",\"body\":".utf8 + response.body
        } else if let text = String(validating: response.body, as: UTF8.self),
            case let encoded = OrderedJSON.string(text).bytes, encoded.count <= remainingBytes
        {
            result += ",\"body\":".utf8 + encoded
        } else {
            result += ",\"body_base64\":".utf8
            result += OrderedJSON.string(Data(response.body).base64EncodedString()).bytes
        }
        return result + [UInt8(ascii: "}")]
    }

    /// Combines the values of a repeated header field. `set-cookie` values become an array, because they contain commas
    /// (RFC 9110, section 5.3).
    private static func combinedHeaderValue(_ first: OrderedJSON, appending next: String, headerName name: String)
        -> OrderedJSON
    {
        switch first {
        case .string(let text) where name != "set-cookie": .string(text + ", " + next)
        case .array(let values): .array(values + [.string(next)])
        default: .array([first, .string(next)])
        }
    }

    private static func isJSON(_ response: OutboundResponse) -> Bool {
        guard !response.isTruncated, let type = response.headers[.contentType] else { return false }
        let name = type.prefix { $0 != ";" }.lowercased()
        guard name.hasPrefix("application/json") || name.hasSuffix("+json") else { return false }
        // Dropped: a JSON parsing error, which only means that the body is not JSON.
        return (try? JSONParser.parse(response.body)) != nil
    }
}
