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
                id: "listWorkers", summary: "List workers and node slots, with the tasks that they are running.",
                answers: [
                    .init(
                        status: 200,
                        description: "The worker processes and each node's own task slots, with their running tasks.",
                        schema: "Workers")
                ]),
            handler: { try await $0.workers($1) }),
        Route(
            method: .get, path: "/api/cluster", scope: .watch,
            operation: Operation(
                id: "getCluster", summary: "Get the cluster's status as seen by this node.",
                answers: [
                    .init(
                        status: 200, description: "Health, members, replication, failovers and data loss.",
                        schema: "Cluster")
                ]),
            handler: { try await $0.cluster($1) }),
        Route(
            method: .get, path: "/api/cluster/recovery", scope: .watch,
            operation: Operation(
                id: "getRecovery",
                summary: "Preview a forced recovery: list the missing nodes and the data that would be lost.",
                answers: [.init(status: 200, description: "The recovery preview.", schema: "Recovery")],
                problems: [.unavailable]),
            handler: { try await $0.recovery($1) }),
        Route(
            method: .post, path: "/api/cluster/recover", scope: .admin,
            operation: Operation(
                id: "recoverCluster",
                summary:
                    "Force the cluster to continue without its unreachable nodes. Use this only if those nodes are permanently lost.",
                parameters: [.giveUp],
                answers: [
                    .init(
                        status: 200,
                        description: "The cluster has recovered. The response lists the data that was lost.",
                        schema: "Recovery")
                ],
                problems: [.notNeeded, .invalidInput, .unavailable]),
            handler: { try await $0.recover($1) }),
        Route(
            method: .post, path: "/api/cluster/drain", scope: .admin,
            operation: Operation(
                id: "drainNode",
                summary: "Drain this node. It stops taking new work, and finishes or hands over its tasks.",
                answers: [.init(status: 202, description: "Draining has started.", schema: "Status")]),
            handler: { try await $0.drain($1) }),
        Route(
            method: .post, path: "/api/cluster/leave", scope: .admin,
            operation: Operation(
                id: "leaveCluster", summary: "Drain this node, then stop its process.",
                answers: [.init(status: 202, description: "Draining has started.", schema: "Status")]),
            handler: { try await $0.leave($1) }),
    ]

    static let node: [Route] = [
        Route(
            method: .get, path: "/health", aliases: ["/api/health"], scope: .watch,
            operation: Operation(
                id: "health", summary: "Get a health summary for this node. For probes, use /livez and /readyz.",
                answers: [.init(status: 200, description: "The health summary.", schema: "Health")]),
            handler: { try await $0.health($1) }),
        Route(
            method: .get, path: "/livez", scope: .none,
            operation: Operation(
                id: "live", summary: "Liveness probe. Check that the node's event loop is responsive.",
                answers: [.init(status: 200, description: "The node is live.", schema: "Status")],
                problems: [.unavailable]),
            handler: { try await $0.live($1) }),
        Route(
            method: .get, path: "/readyz", scope: .none,
            operation: Operation(
                id: "ready", summary: "Readiness probe. Check that the node accepts submissions.",
                answers: [.init(status: 200, description: "The node is ready.", schema: "Status")],
                problems: [.unavailable]),
            handler: { try await $0.ready($1) }),
    ]
}

extension Operation.Parameter {
    fileprivate static let giveUp = Self(
        name: "give_up", place: "query", schema: ["type": "boolean"],
        description: "Recover even if a quorum is reachable, by abandoning the tasks that have no live replica.")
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
            throw Problem.unavailable(
                "\(service.nodeName) has not joined a cluster yet, so there is nothing to recover")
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
        guard await service.isLive() else {
            throw Problem.unavailable("the node's event loop has been unresponsive for 1s")
        }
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
