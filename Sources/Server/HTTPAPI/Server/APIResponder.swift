import ApusWebServer
import HTTPTypes
import Logging

/// Finds the route of a request and turns whatever it throws into a problem document.
///
/// `HEAD` answers like `GET` (the server leaves the body out), `OPTIONS` tells the methods; a path that exists answers any other method
/// with 405 and `Allow`.
struct APIResponder: Sendable {
    let api: API
    let routes: RouteTable

    func respond(to request: Request) async -> Response {
        guard api.logger.logLevel <= .debug else { return await answer(request) }
        let clock = ContinuousClock()
        let start = clock.now
        let response = await answer(request)
        api.logger.debug(
            "handled request",
            metadata: [
                "method": "\(request.method)", "path": "\(request.head.path)",
                "status": "\(response.status.code)",
                "ms": "\((clock.now - start).milliseconds)",
            ])
        return response
    }

    private func answer(_ request: Request) async -> Response {
        let page: PageGuard.Page
        do {
            page = try await api.pages.check(request.head) { await api.service.clientAddresses() }
        } catch {
            return error.response.finished(for: .foreign)
        }
        let response = await answerAllowed(request, page)
        if case .member = page, request.method == .options, request.headers[.accessControlRequestMethod] != nil {
            return Response.preflight(response.headers[.allow] ?? "GET").finished(for: page)
        }
        return response.finished(for: page)
    }

    private func answerAllowed(_ request: Request, _ page: PageGuard.Page) async -> Response {
        do {
            return try await route(request, page)
        } catch let problem as Problem {
            return problem.response
        } catch {
            api.logger.error("request handler failed", metadata: ["path": "\(request.head.path)", "error": "\(error)"])
            return Problem(.internalError, "unexpected error; see the log of node \(api.service.nodeName)").response
        }
    }

    private func route(_ request: Request, _ page: PageGuard.Page) async throws -> Response {
        let path = request.head.path
        guard let (endpoint, parameter) = routes.find(path) else {
            if path == "*", request.method == .options { return Response(status: .noContent) }
            throw Problem(.notFound, "no route matches \(quoted(path)); see /docs for the available routes")
        }
        let method = request.method == .head ? .get : request.method
        if let route = endpoint[method] {
            if api.isReadOnly, method != .get {
                throw Problem(
                    .readOnly,
                    "this address of \(api.service.nodeName) is read-only; send changes to the node's main HTTP address"
                )
            }
            return try await api.answer(APIRequest(request: request, parameter: parameter, page: page), by: route)
        }
        if method == .options { return Response(status: .noContent, headers: [.allow: endpoint.allow]) }
        throw Problem(
            .methodNotAllowed,
            "method \(quoted(request.method.rawValue)) is not allowed for this path; allowed methods: \(endpoint.allow)",
            headers: [.allow: endpoint.allow])
    }
}
