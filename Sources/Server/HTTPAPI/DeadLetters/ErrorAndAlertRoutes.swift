import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

/// The routes that report error groups, alerts and the progress of bulk retries.
enum ErrorAndAlertRoutes {
    static let all: [Route] = [
        Route(
            method: .get, path: "/api/errors", scope: .read, patternCheck: .filter,
            operation: Operation(
                id: "listErrors",
                summary:
                    "List error groups across dead letters, retrying tasks and the last hour's failed attempts.",
                parameters: [
                    .query("queue", ["type": "string"], "Filter by queue."),
                    .query("task_type", ["type": "string"], "Filter by task type."),
                    .query(
                        "text", Schemas.searchedText,
                        "Only groups that contain this text in their task type, error type, cause, code location, queue or version."
                    ),
                ],
                responses: [.init(status: 200, description: "The error groups, largest first.", schema: "Errors")],
                problems: [.invalidInput]),
            handler: { try await $0.handleListErrors($1) }),
        Route(
            method: .get, path: "/api/dead-letters/retries/{retry}", scope: .read,
            operation: Operation(
                id: "getRetry", summary: "Get the progress of a dead-letter retry.",
                parameters: [
                    .init(
                        name: "retry", location: "path", schema: Schemas.retryID,
                        description: "The `id` from the response to the retry request.")
                ],
                responses: [.init(status: 200, description: "The retried tasks, counted by status.", schema: "Retry")],
                problems: [.invalidInput]),
            handler: { try await $0.handleGetRetryProgress($1) }),
        Route(
            method: .get, path: "/api/alerts", scope: .read,
            operation: Operation(
                id: "listAlerts", summary: "List the active alerts, with their start time and likely cause.",
                responses: [
                    .init(status: 200, description: "The alerts. Empty if nothing needs attention.", schema: "Alerts")
                ],
                problems: [.invalidInput]),
            handler: { api, request in
                _ = try request.parseQuery(allowing: [])
                return api.jsonResponse(AlertsDocument(await api.service.monitoring.alerts()))
            }),
        Route(
            method: .get, path: "/api/troubles", scope: .read, replacedBy: "/api/alerts",
            operation: Operation(
                id: "listTroubles", summary: "List the active alerts, with the field `whose` instead of `cause`.",
                responses: [
                    .init(status: 200, description: "The alerts. Empty if nothing needs attention.", schema: "Troubles")
                ],
                problems: [.invalidInput]),
            handler: { api, request in
                _ = try request.parseQuery(allowing: [])
                return api.jsonResponse(LegacyAlertsDocument(await api.service.monitoring.alerts()))
            }),
    ]
}

extension API {
    /// Handles `GET /api/errors`.
    fileprivate func handleListErrors(_ request: APIRequest) async throws -> Response {
        let query = try parseDeadLetterQuery(try request.parseQuery(allowing: ["queue", "task_type", "text"]))
        let errors = await service.deadLetters.errorGroups(
            matching: TaskQuery(queue: query.queue, taskType: query.taskType))
        let document = ErrorsDocument(errors, at: clock(), text: query.text)
        return jsonResponse(document, reservingBytes: 256 + 1024 * document.errors.count)
    }

    /// Handles `GET /api/dead-letters/retries/{retry}`.
    fileprivate func handleGetRetryProgress(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        guard let id = RetryID(request.pathParameter) else {
            throw Problem.invalid(
                at: "retry",
                "must be the `id` from a retry response, such as 5f3a9c01-37, got \(quoted(request.pathParameter))"
            )
        }
        return jsonResponse(RetryProgressDocument(await service.deadLetters.outcome(of: id), of: id))
    }
}

extension Schemas {
    static let errorSchemas: [String: JSONValue] = [
        "Errors": ErrorsDocument.objectSchema, "Retry": RetryProgressDocument.objectSchema,
        "Alerts": AlertsDocument.objectSchema,
        "Troubles": LegacyAlertsDocument.objectSchema,
    ]

    /// The schema of a search string. The real limit is in bytes, so `maxLength`, which counts characters, is only an
    /// upper bound.
    static let searchedText: JSONValue = ["type": "string", "maxLength": .integer(Int64(Limits.searchedTextBytes))]
}
