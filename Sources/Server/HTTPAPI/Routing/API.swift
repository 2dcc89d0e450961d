import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusWebServer
import HTTPTypes
import Logging

/// What the routes share. Its extensions, one per resource, are the routes.
struct API: Sendable {
    let service: any ClusterService
    /// Wall-clock time: what `run_at` and `expires_at` are relative to.
    let clock: @Sendable () -> Timestamp
    var originGuard = OriginGuard()
    /// For those who only look: changes are refused.
    var isReadOnly = false
    /// Clients speak HTTPS to this node. The others are taken to be as it is.
    var isSecure = false
    /// As in `ServerSettings`.
    var keepAliveInterval = ServerSettings().keepAliveInterval
    /// Nil: nobody can listen, since there is no server.
    var events: EventHub?
    /// Nil: everybody may do everything, since he is in the same process.
    var authenticator: TokenAuthenticator?
    /// Of the request that is being answered; nil: it has no token, and needs none.
    var caller: Caller?
    /// The request comes from a step of a workflow with compensations, which submits its nested workflow.
    var isInSaga = false
    var requestMetrics = RequestMetrics(Route.all)
    let responseCache = ResponseCache()
    let logger: Logger

    func jsonResponse(
        _ document: some JSONWritable, status: HTTPResponse.Status = .ok, headers: HTTPFields = [:],
        reserving: Int = 512
    ) -> Response {
        var fields = headers
        fields[.contentType] = "application/json"
        return Response(
            status: status, headers: fields, body: JSONWriter.bytes(of: document, reserving: reserving))
    }

    /// The id in a path. What cannot be an id is not found.
    func taskID(from request: APIRequest) throws(Problem) -> TaskID {
        guard let id = TaskID(request.pathParameter) else {
            throw Problem(
                .notFound, "\(quoted(request.pathParameter)) is not a valid ID; task and workflow IDs are UUIDs")
        }
        return id
    }

    func taskNotFoundProblem(_ id: TaskID) -> Problem {
        Problem(.notFound, "task \(id) not found; the ID is wrong, or the task finished and was deleted", id: id)
    }

    /// Asks about a task, and makes a problem of `Untold`.
    ///
    /// - Parameters:
    ///   - unknown: in place of "no task".
    ///   - gone: for one that has ended and is in no ledger any more, since what that means depends on the route.
    func mapLookupErrors<Value>(
        forTask id: TaskID, unknown: Problem? = nil, gone: Problem, _ operation: () async throws -> Value
    ) async throws -> Value {
        do {
            return try await operation()
        } catch let lookupError as TaskLookupError {
            switch lookupError {
            case .unknown: throw unknown ?? taskNotFoundProblem(id)
            case .archived, .expired: throw gone
            case .unavailable(let reason): throw Problem.unavailable(reason)
            case .unconfirmed(let reason): throw Problem(.unconfirmed, reason, id: id)
            }
        }
    }
}
