import ApusPrimitives
import ApusService
import ApusWebServer
import HTTPTypes

/// How many requests each operation has answered, and how long that took. For any thread, and without a lock.
final class RequestMeter: Sendable {
    private struct Answers: Sendable {
        /// By the first digit of the status.
        let classes = (1...5).map { _ in Counter() }
    }

    private static let bounds = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10]

    private let operations: [String: Answers]
    private let times = (0...RequestMeter.bounds.count).map { _ in Counter() }
    private let nanoseconds = Counter()
    /// Successful requests, except probes and monitoring.
    let served = Counter()
    private let refusals = [401, 403, 429].map { (status: $0, count: Counter()) }

    init(_ routes: [Route]) {
        operations = Dictionary(
            uniqueKeysWithValues: routes.map { ($0.operation.id, Answers()) })
    }

    fileprivate func note(_ route: Route, _ request: APIRequest, _ status: Int, took: Duration) {
        guard let answers = operations[route.operation.id] else { return }
        answers.classes[min(max(status / 100, 1), 5) - 1].add()
        if status < 300, route.scope != .any, route.scope != .watch { served.add() }
        if route.mayWait(for: request) { return }
        times[Histogram.place(of: took.secondsValue, in: Self.bounds)].add()
        nanoseconds.add(Int(took.nanoseconds))
    }

    /// - Returns: whether this status says that somebody was not let in, which is counted.
    func noteRefusal(_ status: Int) -> Bool {
        let refusal = refusals.first { $0.status == status }
        refusal?.count.add()
        return refusal != nil
    }

    var metrics: [Metric] {
        let series = operations.sorted { $0.key < $1.key }.flatMap { operation, answers in
            answers.classes.enumerated().map { index, count in
                Metric.Series(
                    [.init("operation", operation), .init("code", "\(index + 1)xx")], .number(Double(count.total)))
            }
        }
        let took = Histogram(
            bounds: Self.bounds, counts: times.map(\.total), sum: Double(nanoseconds.total) / 1e9)
        let rejections = refusals.map {
            Metric.Series([.init("code", "\($0.status)")], .number(Double($0.count.total)))
        }
        return [
            Metric(
                "apus_http_requests_total", .counter,
                "HTTP requests handled by this node, by operation and status class.", series),
            .histogram(
                "apus_http_request_seconds", "Duration of HTTP requests in seconds, excluding long polls.", took),
            Metric(
                "apus_http_rejections_total", .counter,
                "HTTP requests rejected because of a missing, invalid, insufficient or rate-limited API token.",
                rejections),
        ]
    }
}

extension Route {
    /// Whether the answer may take as long as the client wants.
    func mayWait(for request: APIRequest) -> Bool {
        operation.body == "LeaseRequest" || request.asksToWait && operation.parameters.contains { $0.name == "wait" }
    }

    /// Calls the handler, and counts what it answers.
    func answer(_ api: API, _ request: APIRequest) async throws -> Response {
        let clock = ContinuousClock()
        let begin = clock.now
        do {
            let response = try await isRead ? api.read(request, by: self) : handler(api, request)
            api.requests.note(self, request, response.status.code, took: clock.now - begin)
            return response
        } catch {
            let status = (error as? Problem)?.response.status.code ?? 500
            api.requests.note(self, request, status, took: clock.now - begin)
            throw error
        }
    }
}

extension APIRequest {
    fileprivate var asksToWait: Bool { request.head.query?.contains("wait=") == true || headers[.prefer] != nil }
}
