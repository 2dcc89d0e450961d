import ApusAPIReports
import ApusService
import ApusViews
import ApusWebServer

/// The routes that manage the cluster key.
enum ClusterKeyRoutes {
    /// The routes that manage the cluster key. No route accepts or returns the key itself.
    static let all: [Route] = [
        Route(
            method: .get, path: "/api/cluster/key", scope: .watch,
            operation: Operation(
                id: "clusterKey", summary: "List the cluster keys that each node has, with the recommended next step.",
                responses: [
                    .init(
                        status: 200, description: "The key IDs. The keys themselves are never returned.",
                        schema: "ClusterKey")
                ],
                problems: [.unavailable]),
            handler: { api, request in api.jsonResponse(ClusterKeyDocument(try await api.fetchKeyReport(for: request)))
            }),
        Route(
            method: .post, path: "/api/cluster/key/require", scope: .admin,
            operation: Operation(
                id: "requireClusterKey", summary: "Reject nodes that do not have the cluster key.",
                responses: [.init(status: 200, description: "All nodes now require the key.", schema: "ClusterKey")],
                problems: [.wrongState, .unavailable]),
            handler: { try await $0.setClusterKeyRequired(true, for: $1) }),
        Route(
            method: .post, path: "/api/cluster/key/relax", scope: .admin,
            operation: Operation(
                id: "relaxClusterKey", summary: "Accept nodes without the cluster key again.",
                responses: [.init(status: 200, description: "The key is no longer required.", schema: "ClusterKey")],
                problems: [.unavailable]),
            handler: { try await $0.setClusterKeyRequired(false, for: $1) }),
    ]
}

extension API {
    fileprivate func fetchKeyReport(for request: APIRequest) async throws -> ClusterKeyReport {
        _ = try request.parseQuery(allowing: [])
        guard let report = await service.security.clusterKeyReport() else {
            throw Problem.unavailable(
                await service.health.notReadyReason() ?? "\(service.nodeName) has not joined a cluster yet")
        }
        return report
    }

    fileprivate func setClusterKeyRequired(_ isRequired: Bool, for request: APIRequest) async throws -> Response {
        var report = try await fetchKeyReport(for: request)
        if isRequired, !report.isRequired, let blocker = report.requirementBlocker {
            throw Problem(
                .wrongState, "\(blocker); nothing was changed", title: "Cluster key cannot be required yet")
        }
        // Skip the settings change only if it would do nothing (the cluster key is optional and stays optional) and
        // some member may not support cluster keys. Such a member could not decode the change.
        if isRequired || report.isRequired || report.members.allSatisfy({ $0.keys != nil }) {
            report.isRequired = try await changeSettings(.requireClusterKey(isRequired)).requiresClusterKey
        } else if await service.settings.currentSettings()?.requiresClusterKey != false {
            throw Problem.changeNotApplied(
                "\(service.nodeName) could not verify that its cluster settings are up to date; try again")
        }
        return jsonResponse(ClusterKeyDocument(report))
    }
}

extension Schemas {
    static let clusterKeySchemas: [String: JSONValue] = [
        "ClusterKey": ClusterKeyDocument.objectSchema
    ]
}
