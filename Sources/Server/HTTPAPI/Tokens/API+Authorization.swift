import ApusWebServer
import HTTPTypes
import Logging

/// The steps that every request passes on the way to its handler: authentication, authorization and audit logging.
extension API {
    func authorizeAndDispatch(_ request: APIRequest, to route: Route) async throws -> Response {
        var caller: Caller?
        do {
            caller = try authenticator?.authenticate(request.request, for: route.scope)
            try request.rejectUnsupportedDryRun(of: route)
            let response: Response
            if let caller, let authenticator {
                var api = self
                api.caller = caller
                response = try await api.dispatchAuthenticated(request, to: route, for: caller, using: authenticator)
            } else {
                response = try await route.invokeHandlerRecordingMetrics(api: self, request: request)
            }
            // Check the token again after a GET handler returns, so that a token that was revoked in the meantime
            // receives no data. Other methods are not checked here, because their handlers may have made a change that
            // the response must acknowledge. Such a handler rechecks the token itself if it waits.
            if route.method == .get, let problem = authenticator?.authorizationProblem(for: caller, scope: route.scope)
            {
                throw problem
            }
            if route.isAudited, !request.isDryRun(of: route) {
                writeAuditLog(route: route, request: request, caller: caller, statusCode: response.status.code)
            }
            return response
        } catch let problem as Problem {
            let isRejection = requestMetrics.countIfAuthOrRateLimitRejection(statusCode: problem.document.status)
            if isRejection ? authenticator?.mayLogRejection() == true : route.isAudited && !request.isDryRun(of: route)
            {
                writeAuditLog(route: route, request: request, caller: caller, statusCode: problem.document.status)
            }
            throw problem
        }
    }

    private func dispatchAuthenticated(
        _ request: APIRequest, to route: Route, for caller: Caller, using authenticator: TokenAuthenticator
    ) async throws -> Response {
        try authenticator.authorize(caller, for: route.scope)
        try await enforceTokenPatterns(for: route, request: request)
        guard route.mayLongPoll(for: request) else {
            return try await route.invokeHandlerRecordingMetrics(api: self, request: request)
        }
        try authenticator.longPolls.registerPoll(
            ObjectIdentifier(request.client), of: caller, end: request.client.endLongPoll
        ) {
            authenticator.invalidTokenProblem(for: $0) != nil
        }
        defer { authenticator.longPolls.unregisterPoll(ObjectIdentifier(request.client), of: caller) }
        do {
            return try await route.invokeHandlerRecordingMetrics(api: self, request: request)
        } catch let problem as Problem {
            throw authenticator.invalidTokenProblem(for: caller) ?? problem
        }
    }

    /// Returns the error to send if the current caller may no longer use routes of this scope. Nil if the caller is
    /// still authorized.
    func authorizationProblem(for scope: Scope) -> Problem? {
        authenticator?.authorizationProblem(for: caller, scope: scope)
    }

    /// Logs an `audit` line with the caller, operation, resource and status. The line never contains a body, query or
    /// token.
    private func writeAuditLog(route: Route, request: APIRequest, caller: Caller?, statusCode: Int) {
        var metadata: Logger.Metadata = [
            "who": "\(caller?.token.name ?? "-")", "from": "\(request.client.host ?? "-")",
            "what": "\(route.operation.id)", "outcome": "\(statusCode)",
        ]
        // The value is redacted if it looks like a token, because users sometimes paste a token instead of its name.
        let resource = request.pathParameter.contains(Caller.prefix) ? "***" : request.pathParameter
        if !resource.isEmpty { metadata["which"] = "\(resource.prefix(APILimits.quotedBytes))" }
        logger.notice("audit", metadata: metadata)
    }
}

extension Route {
    /// Whether requests to this route are written to the audit log. True for all administrative changes.
    fileprivate var isAudited: Bool { scope == .admin && method != .get }
}
