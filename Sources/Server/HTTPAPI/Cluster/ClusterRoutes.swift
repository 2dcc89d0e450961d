import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusWebServer
import HTTPTypes

/// The routes that inspect and manage the cluster, list its workers, and report this node's health.
enum ClusterRoutes {
    static let cluster: [Route] = [
        Route(
            method: .get, path: "/api/workers", aliases: ["/workers"], scope: .watch,
            operation: Operation(
                id: "listWorkers", summary: "List workers and node slots, with the tasks that they are running.",
                responses: [
                    .init(
                        status: 200,
                        description: "The worker processes and each node's own task slots, with their running tasks.",
                        schema: "Workers")
                ]),
            handler: { try await $0.handleListWorkers($1) }),
        Route(
            method: .get, path: "/api/cluster", scope: .watch,
            operation: Operation(
                id: "getCluster", summary: "Get the cluster's status as seen by this node.",
                responses: [
                    .init(
                        status: 200, description: "Health, members, replication, failovers and data loss.",
                        schema: "Cluster")
                ]),
            handler: { try await $0.handleGetCluster($1) }),
        Route(
            method: .get, path: "/api/cluster/recovery", scope: .watch,
            operation: Operation(
                id: "getRecovery",
                summary: "Preview a forced recovery: list the missing nodes and the data that would be lost.",
                responses: [.init(status: 200, description: "The recovery preview.", schema: "Recovery")],
                problems: [.unavailable]),
            handler: { try await $0.handlePreviewRecovery($1) }),
        Route(
            method: .post, path: "/api/cluster/recover", scope: .admin,
            operation: Operation(
                id: "recoverCluster",
                summary:
                    "Force the cluster to continue without its unreachable nodes. Use this only if those nodes are permanently lost.",
                parameters: [giveUpParameter],
                responses: [
                    .init(
                        status: 200,
                        description: "The cluster has recovered. The response lists the data that was lost.",
                        schema: "Recovery")
                ],
                problems: [.notNeeded, .invalidInput, .unavailable]),
            handler: { try await $0.handleRecoverCluster($1) }),
        Route(
            method: .post, path: "/api/cluster/drain", scope: .admin,
            operation: Operation(
                id: "drainNode",
                summary: "Drain this node. It stops taking new work, and finishes or hands over its tasks.",
                responses: [.init(status: 202, description: "Draining has started.", schema: "Status")]),
            handler: { try await $0.handleDrainThisNode($1) }),
        Route(
            method: .post, path: "/api/cluster/leave", scope: .admin,
            operation: Operation(
                id: "leaveCluster", summary: "Drain this node, then stop its process.",
                responses: [.init(status: 202, description: "Draining has started.", schema: "Status")]),
            handler: { try await $0.handleLeaveCluster($1) }),
    ]

    static let healthChecks: [Route] = [
        Route(
            method: .get, path: "/health", aliases: ["/api/health"], scope: .watch,
            operation: Operation(
                id: "health", summary: "Get a health summary for this node. For probes, use /livez and /readyz.",
                responses: [.init(status: 200, description: "The health summary.", schema: "Health")]),
            handler: { try await $0.handleGetHealth($1) }),
        Route(
            method: .get, path: "/livez", scope: .none,
            operation: Operation(
                id: "live", summary: "Liveness probe. Check that the node's event loop is responsive.",
                responses: [.init(status: 200, description: "The node is live.", schema: "Status")],
                problems: [.unavailable]),
            handler: { try await $0.handleLivenessProbe($1) }),
        Route(
            method: .get, path: "/readyz", scope: .none,
            operation: Operation(
                id: "ready", summary: "Readiness probe. Check that the node accepts submissions.",
                responses: [.init(status: 200, description: "The node is ready.", schema: "Status")],
                problems: [.unavailable]),
            handler: { try await $0.handleReadinessProbe($1) }),
    ]

    private static let giveUpParameter = Operation.Parameter(
        name: "give_up", location: "query", schema: ["type": "boolean"],
        description: "Recover even if a quorum is reachable, by abandoning the tasks that have no live replica.")
}

extension API {
    /// Handles `GET /api/workers`.
    func handleListWorkers(_ request: APIRequest) async throws -> Response {
        var document = WorkersDocument(await service.monitoring.workerList())
        if restrictedToken != nil { document.removeTaskIDs() }
        return jsonResponse(document)
    }

    /// Handles `GET /api/cluster`.
    func handleGetCluster(_ request: APIRequest) async throws -> Response {
        jsonResponse(ClusterDocument(await service.monitoring.clusterReport()), reservingBytes: 8192)
    }

    /// Handles `GET /api/cluster/recovery`.
    func handlePreviewRecovery(_ request: APIRequest) async throws -> Response {
        guard let report = await service.admin.recoveryReport() else {
            throw Problem.unavailable(
                "\(service.nodeName) has not joined a cluster yet, so there is nothing to recover")
        }
        return jsonResponse(RecoveryDocument(report, respondingNode: service.nodeName), reservingBytes: 4096)
    }

    /// Handles `POST /api/cluster/recover`.
    func handleRecoverCluster(_ request: APIRequest) async throws -> Response {
        let giveUpText = try request.parseQuery(allowing: ["give_up"])["give_up"] ?? "false"
        guard let isGivingUp = Bool(giveUpText) else {
            throw Problem.invalid(at: "?give_up", "must be true or false, got \(quoted(giveUpText))")
        }
        switch await service.admin.forceRecovery(abandoningLedgers: isGivingUp) {
        case .forced(let view, let report):
            return jsonResponse(
                RecoveryDocument(report, respondingNode: service.nodeName, forcedView: view), reservingBytes: 4096)
        case .rejected(let reason): throw Problem(.notNeeded, reason)
        case .unavailable(let reason): throw Problem.unavailable(reason)
        }
    }

    /// Handles `POST /api/cluster/drain`.
    func handleDrainThisNode(_ request: APIRequest) async throws -> Response {
        startDraining(thenLeave: false, responseStatus: "draining")
    }

    /// Handles `POST /api/cluster/leave`.
    func handleLeaveCluster(_ request: APIRequest) async throws -> Response {
        startDraining(thenLeave: true, responseStatus: "leaving")
    }

    private func startDraining(thenLeave: Bool, responseStatus: String) -> Response {
        // Draining takes as long as the node's tasks run, so it is not awaited. Clients can poll `/api/cluster`.
        Task { [service] in await service.admin.drain(thenLeave: thenLeave) }
        return acceptedResponse(nodeStatus: responseStatus, node: service.nodeName)
    }

    func acceptedResponse(nodeStatus status: String, node: NodeName) -> Response {
        jsonResponse(StatusDocument(status: status, node: node.rawValue), status: .accepted)
    }

    /// Handles `GET /health`, which is meant for people. Probes use `/livez` and `/readyz`.
    func handleGetHealth(_ request: APIRequest) async throws -> Response {
        jsonResponse(await service.health.nodeHealth())
    }

    /// Handles `GET /livez`.
    func handleLivenessProbe(_ request: APIRequest) async throws -> Response {
        guard await service.health.isLive() else {
            throw Problem.unavailable("the node's event loop has been unresponsive for 1s")
        }
        return jsonResponse(StatusDocument(status: "live", node: service.nodeName.rawValue))
    }

    /// Handles `GET /readyz`.
    func handleReadinessProbe(_ request: APIRequest) async throws -> Response {
        var isReady = false
        defer { service.health.recordReadinessProbe(isReady: isReady) }
        if let reason = await service.health.notReadyReason() { throw Problem.unavailable(reason) }
        if let reason = await service.health.replicaShortage() { throw Problem.unavailable(reason) }
        if let reason = await service.health.rollingRestartBlocker() { throw Problem.unavailable(reason) }
        isReady = true
        return jsonResponse(StatusDocument(status: "ready", node: service.nodeName.rawValue))
    }
}

extension Schemas {
    static let clusterSchemas: [String: JSONValue] = [
        "Workers": WorkersDocument.objectSchema, "Cluster": ClusterDocument.objectSchema,
        "Member": MemberDocument.objectSchema, "Recovery": RecoveryDocument.objectSchema,
        "Health": HealthDocument.objectSchema,
        "Status": StatusDocument.objectSchema,
    ]
}
