package import ApusPrimitives
public import ApusService
import ApusWebServer
import HTTPTypes
public import Logging

/// In-process access to the HTTP API, without a server or a network connection.
public struct DirectAPI: Sendable {
    private var api: API
    private let routes = RouteTable(Route.all)

    public init(service: any ClusterService, logger: Logger) {
        self.init(service: service, logger: logger, clock: currentWallClockTime)
    }

    package init(
        service: any ClusterService, logger: Logger, executor: (any TaskExecutor)? = nil,
        clock: @escaping @Sendable () -> Timestamp
    ) {
        api = API(service: service, clock: clock, logger: logger)
        api.loopExecutor = executor
    }

    /// A copy of this API whose requests act for a step of a saga (a workflow with compensating tasks).
    var inSaga: DirectAPI {
        var copy = self
        copy.api.isInSaga = true
        return copy
    }

    /// A copy of this API that requires an API token on every request. Used by tests.
    package var requiringTokens: DirectAPI {
        var copy = self
        copy.api.authenticator = TokenAuthenticator(
            api.service, addresses: [], isAlwaysRequired: true, clock: api.clock)
        return copy
    }

    public func sendRequest(
        method: String, path: String, body: [UInt8], headers extraHeaders: [String: String] = [:]
    ) async -> (status: Int, body: [UInt8]) {
        guard let method = HTTPRequest.Method(rawValue: method) else { return (405, []) }
        var headers: HTTPFields = body.isEmpty ? [:] : [.contentType: "application/json"]
        for (name, value) in extraHeaders { if let name = HTTPField.Name(name) { headers[name] = value } }
        let response = await APIResponder(api: api, routes: routes).respond(
            to: Request(RequestHead(method, path, headers: headers), body: body))
        return (response.status.code, response.body)
    }
}
