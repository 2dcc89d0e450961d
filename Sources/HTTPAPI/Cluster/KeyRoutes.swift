import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusViews
import ApusWebServer

extension Route {
    /// The cluster key. No route takes a key, or gives one away.
    static let clusterKey: [Route] = [
        Route(
            method: .get, path: "/api/cluster/key", scope: .watch,
            operation: Operation(
                id: "clusterKey", summary: "Which members have which cluster keys, and what is to be done next.",
                answers: [.init(status: 200, description: "The ids of the keys.", schema: "ClusterKey")],
                problems: [.unavailable]),
            handler: { api, request in api.json(KeyDocument(try await api.keyReport(request))) }),
        Route(
            method: .post, path: "/api/cluster/key/require", scope: .admin,
            operation: Operation(
                id: "requireClusterKey", summary: "Nodes without the cluster key are refused from now on.",
                answers: [.init(status: 200, description: "It holds at all nodes.", schema: "ClusterKey")],
                problems: [.wrongState, .unavailable]),
            handler: { try await $0.requireKey(true, $1) }),
        Route(
            method: .post, path: "/api/cluster/key/relax", scope: .admin,
            operation: Operation(
                id: "relaxClusterKey", summary: "Nodes without the cluster key are let in again.",
                answers: [.init(status: 200, description: "It holds at all nodes.", schema: "ClusterKey")],
                problems: [.unavailable]),
            handler: { try await $0.requireKey(false, $1) }),
    ]
}

extension API {
    fileprivate func keyReport(_ request: APIRequest) async throws -> KeyReport {
        _ = try request.query([])
        guard let report = await service.keyReport() else {
            throw Problem.unavailable(
                await service.unreadiness() ?? "\(service.nodeName) is a member of no cluster yet")
        }
        return report
    }

    fileprivate func requireKey(_ isRequired: Bool, _ request: APIRequest) async throws -> Response {
        var report = try await keyReport(request)
        if isRequired, !report.isRequired, let obstacle = report.obstacle {
            throw Problem(
                .wrongState, "\(obstacle); nothing was changed", title: "The cluster key cannot be required yet")
        }
        // Members that know no keys could not read the change, and a cluster with such members requires none.
        if isRequired || report.isRequired || report.members.allSatisfy({ $0.keys != nil }) {
            report.isRequired = try await changeSettings(.seal(isRequired)).isSealed
        } else if await service.currentSettings()?.isSealed != false {
            throw Problem.unchanged("\(service.nodeName) does not know which settings hold now")
        }
        return json(KeyDocument(report))
    }
}

extension Schemas {
    static let ofClusterKey: [String: JSONValue] = [
        "ClusterKey": object([
            "required": described(boolean, "Whether nodes without a key are refused."),
            "members": array(
                object([
                    "name": string,
                    "keys": described(
                        nullable(array(string)), "Null: it does not answer, or its version knows no keys."),
                ])),
            "common": described(array(string), "The keys that every member has."),
            "advice": described(string, "What an operator does next."),
        ])
    ]
}
