import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusWebServer
import HTTPTypes

extension Route {
    static let metrics: [Route] = [
        Route(
            method: .get, path: "/metrics", scope: .watch,
            operation: Operation(
                id: "getMetrics", summary: "What this node tells of itself, for Prometheus.",
                answers: [
                    .init(status: 200, description: "Its text format.", schema: nil, mediaType: "text/plain")
                ]),
            handler: { api, _ in await api.metrics() }),
        Route(
            method: .get, path: "/api/scaling", scope: .watch,
            operation: Operation(
                id: "getScaling", summary: "How many slots and nodes the cluster's tasks want.",
                parameters: [
                    .query(
                        "queue", ["type": "string"],
                        "Lists only this queue, with zeros if it has never been used. The totals still cover all queues."
                    )
                ],
                answers: [.init(status: 200, description: "By the last minute.", schema: "Scaling")],
                problems: [.invalidInput, .unavailable]),
            handler: { try await $0.scaling($1) }),
    ]
}

extension API {
    /// `GET /metrics`
    func metrics() async -> Response {
        let text = MetricsText(await service.metrics() + requests.metrics)
        return Response(status: .ok, headers: [.contentType: MetricsText.contentType], body: text.bytes)
    }

    /// `GET /api/scaling`
    func scaling(_ request: APIRequest) async throws(Problem) -> Response {
        // Clients of earlier releases may send any other parameter.
        let queue = try request.query(["queue"], andAnyAfter: "")["queue"]
        if let queue, !NodeName.isValid(queue) {
            throw .invalid("?queue", "must be a queue name, 1 to 63 of a-z 0-9 . _ -, got \(quoted(queue))")
        }
        let report = await service.scaling(at: clock())
        // Whoever scales by it would take nodes away from those that are too busy to answer.
        guard report.missing.isEmpty else {
            let names = report.missing.map(\.rawValue).joined(separator: ", ")
            throw .unavailable(
                "\(names) did not answer, so nobody knows how much work there is: keep what you have, and ask again")
        }
        return json(ScalingDocument(report, only: queue))
    }
}

extension Schemas {
    static let ofMetrics: [String: JSONValue] = ["Scaling": scaling]

    static let scaling = object([
        "slots": described(count, "Of the nodes that answer."), "slots_wanted": count, "nodes": count,
        "nodes_wanted": described(count, "With as many slots each as now; at least 3, since each keeps tasks, too."),
        "queues": array(
            object([
                "name": string, "arrival_rate": described(number, "Tasks a second."),
                "run_seconds": described(
                    nullable(number),
                    "Mean of the last minute; if none has ended, how long the oldest has been running."),
                "ready": count, "running": count, "slots_wanted": number,
            ])),
        "missing": missing,
    ])
}
