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

/// The routes behind a gate, without a socket. Its clock stands until a test moves it.
final class GuardedRoutes: Sendable {
    private final class Shared: Sendable {
        let time = Mutex(Samples.time)
        let audit = Mutex<[[String: String]]>([])
    }

    private struct Recorder: LogHandler {
        let shared: Shared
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

    static let root = Caller.newToken(named: "root")

    let service = FakeService()
    let gate: TokenAuthenticator
    private let shared = Shared()
    private let responder: APIResponder

    init(host: String = "10.0.0.7", isRequired: Bool = true, isAlwaysRequired: Bool = false, hasRoot: Bool = true) {
        let clock = { @Sendable [shared] in shared.time.withLock { $0 } }
        let addresses = [Address(host: "127.0.0.1", port: 8000), Address(host: host, port: 9000)]
        gate = TokenAuthenticator(service, addresses: addresses, isAlwaysRequired: isAlwaysRequired, clock: clock)
        if hasRoot { gate.setRootTokens([Self.root]) }
        service.update { $0.settings?.requiresTokens = isRequired }
        var api = API(
            service: service, clock: clock, logger: Logger(label: "test") { [shared] _ in Recorder(shared: shared) })
        api.authenticator = gate
        responder = APIResponder(api: api, routes: RouteTable(Route.all))
    }

    var audit: [[String: String]] { shared.audit.withLock { $0 } }

    func pass(_ time: Duration) { shared.time.withLock { $0 = $0 + time } }

    func callAsFunction(
        _ method: HTTPRequest.Method, _ path: String, as token: String?, body: String = "",
        from host: String = "10.0.0.9",
        headers: HTTPFields = [:]
    ) async -> Answer {
        var headers = headers
        if let token { headers[.authorization] = "Bearer \(token)" }
        let response = await responder.respond(
            to: Request(
                RequestHead(method, path, headers: headers), body: Array(body.utf8), client: ClientPresence(host: host))
        )
        return Answer(status: response.status.code, headers: response.headers, body: response.body)
    }

    /// - Parameter more: further members of the request, each with a comma before it.
    func add(_ name: String, _ scope: String, _ more: String = "") async throws -> String {
        let answer = await self(.post, "/api/tokens/\(name)", as: Self.root, body: #"{"scopes":["\#(scope)"]\#(more)}"#)
        try #require(answer.status == 201, "\(answer.text)")
        return try answer.decoded(as: NewTokenDocument.self).token
    }

    /// - Returns: the path of the task.
    func submit(_ fields: String, as token: String) async throws -> String {
        let answer = await self(.post, "/api/tasks", as: token, body: "{\(fields)}")
        return try #require(answer.headers[.location], "\(answer.text)")
    }
}
