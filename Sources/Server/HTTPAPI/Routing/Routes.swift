import ApusAPIModel
import HTTPTypes

extension Route {
    /// All there is.
    static let all: [Route] =
        tasks + changes + answers + files + errors + letters + workflows + mending + queues + topics + schedules + apps
        + leases + taskTypes + cluster + backups + watching + past + node + nodes + clusterKey + tokens + documentation
        + metrics

    private static let documentation: [Route] = [
        Route(
            method: .get, path: "/openapi.json", scope: .none,
            operation: Operation(
                id: "openAPI", summary: "Get the OpenAPI document.",
                answers: [.init(status: 200, description: "The OpenAPI 3.1 document.", schema: "OpenAPI")]),
            handler: { api, _ in api.openAPI() }),
        Route(
            method: .get, path: "/docs", scope: .none,
            operation: Operation(
                id: "docs", summary: "Get the API reference.",
                answers: [.init(status: 200, description: "An HTML page.", schema: nil, mediaType: "text/html")]),
            handler: { _, _ in Documentation.response }),
        Route(
            method: .get, path: "/", scope: .none,
            operation: Operation(
                id: "index", summary: "Get the dashboard.",
                answers: [.init(status: 200, description: "An HTML page.", schema: nil, mediaType: "text/html")]),
            handler: { try await $0.dashboard($1) }),
        Route(
            method: .get, path: "/assets/{file}", scope: .none,
            operation: Operation(
                id: "asset", summary: "Get a static file of the dashboard.",
                parameters: [.file],
                answers: [.init(status: 200, description: "The file.", schema: nil, mediaType: "text/javascript")],
                problems: [.notFound]),
            handler: { try await $0.asset($1) }),
    ]
}

extension Operation.Parameter {
    fileprivate static let file = Self(
        name: "file", place: "path", schema: ["type": "string"], description: "The file name.")
}
