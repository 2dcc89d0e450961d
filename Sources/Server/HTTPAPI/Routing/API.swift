import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusWebServer
import HTTPTypes
import Logging

/// The context in which a request is handled: the cluster service, the server's settings and the authenticated caller.
///
/// This type is large, because all route handlers are extensions of it, next to their routes. No handler is
/// mutating, so the extensions share no mutable state. Separate types per resource would all hold this same context.
struct API: Sendable {
    let service: any ClusterService
    /// The wall clock, against which `run_at` and `expires_at` are evaluated.
    let clock: @Sendable () -> Timestamp
    var originGuard = OriginGuard()
    /// Whether the listening address is read-only, so that all requests that make changes are rejected.
    var isReadOnly = false
    /// Whether clients connect to this node over HTTPS. The other nodes are assumed to use the same scheme.
    var isSecure = false
    /// The interval at which keep-alive bytes are sent during a long response. See `ServerSettings`.
    var keepAliveInterval = ServerSettings().keepAliveInterval
    /// The source of the event stream. Nil if the API is used in process, without a server.
    var events: LoopBound<EventHub>?
    /// The executor of the node's event loop. Nil if the API is used in process, without a server.
    var loopExecutor: (any TaskExecutor)?
    /// The executor for work that would stall the event loop. Nil if the API is used in process, without a server.
    var poolExecutor: (any TaskExecutor)?
    /// The token authenticator. Nil for in-process callers, which have full access.
    var authenticator: TokenAuthenticator?
    /// The authenticated caller of the current request. Nil if the request has no token and needs none.
    var caller: Caller?
    /// Whether the request submits a nested workflow for a step of a saga. A saga is a workflow that undoes its
    /// completed steps if it fails.
    var isInSaga = false
    var requestMetrics = RequestMetrics(Route.all)
    let responseCache = ResponseCache()
    let logger: Logger

    func jsonResponse(
        _ document: some JSONWritable, status: HTTPResponse.Status = .ok, headers: HTTPFields = [:],
        reservingBytes: Int = 512
    ) -> Response {
        var fields = headers
        fields[.contentType] = "application/json"
        return Response(
            status: status, headers: fields, body: JSONWriter.encodedBytes(of: document, reserving: reservingBytes))
    }

    /// Returns the task ID in the request's path. Throws a 404 problem if the ID is malformed.
    func taskID(from request: APIRequest) throws(Problem) -> TaskID {
        guard let id = TaskID(request.pathParameter) else {
            throw Problem(
                .notFound, "\(quoted(request.pathParameter)) is not a valid ID; task and workflow IDs are UUIDs")
        }
        return id
    }

    func taskNotFoundProblem(for id: TaskID) -> Problem {
        Problem(.notFound, "task \(id) not found; the ID is wrong, or the task finished and was deleted", id: id)
    }

    /// Runs an operation on a task, and converts a `TaskLookupError` into a `Problem`.
    ///
    /// - Parameters:
    ///   - ifUnknown: The problem to throw if the task is unknown. Nil throws the default "task not found".
    ///   - ifNoLongerStored: The problem to throw if the task has finished and the nodes no longer store it. The
    ///     appropriate error depends on the route.
    func mapLookupErrors<Value>(
        forTask id: TaskID, ifUnknown: Problem? = nil, ifNoLongerStored: Problem, _ operation: () async throws -> Value
    ) async throws -> Value {
        do {
            return try await operation()
        } catch let lookupError as TaskLookupError {
            switch lookupError {
            case .unknown: throw ifUnknown ?? taskNotFoundProblem(for: id)
            case .archived, .expired: throw ifNoLongerStored
            case .unavailable(let reason): throw Problem.unavailable(reason)
            case .unconfirmed(let reason): throw Problem(.unconfirmed, reason, id: id)
            }
        }
    }
}
