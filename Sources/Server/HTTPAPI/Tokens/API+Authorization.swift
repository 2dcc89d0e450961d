import ApusPrimitives
import ApusWebServer
import HTTPTypes
import Logging

/// The way of every request to its route: who asks, whether he may, and what the log keeps of it.
extension API {
    func authorizeAndDispatch(_ request: APIRequest, to route: Route) async throws -> Response {
        var caller: Caller?
        do {
            caller = try authenticator?.authenticate(request.request, for: route.scope)
            let response: Response
            if let caller, let authenticator {
                var api = self
                api.caller = caller
                response = try await api.dispatchAuthenticated(request, to: route, for: caller, using: authenticator)
            } else {
                response = try await route.invokeHandler(self, request)
            }
            // What is only told can be kept back. What has changed something has to be answered, and routes that wait see to it.
            if route.method == .get, let problem = authenticator?.authorizationProblem(for: caller, route.scope) {
                throw problem
            }
            if route.isAudited, !request.isDryRun(of: route) {
                writeAuditLog(route, request, of: caller, status: response.status.code)
            }
            return response
        } catch let problem as Problem {
            let isRejection = requestMetrics.countIfRejection(problem.document.status)
            if isRejection ? authenticator?.mayLogRejection() == true : route.isAudited && !request.isDryRun(of: route)
            {
                writeAuditLog(route, request, of: caller, status: problem.document.status)
            }
            throw problem
        }
    }

    private func dispatchAuthenticated(
        _ request: APIRequest, to route: Route, for caller: Caller, using authenticator: TokenAuthenticator
    ) async throws -> Response {
        try authenticator.authorize(caller, for: route.scope)
        try await checkPatterns(route, request)
        guard route.mayLongPoll(for: request) else { return try await route.invokeHandler(self, request) }
        try authenticator.longPolls.registerPoll(request.client, of: caller) {
            authenticator.invalidTokenProblem(for: $0) != nil
        }
        defer { authenticator.longPolls.unregisterPoll(request.client, of: caller) }
        do {
            return try await route.invokeHandler(self, request)
        } catch let problem as Problem {
            throw authenticator.invalidTokenProblem(for: caller) ?? problem
        }
    }

    /// Why the caller is told nothing more of a route of this scope; nil: he is.
    func authorizationProblem(for scope: Scope) -> Problem? { authenticator?.authorizationProblem(for: caller, scope) }

    /// A line `audit`: who, what, which, and the outcome. Never a body, a query or a token.
    private func writeAuditLog(_ route: Route, _ request: APIRequest, of caller: Caller?, status: Int) {
        var metadata: Logger.Metadata = [
            "who": "\(caller?.token.name ?? "-")", "from": "\(request.client.host ?? "-")",
            "what": "\(route.operation.id)", "outcome": "\(status)",
        ]
        // People paste a token where its name belongs.
        let resource = request.pathParameter.contains(Caller.prefix) ? "***" : request.pathParameter
        if !resource.isEmpty { metadata["which"] = "\(resource.prefix(APILimits.quotedBytes))" }
        logger.notice("audit", metadata: metadata)
    }
}

extension Route {
    /// Whatever an operator changes stands in the log.
    fileprivate var isAudited: Bool { scope == .admin && method != .get }
}

extension APIRequest {
    /// Routes that know no trials may not read their query at all.
    fileprivate func isDryRun(of route: Route) -> Bool {
        route.operation.parameters.contains { $0.name == "dry_run" }
            && request.head.query?.split(separator: "&").contains("dry_run=true") == true
    }
}
