import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusViews
import ApusWebServer
import HTTPTypes

/// The OpenAPI 3.1 document. The document is generated from the route table, so it always covers every route.
enum OpenAPI {
    static let document: JSONValue = [
        "openapi": "3.1.0",
        "info": [
            "title": "Apus", "version": "1",
            "description": "A distributed task queue without a broker. You can send any request to any node.",
        ],
        "tags": .array(
            Route.Section.allCases.map { ["name": .string($0.rawValue), "description": .string($0.summary)] }),
        "paths": .object(paths),
        "components": ["schemas": .object(Schemas.all), "securitySchemes": ["token": token]],
    ]

    private static let token: JSONValue = [
        "type": "http", "scheme": "bearer",
        "description":
            "An API token, created with `apus tokens create`. Required only if the node or its cluster requires tokens.",
    ]

    private static let timing: JSONValue = [
        "schema": ["type": "string", "examples": ["work;dur=4.5, age;dur=120.0"]],
        "description":
            "Durations in milliseconds. `work` is the time taken to build the response. `age` is how long ago a cached response was built.",
    ]

    private static let paths: [String: JSONValue] = {
        var paths: [String: [String: JSONValue]] = [:]
        for route in Route.all {
            for path in [route.path] + route.aliases {
                paths[path, default: [:]][route.method.rawValue.lowercased()] = operationObject(for: route, at: path)
            }
        }
        return paths.mapValues { .object($0) }
    }()

    private static let binaryContent: JSONValue = ["schema": ["type": "string", "format": "binary"]]

    private static func operationObject(for route: Route, at path: String) -> JSONValue {
        let operation = route.operation
        let isAlias = path != route.path
        var members: [String: JSONValue] = [
            "operationId": .string(operation.id + (isAlias ? "Alias" : "")),
            "summary": .string(isAlias ? "Alias of \(route.path)." : operation.summary),
            "tags": [.string(route.section.rawValue)],
            "responses": .object(responsesByStatusCode(of: route)),
        ]
        if let successor = route.replacedBy {
            members["deprecated"] = true
            members["description"] = .string("Deprecated. Use \(route.method.rawValue) \(successor) instead.")
        }
        if route.scope != .none {
            // In OpenAPI, the listed security requirements are alternatives, so list one per scope. The extra empty
            // requirement makes the token optional, because some nodes do not require tokens.
            let scopes: [JSONValue] = route.scope.grantingScopes.names.map { ["token": [.string($0)]] }
            members["security"] = .array(scopes + [.object([:])])
        }
        if !route.parameters.isEmpty { members["parameters"] = .array(route.parameters.map(parameterObject)) }
        if let body = operation.body {
            var content: [String: JSONValue] = ["application/json": ["schema": Schemas.reference(toSchema: body)]]
            if operation.acceptsNDJSON {
                content["application/x-ndjson"] = [
                    "schema": ["type": "string", "description": "One JSON object per line."]
                ]
            }
            members["requestBody"] = ["required": .bool(!operation.isBodyOptional), "content": .object(content)]
        } else if operation.acceptsRawBytes {
            members["requestBody"] = ["required": false, "content": ["application/octet-stream": binaryContent]]
        }
        return .object(members)
    }

    private static func parameterObject(for parameter: Operation.Parameter) -> JSONValue {
        var members: [String: JSONValue] = [
            "name": .string(parameter.name), "in": .string(parameter.location), "schema": parameter.schema,
            "description": .string(parameter.description), "required": .bool(parameter.location == "path"),
        ]
        // Array values are sent comma-separated.
        if parameter.schema["type"] == "array" { members["explode"] = false }
        return .object(members)
    }

    private static func responsesByStatusCode(of route: Route) -> [String: JSONValue] {
        let operation = route.operation
        let rejections: [Problem.Kind] = route.scope == .none ? [] : [.unauthorized, .forbidden, .tooManyRequests]
        var responses: [String: JSONValue] = [:]
        for declared in operation.responses {
            let other = declared.mediaType == "text/event-stream" ? Schemas.serverSentEvent : ["type": "string"]
            let schema = declared.schema.map(Schemas.reference) ?? other
            var response: [String: JSONValue] = ["description": .string(declared.description)]
            if declared.status != 204, declared.status != 101 {
                var content: [String: JSONValue] = [declared.mediaType: ["schema": schema]]
                // Client generators ignore a response that has only a wildcard.
                if declared.mediaType == "*/*" { content["application/octet-stream"] = binaryContent }
                response["content"] = .object(content)
            }
            if route.isJSONRead { response["headers"] = ["Server-Timing": timing] }
            responses[String(declared.status)] = .object(response)
        }
        for kind in operation.problems + rejections {
            responses[String(kind.status.code)] = errorResponseObject(description: kind.title)
        }
        responses["default"] = errorResponseObject(description: "Any other error.")
        return responses
    }

    private static func errorResponseObject(description: String) -> JSONValue {
        [
            "description": .string(description),
            "content": .object([Problem.contentType: ["schema": Schemas.reference(toSchema: "Problem")]]),
        ]
    }
}

extension API {
    private static let openAPIBytes = JSONWriter.encodedBytes(of: OpenAPI.document, reserving: 64 << 10)

    func handleGetOpenAPI() -> Response {
        jsonResponse(VerbatimJSON(Self.openAPIBytes), reservingBytes: Self.openAPIBytes.count)
    }
}
