import ApusAPIReports
import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusViews
import ApusWebServer
import HTTPTypes

/// The subscription options of one event stream client.
struct EventRequest: Sendable {
    var wantsSamples = true
    var wantsChanges = true
    /// The tasks that the client follows.
    var tasks: [TaskID] = []
    /// The ID of the last event that the client received, from this node or another node. Nil if the client is not
    /// resuming a stream.
    var after: String?
    var transport = StreamEvent.Transport.eventStream
    /// Returns whether the client is still authorized. Called before each event is sent.
    var isAllowed: @Sendable () -> Bool = { true }
}

/// The routes that serve the event stream and the metrics history.
enum EventStreamRoutes {
    static let all: [Route] = [
        Route(
            method: .get, path: "/api/events", scope: .watch,
            operation: Operation(
                id: "watch",
                summary:
                    "Stream cluster events as Server-Sent Events or over a WebSocket.",
                parameters: [
                    .query(
                        "topics", ["type": "string", "default": "cluster,samples"],
                        "Comma-separated event topics: `cluster` for state changes, and `samples` for statistics several times per second."
                    ),
                    .query(
                        "task", ["type": "string"],
                        "Up to \(Limits.followedTasks) comma-separated task IDs to follow. "
                            + "Unless `topics` is also set, only changes to these tasks are sent."),
                    .query("after", ["type": "string"], "Resume after the event with this ID."),
                    lastEventIDParameter,
                ],
                responses: [
                    .init(
                        status: 200, description: "An event stream that stays open until the client disconnects.",
                        schema: nil, mediaType: "text/event-stream"),
                    .init(status: 101, description: "A WebSocket with one text message per event.", schema: nil),
                ],
                problems: [.invalidInput, .notFound, .upgradeRequired, .unavailable]),
            handler: { try await $0.handleEventStream($1) }),
        Route(
            method: .get, path: "/api/history", scope: .watch,
            operation: Operation(
                id: "getHistory",
                summary:
                    "Get task statistics for a time range in the last week, or recent per-second statistics for each node.",
                parameters: [
                    .query(
                        "seconds",
                        [
                            "type": "integer", "minimum": 1, "maximum": .integer(Int64(Limits.statsSamples)),
                            "default": 600,
                        ],
                        "Return per-second statistics for this many recent seconds. Cannot be combined with other parameters."
                    )
                ] + Operation.Parameter.historyRange,
                responses: [
                    .init(
                        status: 200,
                        description:
                            "Task statistics with one row per interval, or per-second statistics if the request has `seconds` or no parameters.",
                        schema: "HistoryAnswer")
                ],
                problems: [.invalidInput]),
            handler: { try await $0.handleGetHistory($1) }),
    ]

    private static let lastEventIDParameter = Operation.Parameter(
        name: "Last-Event-ID", location: "header", schema: ["type": "string"],
        description: "Equivalent to `after`. Browsers send it when they reconnect.")
}

extension API {
    /// Handles `GET /api/events`.
    func handleEventStream(_ request: APIRequest) async throws -> Response {
        let parameters = try request.parseQuery(allowing: ["topics", "task", "after"])
        var eventRequest = EventRequest(after: parameters["after"] ?? request.headers[.lastEventID])
        if let commaSeparatedIDs = parameters["task"] {
            eventRequest.tasks = try await parseFollowedTaskIDs(commaSeparatedIDs)
            (eventRequest.wantsSamples, eventRequest.wantsChanges) = (false, false)
        }
        eventRequest.isAllowed = { [authenticator, caller, scope = eventRequest.tasks.isEmpty ? Scope.watch : .task] in
            authenticator?.authorizationProblem(for: caller, scope: scope) == nil
        }
        if let topics = parameters["topics"] {
            let named = Set(topics.split(separator: ",").map(String.init))
            guard !named.isEmpty, named.isSubset(of: ["cluster", "samples"]) else {
                throw Problem.invalid(at: "?topics", "must be cluster, samples or both, got \(quoted(topics))")
            }
            eventRequest.wantsSamples = named.contains("samples")
            eventRequest.wantsChanges = named.contains("cluster")
        }
        guard let events else {
            throw Problem.unavailable("the event stream is only available over a network connection")
        }
        guard await !events.run({ $0.isAtClientLimit }) else {
            throw Problem.unavailable(
                "this node has reached its limit of \(Limits.eventClients) event stream clients; try another node",
                retryAfterSeconds: 10)
        }
        if let key = try WebSocketUpgrade.handshakeKey(of: request.request.head) {
            eventRequest.transport = .webSocket
            var response = WebSocketUpgrade.handshakeResponse(forClientKey: key) { [eventRequest] stream in
                Self.respondToWebSocketControlFrames(on: stream)
                events.value.addClient(stream: stream, request: eventRequest)
            }
            // Browsers close the connection unless the server selects one of the offered subprotocols.
            if Caller.webSocketProtocols(in: request.headers).contains(Caller.webSocketProtocol[...]) {
                response.headers[.secWebSocketProtocol] = Caller.webSocketProtocol
            }
            return response
        }
        return Response(
            status: .ok,
            headers: [
                .contentType: "text/event-stream", .accelBuffering: "no",
            ], stream: { [eventRequest] in events.value.addClient(stream: $0, request: eventRequest) })
    }

    private func parseFollowedTaskIDs(_ commaSeparatedIDs: String) async throws -> [TaskID] {
        if let token = caller?.token, token.scopes.implied.isDisjoint(with: Scope.task.grantingScopes) {
            throw Problem.missingScope(token, required: .task)
        }
        let names = commaSeparatedIDs.split(separator: ",", omittingEmptySubsequences: false)
        guard names.count <= Limits.followedTasks else {
            throw Problem.invalid(at: "?task", "must list at most \(Limits.followedTasks) tasks, got \(names.count)")
        }
        var ids: [TaskID] = []
        for name in names {
            guard let id = TaskID(String(name)) else {
                throw Problem.invalid(at: "?task", "must be comma-separated task IDs (UUIDs), got \(quoted(name))")
            }
            if case .unknown = await service.tasks.task(id, wait: nil) { throw taskNotFoundProblem(for: id) }
            try await requireTokenAllows(id)
            if !ids.contains(id) { ids.append(id) }
        }
        return ids
    }

    /// Responds to the client's WebSocket ping and close frames, and ignores its text messages.
    private static func respondToWebSocketControlFrames(on stream: ResponseStream) {
        var parser = WebSocketParser()
        stream.onReceive = { bytes in
            do throws(WebSocketParser.Violation) {
                for message in try parser.parse(bytes) {
                    switch message {
                    case .text: break
                    case .ping(let payload): stream.write(WebSocketFrame.pong(payload))
                    case .close(let code):
                        stream.write(WebSocketFrame.close(statusCode: code ?? 1000))
                        return stream.end()
                    }
                }
            } catch {
                stream.write(WebSocketFrame.close(statusCode: error.code))
                stream.end()
            }
        }
    }

    /// Handles `GET /api/history`.
    func handleGetHistory(_ request: APIRequest) async throws -> Response {
        let parameters = try request.parseQuery(allowing: ["seconds"] + Operation.Parameter.historyRange.map(\.name))
        if parameters.keys.contains(where: { $0 != "seconds" }) {
            return try await handleGetMetricsHistory(queryParameters: parameters)
        }
        let text = parameters["seconds"] ?? "\(Limits.statsSamples)"
        guard let seconds = Int(text), (1...Limits.statsSamples).contains(seconds) else {
            throw Problem.invalid(
                at: "?seconds", "must be an integer from 1 to \(Limits.statsSamples), got \(quoted(text))")
        }
        let history = await service.monitoring.recentSamples(lastSeconds: seconds)
        return jsonResponse(SampleHistoryDocument(history, seconds: seconds, until: clock()), reservingBytes: 32 << 10)
    }
}

extension HTTPField.Name {
    static let lastEventID = fromLiteral("Last-Event-ID")
}

extension Schemas {
    static let eventSchemas: [String: JSONValue] = ["History": SampleHistoryDocument.objectSchema]

    /// The schema of one Server-Sent Event. The event's data is JSON, whose fields depend on the event type.
    static let serverSentEvent = object([
        "id": string, "event": string,
        "data": described(string, "A JSON object whose fields depend on the event type."),
    ])
}
