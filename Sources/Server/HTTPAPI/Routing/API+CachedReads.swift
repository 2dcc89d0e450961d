import ApusAPIModel
import ApusPrimitives
import ApusWebServer
import HTTPTypes

/// Adds response caching (the `max_age` query parameter) and the `Server-Timing` header to all `GET` routes that return
/// JSON.
///
/// Authorization runs before the cache lookup, so a caller never gets a cached response that it may no longer read.
extension API {
    func respondUsingCache(to request: APIRequest, route: Route) async throws -> Response {
        let (strippedRequest, maxAge) = try request.extractMaxAge()
        func buildResponse() async throws -> ResponseCache.CachedResponse {
            let start = ContinuousClock.now
            let response = try await route.handler(self, strippedRequest)
            return ResponseCache.CachedResponse(response: response, buildTime: .now - start)
        }
        let cached: ResponseCache.CachedResponse
        // A long poll waits for a future state, so it bypasses the cache.
        if let maxAge, !route.mayLongPoll(for: strippedRequest) {
            let key = ResponseCache.Key(token: caller?.token.digest, target: strippedRequest.request.head.target)
            cached = try await responseCache.cachedResponse(for: key, maxAge: maxAge, buildResponse)
        } else {
            cached = try await buildResponse()
        }
        var response = cached.response
        response.headers[.serverTiming] =
            "work;dur=\(Self.formatMilliseconds(cached.buildTime)), age;dur=\(Self.formatMilliseconds(cached.age))"
        return response
    }

    /// Formats a duration as milliseconds with one decimal place.
    private static func formatMilliseconds(_ duration: Duration) -> String {
        let tenths = duration.nanoseconds / 100_000
        return "\(tenths / 10).\(tenths % 10)"
    }
}

extension Route {
    /// Whether this is a `GET` route under `/api/` that returns JSON.
    var isJSONRead: Bool {
        method == .get && path.utf8.starts(with: "/api/".utf8)
            && operation.responses.allSatisfy { $0.mediaType == "application/json" }
    }

    /// The route's own parameters, plus `max_age` for JSON reads.
    var parameters: [Operation.Parameter] { operation.parameters + (isJSONRead ? [.maxAge] : []) }
}

extension Operation.Parameter {
    fileprivate static let maxAge = query(
        "max_age", ["type": "number", "minimum": 0, "maximum": .integer(Int64(APILimits.maxAgeSeconds))],
        "Allows the node to return a cached response to the same request, up to this many seconds old.")
}

extension APIRequest {
    /// Returns the `max_age` value, and a copy of the request without that parameter for the route's handler.
    fileprivate func extractMaxAge() throws(Problem) -> (APIRequest, maxAge: Duration?) {
        guard let parts = request.head.query?.split(separator: "&") else { return (self, nil) }
        func isMaxAgeParameter(_ queryPart: Substring) -> Bool {
            queryPart.hasPrefix("max_age=") || queryPart == "max_age"
        }
        let given = parts.filter(isMaxAgeParameter)
        guard let text = given.first?.dropFirst("max_age=".count) else { return (self, nil) }
        guard given.count == 1 else { throw Problem.invalid(at: "?max_age", "must not appear more than once") }
        guard let seconds = Double(text), (0...Double(APILimits.maxAgeSeconds)).contains(seconds) else {
            throw Problem.invalid(
                at: "?max_age", "must be from 0 to \(APILimits.maxAgeSeconds) seconds, got \(quoted(text))")
        }
        var head = request.head
        let otherParts = parts.filter { !isMaxAgeParameter($0) }
        head.target = head.path + (otherParts.isEmpty ? "" : "?" + otherParts.joined(separator: "&"))
        let strippedRequest = APIRequest(
            request: Request(head, body: body, client: client), pathParameter: pathParameter,
            requestOrigin: requestOrigin)
        return (strippedRequest, .seconds(seconds))
    }
}

extension HTTPField.Name {
    static let serverTiming = fromLiteral("Server-Timing")
}
