import ApusPrimitives
import ApusWebServer
import Foundation
import HTTPTypes

/// An HTTP request, together with the routing information that its handler needs.
struct APIRequest: Sendable {
    let request: Request
    /// The value of the route's path parameter. Empty if the route has no parameter.
    var pathParameter = ""
    var requestOrigin = OriginGuard.RequestOrigin.sameOrigin

    var headers: HTTPFields { request.headers }
    var body: [UInt8] { request.body }
    var client: ClientPresence { request.client }

    /// Registers a provisional response whose status and headers the server may send while a slow handler is still
    /// running. Sending them early keeps proxies from timing out. See `ClientPresence`.
    func allowEarlyResponse(with response: Response, afterKeepAliveIntervals intervals: Int = 1) {
        var response = response.withCacheAndCORSHeaders(for: requestOrigin)
        response.headers[.accelBuffering] = "no"
        client.allowEarlyResponse(with: response, afterKeepAliveIntervals: intervals)
    }

    /// Returns the decoded query parameters. Throws if a parameter is repeated or not allowed. A parameter is allowed
    /// if its name is in `allowedNames` or starts with `prefix`.
    func parseQuery(allowing allowedNames: [String], orPrefix prefix: String? = nil) throws(Problem) -> [String: String]
    {
        guard let query = request.head.query else { return [:] }
        var parameters: [String: String] = [:]
        for part in query.split(separator: "&") {
            let encodedName = part.prefix { $0 != "=" }
            let value = part.dropFirst(encodedName.count + 1)
            let name = Self.formDecoded(encodedName)
            guard allowedNames.contains(name) || prefix.map({ name.hasPrefix($0) }) ?? false else {
                let nearest = nearestName(to: name, among: allowedNames).map { "; did you mean \"\($0)\"?" }
                throw Problem.invalid(
                    at: "?" + truncatedForErrorMessage(name), "is not a known query parameter" + (nearest ?? ""))
            }
            guard parameters.updateValue(Self.formDecoded(value), forKey: name) == nil else {
                throw Problem.invalid(at: "?\(name)", "must not appear more than once")
            }
        }
        return parameters
    }

    /// Decodes percent escapes, and treats a plus sign as a space, because most HTTP libraries use form encoding for
    /// queries.
    private static func formDecoded(_ text: Substring) -> String {
        let text = text.utf8.contains(UInt8(ascii: "+")) ? text.replacing("+", with: " ")[...] : text
        return text.removingPercentEncoding ?? String(text)
    }

    private func truncatedForErrorMessage(_ name: String) -> String {
        String(decoding: name.utf8.prefix(APILimits.quotedBytes), as: UTF8.self)
    }
}

/// The time for which a client wants to wait for a task to finish.
struct RequestedWait: Hashable {
    var duration: Duration
    /// Whether the client requested the wait with the `Prefer` header. If true, the response must include a
    /// `Preference-Applied` header.
    var isFromPreferHeader: Bool

    /// Reads the wait from `?wait=`, or else from `Prefer: wait=`. Returns nil if the client does not want to wait.
    ///
    /// The query parameter is in seconds, may be fractional, and must be valid. The header is in whole seconds. As RFC
    /// 7240 specifies, an excessive header value is capped and an invalid value is ignored.
    static func parse(waitParameter: String?, preferHeaders: [String]) throws(Problem) -> RequestedWait? {
        if let waitParameter {
            guard let seconds = Double(waitParameter), (0...Double(Limits.waitSeconds)).contains(seconds) else {
                throw Problem.invalid(
                    at: "?wait", "must be from 0 to \(Limits.waitSeconds) seconds, got \(quoted(waitParameter))")
            }
            return seconds > 0
                ? RequestedWait(duration: .milliseconds(Int64(seconds * 1000)), isFromPreferHeader: false) : nil
        }
        for preference in preferHeaders.flatMap({ $0.split(separator: ",") }) {
            let token = preference.prefix(while: { $0 != ";" }).filter { $0 != " " && $0 != "\t" }.lowercased()
            guard token.hasPrefix("wait="), let seconds = UInt32(token.dropFirst(5)), seconds > 0 else { continue }
            return RequestedWait(duration: .seconds(min(Int(seconds), Limits.waitSeconds)), isFromPreferHeader: true)
        }
        return nil
    }

    /// Adds the `Preference-Applied` header if the wait came from the `Prefer` header.
    func addPreferenceAppliedHeader(to headers: inout HTTPFields) {
        if isFromPreferHeader { headers[.preferenceApplied] = "wait=\(duration.milliseconds / 1000)" }
    }
}

extension HTTPField.Name {
    /// The header that makes a buffering proxy forward a response as it arrives.
    static let accelBuffering = fromLiteral("X-Accel-Buffering")
    static let preferenceApplied = fromLiteral("Preference-Applied")
    static let prefer = fromLiteral("Prefer")
    static let idempotencyKey = fromLiteral("Idempotency-Key")
    static let traceParent = fromLiteral("traceparent")
    static let idempotentReplayed = fromLiteral("Idempotent-Replayed")

    /// Returns the header name for a string constant. Traps if the string is not a valid HTTP token.
    static func fromLiteral(_ name: String) -> HTTPField.Name {
        guard let field = HTTPField.Name(name) else { preconditionFailure("\(name) is not a valid header name") }
        return field
    }
}
