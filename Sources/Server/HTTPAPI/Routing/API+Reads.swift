import ApusAPIModel
import ApusPrimitives
import ApusWebServer
import HTTPTypes

/// What all reads have in common, so that no route has to think of it: `max_age`, and the header `Server-Timing`.
///
/// The caller was admitted before. So an answer is repeated only for one who may have it now.
extension API {
    func read(_ request: APIRequest, by route: Route) async throws -> Response {
        let (plain, maxAge) = try request.withoutMaxAge()
        func make() async throws -> RecentAnswers.Answer {
            let began = ContinuousClock.now
            let response = try await route.handler(self, plain)
            return RecentAnswers.Answer(response: response, work: .now - began)
        }
        let answer: RecentAnswers.Answer
        // Who waits wants what is still to come.
        if let maxAge, !route.mayWait(for: plain) {
            let key = RecentAnswers.Key(token: caller?.token.digest, target: plain.request.head.target)
            answer = try await recent.answer(for: key, maxAge: maxAge, make)
        } else {
            answer = try await make()
        }
        var response = answer.response
        response.headers[.serverTiming] = "work;dur=\(Self.text(answer.work)), age;dur=\(Self.text(answer.age))"
        return response
    }

    /// Milliseconds, with one decimal.
    private static func text(_ duration: Duration) -> String {
        let tenths = duration.nanoseconds / 100_000
        return "\(tenths / 10).\(tenths % 10)"
    }
}

extension Route {
    /// It answers a question with JSON.
    var isRead: Bool {
        method == .get && path.utf8.starts(with: "/api/".utf8)
            && operation.answers.allSatisfy { $0.mediaType == "application/json" }
    }

    /// Its own, and those of all reads.
    var parameters: [Operation.Parameter] { operation.parameters + (isRead ? [.maxAge] : []) }
}

extension Operation.Parameter {
    fileprivate static let maxAge = query(
        "max_age", ["type": "number", "minimum": 0, "maximum": .integer(Int64(APILimits.maxAgeSeconds))],
        "Allows the node to return a cached response to the same request, up to this many seconds old.")
}

extension APIRequest {
    /// The request as its route gets it.
    fileprivate func withoutMaxAge() throws(Problem) -> (APIRequest, maxAge: Duration?) {
        guard let parts = request.head.query?.split(separator: "&") else { return (self, nil) }
        func isMaxAge(_ part: Substring) -> Bool { part.hasPrefix("max_age=") || part == "max_age" }
        let given = parts.filter(isMaxAge)
        guard let text = given.first?.dropFirst("max_age=".count) else { return (self, nil) }
        guard given.count == 1 else { throw Problem.invalid("?max_age", "must not appear more than once") }
        guard let seconds = Double(text), (0...Double(APILimits.maxAgeSeconds)).contains(seconds) else {
            throw Problem.invalid(
                "?max_age", "must be from 0 to \(APILimits.maxAgeSeconds) seconds, got \(quoted(text))")
        }
        var head = request.head
        let rest = parts.filter { !isMaxAge($0) }
        head.target = head.path + (rest.isEmpty ? "" : "?" + rest.joined(separator: "&"))
        let plain = APIRequest(request: Request(head, body: body, client: client), parameter: parameter, page: page)
        return (plain, .seconds(seconds))
    }
}

extension HTTPField.Name {
    static let serverTiming = constant("Server-Timing")
}
