import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes
import Logging

/// Routes a request to its handler, and converts any thrown error into a problem document.
///
/// `HEAD` is handled like `GET`, and the server omits the body. `OPTIONS` lists the allowed methods. Any other
/// unsupported method on an existing path gets 405 with an `Allow` header.
struct APIResponder: Sendable {
    let api: API
    let routes: RouteTable

    /// How long after its start a node holds requests instead of rejecting them. A client could use another node, so
    /// this is not much longer than rejoining takes.
    private static let startupWait = Duration.seconds(4)

    func respond(to request: Request) async -> Response {
        guard api.logger.logLevel <= .debug else { return await checkOriginAndRespond(to: request) }
        let clock = ContinuousClock()
        let start = clock.now
        let response = await checkOriginAndRespond(to: request)
        api.logger.debug(
            "handled request",
            metadata: [
                "method": "\(request.method)", "path": "\(request.head.path)",
                "status": "\(response.status.code)",
                "ms": "\((clock.now - start).milliseconds)",
            ])
        return response
    }

    private func checkOriginAndRespond(to request: Request) async -> Response {
        let requestOrigin: OriginGuard.RequestOrigin
        do {
            requestOrigin = try await api.originGuard.validateOrigin(of: request.head) {
                await api.service.monitoring.memberHTTPAddresses()
            }
        } catch {
            return error.response.withCacheAndCORSHeaders(for: .untrusted)
        }
        let response = await routeRequestCatchingErrors(request, origin: requestOrigin)
        if case .trusted = requestOrigin, request.method == .options,
            request.headers[.accessControlRequestMethod] != nil
        {
            return Response.preflightResponse(allowedMethods: response.headers[.allow] ?? "GET")
                .withCacheAndCORSHeaders(for: requestOrigin)
        }
        return response.withCacheAndCORSHeaders(for: requestOrigin)
    }

    private func routeRequestCatchingErrors(_ request: Request, origin requestOrigin: OriginGuard.RequestOrigin) async
        -> Response
    {
        do {
            return try await routeRequest(request, origin: requestOrigin)
        } catch let problem as Problem {
            return problem.response
        } catch {
            api.logger.error("request handler failed", metadata: ["path": "\(request.head.path)", "error": "\(error)"])
            return Problem(.internalError, "unexpected error; see the log of node \(api.service.nodeName)").response
        }
    }

    private func routeRequest(_ request: Request, origin requestOrigin: OriginGuard.RequestOrigin) async throws
        -> Response
    {
        let path = request.head.path
        guard let (endpoint, parameter) = routes.findEndpoint(for: path) else {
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
            // Probes and monitoring report on a starting node at once.
            if route.scope != .none, route.scope != .any, route.scope != .watch {
                await api.service.health.waitForStartup(untilUptime: Self.startupWait)
            }
            let apiRequest = APIRequest(request: request, pathParameter: parameter, requestOrigin: requestOrigin)
            // A value that is no lease has no effect, like the lease of another cluster or of an attempt that has ended.
            guard let lease = request.headers[.apusCallerLease].flatMap({ WorkerLease($0) }) else {
                return try await api.authorizeAndDispatch(apiRequest, to: route)
            }
            return try await CallerLease.$current.withValue(lease) {
                try await api.authorizeAndDispatch(apiRequest, to: route)
            }
        }
        if method == .options { return Response(status: .noContent, headers: [.allow: endpoint.allow]) }
        throw Problem(
            .methodNotAllowed,
            "method \(quoted(request.method.rawValue)) is not allowed for this path; allowed methods: \(endpoint.allow)",
            headers: [.allow: endpoint.allow])
    }
}
