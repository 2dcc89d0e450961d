import ApusAPIModel
import HTTPTypes

/// The routes that serve the API reference and the dashboard.
enum DocumentationRoutes {
    static let all: [Route] = [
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
                parameters: [fileParameter],
                responses: [.init(status: 200, description: "The file.", schema: nil, mediaType: "text/javascript")],
                problems: [.notFound]),
            handler: { try await $0.handleGetAsset($1) }),
    ]

    private static let fileParameter = Operation.Parameter(
        name: "file", location: "path", schema: ["type": "string"], description: "The file name.")
}
