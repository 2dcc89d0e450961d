import ApusPrimitives
import ApusService
import ApusWebServer
import HTTPTypes

/// Counts HTTP requests by operation and status class, and measures their latency. The counters are thread-safe and
/// lock-free.
final class RequestMetrics: Sendable {
    private struct ResponseCounts: Sendable {
        /// One counter per status class, from 1xx to 5xx.
        let byStatusClass = (1...5).map { _ in Counter() }
    }

    private static let bounds = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10]

    private let operations: [String: ResponseCounts]
    private let durationBuckets = (0...RequestMetrics.bounds.count).map { _ in Counter() }
    private let nanoseconds = Counter()
    /// The number of successful requests, excluding probes and monitoring.
    let served = Counter()
    private let rejectionCounters = [401, 403, 429].map { (status: $0, count: Counter()) }

    init(_ routes: [Route]) {
        operations = Dictionary(
            uniqueKeysWithValues: routes.map { ($0.operation.id, ResponseCounts()) })
    }

    fileprivate func recordRequest(route: Route, request: APIRequest, statusCode status: Int, duration: Duration) {
        guard let responses = operations[route.operation.id] else { return }
        responses.byStatusClass[min(max(status / 100, 1), 5) - 1].add()
        if status < 300, route.scope != .any, route.scope != .watch { served.add() }
        if route.mayLongPoll(for: request) { return }
        durationBuckets[Histogram.bucketIndex(ofSeconds: duration.secondsValue, upperBounds: Self.bounds)].add()
        nanoseconds.add(Int(duration.nanoseconds))
    }

    /// Counts the response as a rejection if its status code is 401, 403 or 429.
    ///
    /// - Returns: Whether the response was counted.
    func countIfAuthOrRateLimitRejection(statusCode status: Int) -> Bool {
        let rejection = rejectionCounters.first { $0.status == status }
        rejection?.count.add()
        return rejection != nil
    }

    var metrics: [Metric] {
        let series = operations.indexSorted { $0.key < $1.key }.flatMap { operation, responses in
            responses.byStatusClass.enumerated().map { index, count in
                Metric.Series(
                    [.init("operation", operation), .init("code", "\(index + 1)xx")], .number(Double(count.total)))
            }
        }
        let duration = Histogram(
            bounds: Self.bounds, counts: durationBuckets.map(\.total), sum: Double(nanoseconds.total) / 1e9)
        let rejections = rejectionCounters.map {
            Metric.Series([.init("code", "\($0.status)")], .number(Double($0.count.total)))
        }
        return [
            Metric(
                "apus_http_requests_total", .counter,
                "HTTP requests handled by this node, by operation and status class.", series),
            .histogram(
                "apus_http_request_seconds", "Duration of HTTP requests in seconds, excluding long polls.", duration),
            Metric(
                "apus_http_rejections_total", .counter,
                "HTTP requests rejected because of a missing, invalid, insufficient or rate-limited API token.",
                rejections),
        ]
    }
}

extension Route {
    /// Returns whether the request may be a long poll, whose duration the client controls.
    func mayLongPoll(for request: APIRequest) -> Bool {
        operation.body == "LeaseRequest" || request.requestsWait && operation.parameters.contains { $0.name == "wait" }
    }

    /// Calls the route's handler, and records the response status and latency in the request metrics.
    func invokeHandlerRecordingMetrics(api: API, request: APIRequest) async throws -> Response {
        let clock = ContinuousClock()
        let start = clock.now
        do {
            let response =
                try await isJSONRead ? api.respondUsingCache(to: request, route: self) : handler(api, request)
            api.requestMetrics.recordRequest(
                route: self, request: request, statusCode: response.status.code, duration: clock.now - start)
            return response
        } catch {
            let status = (error as? Problem)?.response.status.code ?? 500
            api.requestMetrics.recordRequest(
                route: self, request: request, statusCode: status, duration: clock.now - start)
            throw error
        }
    }
}

extension APIRequest {
    fileprivate var requestsWait: Bool { request.head.query?.contains("wait=") == true || headers[.prefer] != nil }
}
