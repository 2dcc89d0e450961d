import ApusAPIModel
import HTTPTypes

extension Route {
    /// All routes of the HTTP API.
    static let all: [Route] =
        tasks + taskChanges + externalCompletion + files + errors + deadLetters + workflows + workflowRetry + queues
        + topics + schedules + apps
        + leases + taskTypes + cluster + backups + eventsAndHistory + archive + healthChecks + nodes + clusterKey
        + tokens + documentation
        + metrics

    private static let documentation: [Route] = [
        Route(
            method: .get, path: "/openapi.json", scope: .none,
            operation: Operation(
                id: "openAPI", summary: "Get the OpenAPI document.",
                responses: [.init(status: 200, description: "The OpenAPI 3.1 document.", schema: "OpenAPI")]),
            handler: { api, _ in api.handleGetOpenAPI() }),
        Route(
            method: .get, path: "/docs", scope: .none,
            operation: Operation(
                id: "docs", summary: "Get the API reference.",
                responses: [.init(status: 200, description: "An HTML page.", schema: nil, mediaType: "text/html")]),
            handler: { _, _ in Documentation.response }),
        Route(
            method: .get, path: "/", scope: .none,
            operation: Operation(
                id: "index", summary: "Get the dashboard.",
                responses: [.init(status: 200, description: "An HTML page.", schema: nil, mediaType: "text/html")]),
            handler: { try await $0.handleGetDashboard($1) }),
        Route(
            method: .get, path: "/assets/{file}", scope: .none,
            operation: Operation(
                id: "asset", summary: "Get a static file of the dashboard.",
                parameters: [.file],
                responses: [.init(status: 200, description: "The file.", schema: nil, mediaType: "text/javascript")],
                problems: [.notFound]),
            handler: { try await $0.handleGetAsset($1) }),
    ]
}

extension Operation.Parameter {
    fileprivate static let file = Self(
        name: "file", location: "path", schema: ["type": "string"], description: "The file name.")
}
