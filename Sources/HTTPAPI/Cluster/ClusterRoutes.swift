import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusWebServer
import HTTPTypes

extension Route {
    static let cluster: [Route] = [
        Route(
            method: .get, path: "/api/workers", aliases: ["/workers"], scope: .watch,
            operation: Operation(
                id: "listWorkers", summary: "Every slot of every node, and what it runs.",
                answers: [.init(status: 200, description: "The slots.", schema: "Workers")]),
            handler: { try await $0.workers($1) }),
        Route(
            method: .get, path: "/api/cluster", scope: .watch,
            operation: Operation(
                id: "getCluster", summary: "The cluster as this node sees it.",
                answers: [.init(status: 200, description: "Members, ledgers, takeovers, losses.", schema: "Cluster")]),
            handler: { try await $0.cluster($1) }),
        Route(
            method: .get, path: "/api/cluster/recovery", scope: .watch,
            operation: Operation(
                id: "getRecovery",
                summary: "What is missing of the cluster, and what it would cost to go on without it. Changes nothing.",
                answers: [.init(status: 200, description: "What is missing.", schema: "Recovery")],
                problems: [.unavailable]),
            handler: { try await $0.recovery($1) }),
        Route(
            method: .post, path: "/api/cluster/recover", scope: .admin,
            operation: Operation(
                id: "recoverCluster",
                summary: "Goes on without the voters and copies that are missing: they will not come back.",
                parameters: [.giveUp],
                answers: [.init(status: 200, description: "It goes on; what was given up.", schema: "Recovery")],
                problems: [.notNeeded, .invalidInput, .unavailable]),
            handler: { try await $0.recover($1) }),
        Route(
            method: .post, path: "/api/cluster/drain", scope: .admin,
            operation: Operation(
                id: "drainNode", summary: "This node takes no new work, and finishes or hands over what it has.",
                answers: [.init(status: 202, description: "It has begun.", schema: "Status")]),
            handler: { try await $0.drain($1) }),
        Route(
            method: .post, path: "/api/cluster/leave", scope: .admin,
            operation: Operation(
                id: "leaveCluster", summary: "Drains this node, then ends its process.",
                answers: [.init(status: 202, description: "It has begun.", schema: "Status")]),
            handler: { try await $0.leave($1) }),
    ]

    static let node: [Route] = [
        Route(
            method: .get, path: "/health", aliases: ["/api/health"], scope: .watch,
            operation: Operation(
                id: "health", summary: "How this node is, for people; probes ask /livez and /readyz.",
                answers: [.init(status: 200, description: "How it is.", schema: "Health")]),
            handler: { try await $0.health($1) }),
        Route(
            method: .get, path: "/livez", scope: .none,
            operation: Operation(
                id: "live", summary: "Whether the node makes progress; asks nothing else.",
                answers: [.init(status: 200, description: "It does.", schema: "Status")], problems: [.unavailable]),
            handler: { try await $0.live($1) }),
        Route(
            method: .get, path: "/readyz", scope: .none,
            operation: Operation(
                id: "ready", summary: "Whether the node takes submissions.",
                answers: [.init(status: 200, description: "It does.", schema: "Status")], problems: [.unavailable]),
            handler: { try await $0.ready($1) }),
    ]
}

extension Operation.Parameter {
    fileprivate static let giveUp = Self(
        name: "give_up", place: "query", schema: ["type": "boolean"],
        description: "Also while a majority is there: gives up the ledgers of which no copy is.")
}

extension API {
    /// `GET /api/workers`
    func workers(_ request: APIRequest) async throws -> Response {
        var document = WorkersDocument(await service.workforce())
        if confined != nil { document.removeTaskIDs() }
        return json(document)
    }

    /// `GET /api/cluster`
    func cluster(_ request: APIRequest) async throws -> Response {
        json(ClusterDocument(await service.cluster()), reserving: 8192)
    }

    /// `GET /api/cluster/recovery`
    func recovery(_ request: APIRequest) async throws -> Response {
        guard let report = await service.recovery() else {
            throw Problem.unavailable("\(service.nodeName) knows of no cluster yet: there is nothing to go on from")
        }
        return json(RecoveryDocument(report), reserving: 4096)
    }

    /// `POST /api/cluster/recover`
    func recover(_ request: APIRequest) async throws -> Response {
        let givesUp = try request.query(["give_up"])["give_up"] ?? "false"
        guard let isGivingUp = Bool(givesUp) else {
            throw Problem.invalid("?give_up", "must be true or false, got \(quoted(givesUp))")
        }
        switch await service.recover(givingUp: isGivingUp) {
        case .forced(let view, let report): return json(RecoveryDocument(report, forcedView: view), reserving: 4096)
        case .refused(let reason): throw Problem(.notNeeded, reason)
        case .unavailable(let reason): throw Problem.unavailable(reason)
        }
    }

    /// `POST /api/cluster/drain`
    func drain(_ request: APIRequest) async throws -> Response { drain(leave: false, status: "draining") }

    /// `POST /api/cluster/leave`
    func leave(_ request: APIRequest) async throws -> Response { drain(leave: true, status: "leaving") }

    private func drain(leave: Bool, status: String) -> Response {
        // Not awaited: it takes as long as the node's tasks do, and the client learns the rest from `/api/cluster`.
        Task { [service] in await service.drain(leave: leave) }
        return begun(status, at: service.nodeName)
    }

    func begun(_ status: String, at node: NodeName) -> Response {
        json(StatusDocument(status: status, node: node.rawValue), status: .accepted)
    }

    /// `GET /health`: for people. Probes ask `/livez` and `/readyz`.
    func health(_ request: APIRequest) async throws -> Response { json(HealthDocument(await service.health())) }

    /// `GET /livez`
    func live(_ request: APIRequest) async throws -> Response {
        guard await service.isLive() else { throw Problem.unavailable("the node's loop has not turned for a second") }
        return json(StatusDocument(status: "live", node: service.nodeName.rawValue))
    }

    /// `GET /readyz`
    func ready(_ request: APIRequest) async throws -> Response {
        if let reason = await service.unreadiness() { throw Problem.unavailable(reason) }
        if let reason = await service.replicaShortage() { throw Problem.unavailable(reason) }
        if let reason = await service.arrival() { throw Problem.unavailable(reason) }
        return json(StatusDocument(status: "ready", node: service.nodeName.rawValue))
    }
}
