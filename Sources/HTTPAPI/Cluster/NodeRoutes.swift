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
                id: "drainNamedNode", summary: "A node takes no new work, and finishes or hands over what it has.",
                parameters: [.node],
                answers: [.init(status: 202, description: "It has begun.", schema: "Status")],
                problems: [.notFound, .unavailable]),
            handler: { try await $0.retire($1, leave: false) }),
        Route(
            method: .post, path: "/api/nodes/{node}/leave", scope: .admin,
            operation: Operation(
                id: "removeNamedNode",
                summary: "Drains a node, then ends its process; of one that is dead: it will not come back.",
                parameters: [.node],
                answers: [.init(status: 202, description: "It has begun.", schema: "Status")],
                problems: [.notFound, .unavailable]),
            handler: { try await $0.retire($1, leave: true) }),
        Route(
            method: .put, path: "/api/nodes/{node}/log-level", scope: .admin,
            operation: Operation(
                id: "setLogLevel", summary: "Changes what a node logs, while it runs.", parameters: [.node],
                body: "LogLevel",
                answers: [.init(status: 200, description: "It holds.", schema: "SetLogLevel")],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound, .notPossible,
                    .unavailable,
                ]),
            handler: { try await $0.setLogLevel($1) }),
    ]
}

extension Operation.Parameter {
    fileprivate static let node = Self(
        name: "node", place: "path", schema: ["type": "string"], description: "The name of a member.")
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
                "\(quoted(request.parameter)) is no name of a node: those match [a-z0-9][a-z0-9._-]{0,62}")
        }
        return name
    }

    private func check(_ outcome: OrderOutcome, _ name: NodeName) throws(Problem) {
        switch outcome {
        case .done: break
        case .unknownNode(let members):
            let nearest = nearestName(to: name.rawValue, among: members.map(\.rawValue)).map {
                ", did you mean \"\($0)\"?"
            }
            throw Problem(
                .notFound,
                "no member is called \(quoted(name.rawValue))"
                    + (nearest ?? "; there are \(members.map(\.rawValue).joined(separator: ", "))"))
        case .unavailable(let reason):
            throw Problem.unavailable("\(reason): ask again, which does no harm if it was done")
        case .impossible:
            throw Problem(.notPossible, "\(name) is part of a program, which decides by itself what is logged")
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
                "Afterwards the level that held before holds again; null: until the next change.",
                upTo: Limits.logSeconds),
        ],
    ]

    static let setLogLevel = object([
        "node": string, "level": level, "for": described(nullable(number), "Seconds; null: until the next change."),
    ])
}
