import ApusPrimitives
import ApusWebServer
import HTTPTypes
import Logging

/// The way of every request to its route: who asks, whether he may, and what the log keeps of it.
extension API {
    func answer(_ request: APIRequest, by route: Route) async throws -> Response {
        var caller: Caller?
        do {
            caller = try gate?.admit(request.request, to: route.scope)
            let response: Response
            if let caller, let gate {
                var api = self
                api.caller = caller
                response = try await api.answer(request, by: route, for: caller, at: gate)
            } else {
                response = try await route.answer(self, request)
            }
            // What is only told can be kept back. What has changed something has to be answered, and routes that wait see to it.
            if route.method == .get, let problem = gate?.objection(to: caller, route.scope) { throw problem }
            if route.isAudited, !request.isTrial(of: route) {
                audit(route, request, of: caller, status: response.status.code)
            }
            return response
        } catch let problem as Problem {
            let isRefusal = requests.noteRefusal(problem.document.status)
            if isRefusal ? gate?.mayTellOfRefusal() == true : route.isAudited && !request.isTrial(of: route) {
                audit(route, request, of: caller, status: problem.document.status)
            }
            throw problem
        }
    }

    private func answer(
        _ request: APIRequest, by route: Route, for caller: Caller, at gate: TokenGate
    ) async throws -> Response {
        try gate.allow(caller, route.scope)
        try await checkPatterns(route, request)
        guard route.mayWait(for: request) else { return try await route.answer(self, request) }
        try gate.polls.enter(request.client, of: caller) { gate.end(of: $0) != nil }
        defer { gate.polls.leave(request.client, of: caller) }
        do {
            return try await route.answer(self, request)
        } catch let problem as Problem {
            throw gate.end(of: caller) ?? problem
        }
    }

    /// Why the caller is told nothing more of a route of this scope; nil: he is.
    func objection(to scope: Scope) -> Problem? { gate?.objection(to: caller, scope) }

    /// A line `audit`: who, what, which, and the outcome. Never a body, a query or a token.
    private func audit(_ route: Route, _ request: APIRequest, of caller: Caller?, status: Int) {
        var metadata: Logger.Metadata = [
            "who": "\(caller?.token.name ?? "-")", "from": "\(request.client.host ?? "-")",
            "what": "\(route.operation.id)", "outcome": "\(status)",
        ]
        // People paste a token where its name belongs.
        let which = request.parameter.contains(Caller.prefix) ? "***" : request.parameter
        if !which.isEmpty { metadata["which"] = "\(which.prefix(APILimits.quotedBytes))" }
        logger.notice("audit", metadata: metadata)
    }
}

extension Route {
    /// Whatever an operator changes stands in the log.
    fileprivate var isAudited: Bool { scope == .admin && method != .get }
}

extension APIRequest {
    /// Routes that know no trials may not read their query at all.
    fileprivate func isTrial(of route: Route) -> Bool {
        route.operation.parameters.contains { $0.name == "dry_run" }
            && request.head.query?.split(separator: "&").contains("dry_run=true") == true
    }
}
