import ApusPrimitives
import ApusService
import ApusWebServer
import HTTPTypes

/// The routes that report metrics and scaling recommendations.
enum MetricsRoutes {
    static let all: [Route] = [
        Route(
            method: .get, path: "/metrics", scope: .watch,
            operation: Operation(
                id: "getMetrics", summary: "Get this node's Prometheus metrics.",
                responses: [
                    .init(
                        status: 200, description: "Metrics in the Prometheus text format.", schema: nil,
                        mediaType: "text/plain")
                ]),
            handler: { api, _ in await api.handleGetMetrics() }),
        Route(
            method: .get, path: "/api/scaling", scope: .watch,
            operation: Operation(
                id: "getScaling",
                summary: "Get the number of slots and nodes that the current load requires, for autoscaling.",
                parameters: [
                    .query(
                        "queue", ["type": "string"],
                        "Lists only this queue, with zeros if it has never been used. The totals still cover all queues."
                    )
                ],
                responses: [
                    .init(
                        status: 200,
                        description: "The required slots and nodes, estimated from the last minute's load.",
                        schema: "Scaling")
                ],
                problems: [.invalidInput, .unavailable]),
            handler: { try await $0.handleGetScaling($1) }),
    ]
}

extension API {
    /// Handles `GET /metrics`.
    func handleGetMetrics() async -> Response {
        let text = PrometheusText(await (service.monitoring.metrics() + requestMetrics.metrics).withDeprecatedNames)
        return Response(status: .ok, headers: [.contentType: PrometheusText.contentType], body: text.bytes)
    }

    /// Handles `GET /api/scaling`.
    func handleGetScaling(_ request: APIRequest) async throws(Problem) -> Response {
        // Unknown parameters are ignored, because clients of earlier releases may send them.
        let queue = try request.parseQuery(allowing: ["queue"], orPrefix: "")["queue"]
        if let queue, !NodeName.isValid(queue) {
            throw .invalid(at: "?queue", "\(nameRule), got \(quoted(queue))")
        }
        var report = await service.monitoring.scalingReport(at: clock())
        // Fail if any node did not respond. Such a node may be overloaded, and an estimate without its load would make
        // an autoscaler remove capacity.
        guard report.missing.isEmpty else {
            let names = report.missing.joined(separator: ", ")
            throw .unavailable(
                "cannot estimate the load because \(names) did not respond; keep the current scale and try again")
        }
        if let queue { report.keepOnlyQueue(named: queue) }
        return jsonResponse(report)
    }
}

extension Schemas {
    static let metricsSchemas: [String: JSONValue] = ["Scaling": ScalingDocument.objectSchema]
}
