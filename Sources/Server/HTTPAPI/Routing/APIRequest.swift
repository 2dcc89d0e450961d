import ApusPrimitives
import ApusWebServer
import Foundation
import HTTPTypes

/// One request on its way to its route.
struct APIRequest: Sendable {
    let request: Request
    /// What stands in the path for the route's parameter; empty if it has none.
    var pathParameter = ""
    var requestOrigin = OriginGuard.RequestOrigin.sameOrigin

    var headers: HTTPFields { request.headers }
    var body: [UInt8] { request.body }
    var client: ClientPresence { request.client }

    /// The route may take long: `response` is what the answer begins with then. See `ClientPresence.mayBegin`.
    func allowEarlyResponse(with response: Response, afterKeepAliveIntervals intervals: Int = 1) {
        var response = response.withCacheAndCORSHeaders(for: requestOrigin)
        response.headers[.accelBuffering] = "no"
        client.allowEarlyResponse(with: response, afterKeepAliveIntervals: intervals)
    }

    /// The parameters of the query, each at most once, all of `known`, or with any name after `prefix`.
    func parseQuery(allowing known: [String], orPrefix prefix: String? = nil) throws(Problem) -> [String: String] {
        guard let query = request.head.query else { return [:] }
        var parameters: [String: String] = [:]
        for part in query.split(separator: "&") {
            let encodedName = part.prefix { $0 != "=" }
            let value = part.dropFirst(encodedName.count + 1)
            let name = Self.formDecoded(encodedName)
            guard known.contains(name) || prefix.map({ name.hasPrefix($0) }) ?? false else {
                let nearest = nearestName(to: name, among: known).map { "; did you mean \"\($0)\"?" }
                throw Problem.invalid("?" + truncatedName(name), "is not a known query parameter" + (nearest ?? ""))
            }
            guard parameters.updateValue(Self.formDecoded(value), forKey: name) == nil else {
                throw Problem.invalid("?\(name)", "must not appear more than once")
            }
        }
        return parameters
    }

    /// As forms write it, which most libraries do: a plus sign is a space.
    private static func formDecoded(_ text: Substring) -> String {
        let text = text.utf8.contains(UInt8(ascii: "+")) ? text.replacing("+", with: " ")[...] : text
        return text.removingPercentEncoding ?? String(text)
    }

    private func truncatedName(_ name: String) -> String {
        String(decoding: name.utf8.prefix(APILimits.quotedBytes), as: UTF8.self)
    }
}

/// How long a client wants to wait for the end of a task.
struct RequestedWait: Hashable {
    var duration: Duration
    /// Asked for by `Prefer`, so that the answer has to say what was applied.
    var isFromPreferHeader: Bool

    /// `?wait=` in seconds, which may be fractional and has to be valid; else `Prefer: wait=` (RFC 7240) in whole seconds,
    /// which is shortened if it is too long, and ignored if it is not valid, as the RFC wants it.
    static func parse(query: String?, prefer: [String]) throws(Problem) -> RequestedWait? {
        if let query {
            guard let seconds = Double(query), (0...Double(Limits.waitSeconds)).contains(seconds) else {
                throw Problem.invalid("?wait", "must be from 0 to \(Limits.waitSeconds) seconds, got \(quoted(query))")
            }
            return seconds > 0
                ? RequestedWait(duration: .milliseconds(Int64(seconds * 1000)), isFromPreferHeader: false) : nil
        }
        for preference in prefer.flatMap({ $0.split(separator: ",") }) {
            let token = preference.prefix(while: { $0 != ";" }).filter { $0 != " " && $0 != "\t" }.lowercased()
            guard token.hasPrefix("wait="), let seconds = UInt32(token.dropFirst(5)), seconds > 0 else { continue }
            return RequestedWait(duration: .seconds(min(Int(seconds), Limits.waitSeconds)), isFromPreferHeader: true)
        }
        return nil
    }

    /// The header that says what was applied.
    func addPreferenceApplied(to headers: inout HTTPFields) {
        if isFromPreferHeader { headers[.preferenceApplied] = "wait=\(duration.milliseconds / 1000)" }
    }
}

extension HTTPField.Name {
    /// Proxies that gather answers pass this one on as it comes.
    static let accelBuffering = constant("X-Accel-Buffering")
    static let preferenceApplied = constant("Preference-Applied")
    static let prefer = constant("Prefer")
    static let idempotencyKey = constant("Idempotency-Key")
    static let traceParent = constant("traceparent")
    static let idempotentReplayed = constant("Idempotent-Replayed")

    /// A name that is a token, so that there always is one.
    static func constant(_ name: String) -> HTTPField.Name {
        guard let field = HTTPField.Name(name) else { preconditionFailure("\(name) is not a valid header name") }
        return field
    }
}
