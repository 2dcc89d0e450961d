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
        self.init(service: service, logger: logger, clock: wallClock)
    }

    package init(service: any ClusterService, logger: Logger, clock: @escaping @Sendable () -> Timestamp) {
        api = API(service: service, clock: clock, logger: logger)
    }

    /// A copy for requests on behalf of a step of a workflow with compensations.
    var inSaga: DirectAPI {
        var copy = self
        copy.api.isInSaga = true
        return copy
    }

    /// A copy that authenticates requests as a server does, for tests.
    package var requiringTokens: DirectAPI {
        var copy = self
        copy.api.authenticator = TokenAuthenticator(
            api.service, addresses: [], isAlwaysRequired: true, clock: api.clock)
        return copy
    }

    public func sendRequest(
        _ method: String, _ path: String, _ body: [UInt8], headers given: [String: String] = [:]
    ) async -> (status: Int, body: [UInt8]) {
        guard let method = HTTPRequest.Method(rawValue: method) else { return (405, []) }
        var headers: HTTPFields = body.isEmpty ? [:] : [.contentType: "application/json"]
        for (name, value) in given { if let name = HTTPField.Name(name) { headers[name] = value } }
        let response = await APIResponder(api: api, routes: routes).respond(
            to: Request(RequestHead(method, path, headers: headers), body: body))
        return (response.status.code, response.body)
    }
}
