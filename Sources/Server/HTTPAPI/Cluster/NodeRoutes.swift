import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusWebServer
import Logging

/// The routes that act on one node, selected by name.
enum NodeRoutes {
    /// The routes that act on the node named in the path. Any node accepts these requests.
    static let all: [Route] = [
        Route(
            method: .post, path: "/api/nodes/{node}/drain", scope: .admin,
            operation: Operation(
                id: "drainNamedNode",
                summary: "Drain a node. It stops taking new work, and finishes or hands over its tasks.",
                parameters: [nodeParameter],
                responses: [.init(status: 202, description: "Draining has started.", schema: "Status")],
                problems: [.notFound, .unavailable]),
            handler: { try await $0.handleDrainNode($1, thenLeave: false) }),
        Route(
            method: .post, path: "/api/nodes/{node}/leave", scope: .admin,
            operation: Operation(
                id: "removeNamedNode",
                summary: "Drain a node, then stop its process. A dead node is removed from the cluster permanently.",
                parameters: [nodeParameter],
                responses: [.init(status: 202, description: "Removal has started.", schema: "Status")],
                problems: [.notFound, .unavailable]),
            handler: { try await $0.handleDrainNode($1, thenLeave: true) }),
        Route(
            method: .put, path: "/api/nodes/{node}/log-level", scope: .admin,
            operation: Operation(
                id: "setLogLevel", summary: "Change a node's log level without a restart.", parameters: [nodeParameter],
                body: "LogLevel",
                responses: [.init(status: 200, description: "The log level was changed.", schema: "SetLogLevel")],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound, .notPossible,
                    .unavailable,
                ]),
            handler: { try await $0.handleSetLogLevel($1) }),
    ]

    private static let nodeParameter = Operation.Parameter(
        name: "node", location: "path", schema: ["type": "string"], description: "The node name.")
}

extension API {
    /// Handles `POST /api/nodes/{node}/drain` and `POST /api/nodes/{node}/leave`. The response is the same as if the
    /// named node had received `POST /api/cluster/drain` or `POST /api/cluster/leave`.
    func handleDrainNode(_ request: APIRequest, thenLeave: Bool) async throws -> Response {
        let name = try nodeName(from: request)
        try requireSuccess(await service.admin.drainNode(name, thenLeave: thenLeave), from: name)
        return acceptedResponse(nodeStatus: thenLeave ? "leaving" : "draining", node: name)
    }

    /// Handles `PUT /api/nodes/{node}/log-level`.
    func handleSetLogLevel(_ request: APIRequest) async throws -> Response {
        let name = try nodeName(from: request)
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        let change = try LogLevelParser.parse(request.body)
        try requireSuccess(await service.admin.setLogLevel(change.level, for: change.time, on: name), from: name)
        return jsonResponse(LogLevelDocument(node: name, level: change.level.rawValue, duration: change.time))
    }

    private func nodeName(from request: APIRequest) throws(Problem) -> NodeName {
        _ = try request.parseQuery(allowing: [])
        guard let name = NodeName(request.pathParameter) else {
            throw Problem(
                .notFound,
                "\(quoted(request.pathParameter)) is not a valid node name; a name \(nameRule)")
        }
        return name
    }

    private func requireSuccess(_ outcome: NodeAdminOutcome, from name: NodeName) throws(Problem) {
        switch outcome {
        case .accepted: break
        case .unknownNode(let members):
            let nearest = nearestName(to: name.rawValue, among: members.map(\.rawValue)).map {
                "; did you mean \"\($0)\"?"
            }
            throw Problem(
                .notFound,
                "node \(quoted(name.rawValue)) is not a member of this cluster"
                    + (nearest ?? "; the members are \(members.map(\.rawValue).joined(separator: ", "))"))
        case .unavailable(let reason):
            throw Problem.unavailable("\(reason); it is safe to repeat the request")
        case .unsupported:
            throw Problem(.notPossible, "\(name) is embedded in an application, which controls its log level")
        }
    }
}

extension Schemas {
    static let nodeSchemas: [String: JSONValue] = ["LogLevel": logLevel, "SetLogLevel": LogLevelDocument.objectSchema]

    static let logLevel: JSONValue = [
        "type": "object", "additionalProperties": false, "required": ["level"],
        "properties": [
            "level": logLevelName,
            "for": secondsSchema(
                description:
                    "Restore the previous level after this many seconds. If null, the level stays until the next change.",
                maxSeconds: Limits.logLevelOverrideSeconds),
        ],
    ]
}
