import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusWebServer
import Logging

extension Route {
    /// What is done by the node that the path names, whichever is asked.
    static let nodes: [Route] = [
        Route(
            method: .post, path: "/api/nodes/{node}/drain", scope: .admin,
            operation: Operation(
                id: "drainNamedNode",
                summary: "Drain a node. It stops taking new work, and finishes or hands over its tasks.",
                parameters: [.node],
                answers: [.init(status: 202, description: "Draining has started.", schema: "Status")],
                problems: [.notFound, .unavailable]),
            handler: { try await $0.retire($1, leave: false) }),
        Route(
            method: .post, path: "/api/nodes/{node}/leave", scope: .admin,
            operation: Operation(
                id: "removeNamedNode",
                summary: "Drain a node, then stop its process. A dead node is removed from the cluster permanently.",
                parameters: [.node],
                answers: [.init(status: 202, description: "Removal has started.", schema: "Status")],
                problems: [.notFound, .unavailable]),
            handler: { try await $0.retire($1, leave: true) }),
        Route(
            method: .put, path: "/api/nodes/{node}/log-level", scope: .admin,
            operation: Operation(
                id: "setLogLevel", summary: "Change a node's log level without a restart.", parameters: [.node],
                body: "LogLevel",
                answers: [.init(status: 200, description: "The log level was changed.", schema: "SetLogLevel")],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound, .notPossible,
                    .unavailable,
                ]),
            handler: { try await $0.setLogLevel($1) }),
    ]
}

extension Operation.Parameter {
    fileprivate static let node = Self(
        name: "node", place: "path", schema: ["type": "string"], description: "The node name.")
}

extension API {
    /// `POST /api/nodes/{node}/drain` and `/leave`: the answer is that of `/api/cluster/drain` and `/leave` at that node.
    func retire(_ request: APIRequest, leave: Bool) async throws -> Response {
        let name = try node(request)
        try check(await service.retire(name, leave: leave), name)
        return begun(leave ? "leaving" : "draining", at: name)
    }

    /// `PUT /api/nodes/{node}/log-level`
    func setLogLevel(_ request: APIRequest) async throws -> Response {
        let name = try node(request)
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        let change = try LogLevelParser.parse(request.body)
        try check(await service.log(from: change.level, for: change.time, at: name), name)
        return json(LogLevelDocument(node: name, level: change.level.rawValue, time: change.time))
    }

    private func node(_ request: APIRequest) throws(Problem) -> NodeName {
        _ = try request.query([])
        guard let name = NodeName(request.parameter) else {
            throw Problem(
                .notFound,
                "\(quoted(request.parameter)) is not a valid node name; a name \(nameRule)")
        }
        return name
    }

    private func check(_ outcome: OrderOutcome, _ name: NodeName) throws(Problem) {
        switch outcome {
        case .done: break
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
        case .impossible:
            throw Problem(.notPossible, "\(name) is embedded in an application, which controls its log level")
        }
    }
}

extension Schemas {
    static let ofNodes: [String: JSONValue] = ["LogLevel": logLevel, "SetLogLevel": setLogLevel]

    private static let level = words(Logger.Level.allCases.map(\.rawValue))

    static let logLevel: JSONValue = [
        "type": "object", "additionalProperties": false, "required": ["level"],
        "properties": [
            "level": level,
            "for": seconds(
                "Restore the previous level after this many seconds. If null, the level stays until the next change.",
                upTo: Limits.logSeconds),
        ],
    ]

    static let setLogLevel = object([
        "node": string, "level": level,
        "for": described(
            nullable(number), "Seconds until the previous level is restored. Null if the change does not expire."),
    ])
}
