import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusViews
import ApusWebServer
import HTTPTypes
import Logging
import Synchronization
import Testing

@testable import ApusHTTPAPI

/// Calls the routes with token authentication and without a socket. The clock moves only when a test advances it.
final class AuthenticatedRouteHarness: Sendable {
    private final class SharedState: Sendable {
        let time = Mutex(Samples.time)
        let audit = Mutex<[[String: String]]>([])
    }

    private struct AuditLogRecorder: LogHandler {
        let shared: SharedState
        var logLevel = Logger.Level.notice
        var metadata: Logger.Metadata = [:]

        subscript(metadataKey key: String) -> Logger.Metadata.Value? {
            get { metadata[key] }
            set { metadata[key] = newValue }
        }

        func log(event: LogEvent) {
            guard event.message == "audit" else { return }
            shared.audit.withLock { $0.append((event.metadata ?? [:]).mapValues { "\($0)" }) }
        }
    }

    static let root = Caller.generateTokenSecret(named: "root")

    let service = FakeService()
    let authenticator: TokenAuthenticator
    private let shared = SharedState()
    private let responder: APIResponder

    init(host: String = "10.0.0.7", isRequired: Bool = true, isAlwaysRequired: Bool = false, hasRoot: Bool = true) {
        let clock = { @Sendable [shared] in shared.time.withLock { $0 } }
        let addresses = [Address(host: "127.0.0.1", port: 8000), Address(host: host, port: 9000)]
        authenticator = TokenAuthenticator(
            service, addresses: addresses, isAlwaysRequired: isAlwaysRequired, clock: clock)
        if hasRoot { authenticator.setRootTokens([Self.root]) }
        service.update { $0.settings?.requiresTokens = isRequired }
        var api = API(
            service: service, clock: clock,
            logger: Logger(label: "test") { [shared] _ in AuditLogRecorder(shared: shared) })
        api.authenticator = authenticator
        responder = APIResponder(api: api, routes: RouteTable(Route.all))
    }

    var audit: [[String: String]] { shared.audit.withLock { $0 } }

    func advanceClock(by time: Duration) { shared.time.withLock { $0 = $0 + time } }

    func callAsFunction(
        _ method: HTTPRequest.Method, _ path: String, as token: String?, body: String = "",
        from host: String = "10.0.0.9",
        headers: HTTPFields = [:]
    ) async -> TestResponse {
        var headers = headers
        if let token { headers[.authorization] = "Bearer \(token)" }
        let response = await responder.respond(
            to: Request(
                RequestHead(method, path, headers: headers), body: Array(body.utf8), client: ClientPresence(host: host))
        )
        return TestResponse(status: response.status.code, headers: response.headers, body: response.body)
    }

    /// Creates an API token and returns its secret.
    /// - Parameter extraFields: Additional JSON members of the request, each preceded by a comma.
    func createToken(_ name: String, _ scope: String, _ extraFields: String = "") async throws -> String {
        let response = await self(
            .post, "/api/tokens/\(name)", as: Self.root, body: #"{"scopes":["\#(scope)"]\#(extraFields)}"#)
        try #require(response.status == 201, "\(response.text)")
        return try response.decoded(as: NewTokenDocument.self).token
    }

    /// Submits a task and returns its URL path.
    func submit(_ fields: String, as token: String) async throws -> String {
        let response = await self(.post, "/api/tasks", as: token, body: "{\(fields)}")
        return try #require(response.headers[.location], "\(response.text)")
    }
}
