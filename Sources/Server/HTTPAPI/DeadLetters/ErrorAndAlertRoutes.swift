import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

extension Route {
    static let errors: [Route] = [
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
                return api.jsonResponse(AlertsDocument(LegacyAlertsDocument(await api.service.monitoring.alerts())))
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
        let overview = await service.deadLetters.errorGroups(
            matching: TaskQuery(queue: query.queue, taskType: query.taskType))
        let document = ErrorsDocument(overview, text: query.text)
        return jsonResponse(document, reserving: 256 + 1024 * document.errors.count)
    }

    /// Handles `GET /api/dead-letters/retries/{retry}`.
    fileprivate func handleGetRetryProgress(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        guard let id = RetryID(request.pathParameter) else {
            throw Problem.invalid(
                "retry",
                "must be the `id` from a retry response, such as 5f3a9c01-37, got \(quoted(request.pathParameter))"
            )
        }
        return jsonResponse(RetryProgressDocument(await service.deadLetters.outcome(of: id)))
    }
}

extension Schemas {
    static let errorSchemas: [String: JSONValue] = [
        "Errors": errors, "Retry": retryProgress, "Alerts": alertListSchema("alerts", cause: "cause"),
        "Troubles": alertListSchema("troubles", cause: "whose"),
    ]

    static let errorGroup: JSONValue = ["type": "string", "pattern": "^[0-9a-fA-F]{8}$"]
    static let retryID: JSONValue = ["type": "string", "pattern": "^[1-9a-f][0-9a-f]{0,15}-(0|[1-9][0-9]{0,8})$"]
    /// The schema of a search string. The real limit is in bytes, so `maxLength`, which counts characters, is only an
    /// upper bound.
    static let searchedText: JSONValue = ["type": "string", "maxLength": .integer(Int64(Limits.searchedTextBytes))]
    static let waitReason = stringEnum(WaitReason.allCases.map(\.name))
    static let waitReasons = object(.init(uniqueKeysWithValues: WaitReason.allCases.map { ($0.name, count) }))

    static let failure = object([
        "type": string, "message": string, "retryable": boolean,
        "cause": described(string, "The line of the error message that states the cause."),
        "place": described(
            nullable(string), "Where the error occurred in your application's code: file, line and function."),
        "version": described(nullable(string), "The worker's app version, if the error message includes it."),
        "trace": described(nullable(string), "The rest of the error message, usually a stack trace."),
        "group": described(nullable(errorGroup), "The error's group in /api/errors. Set only for a task's own error."),
    ])

    static let taskTotals = object([
        "accepted": described(
            count, "Tasks accepted since the cluster was created. This is the sum of the other counts."),
        "waiting": count,
        "running": count, "completed": count, "failed": count, "cancelled": count, "expired": count,
        "reasons": described(waitReasons, "Waiting tasks, counted by reason."),
        "is_whole": described(boolean, "False if a node did not respond, so that the counts are incomplete."),
    ])

    private static let errors = object([
        "errors": array(
            object([
                "id": described(errorGroup, "Pass this as the `group` filter to select the group's tasks."),
                "task_type": string,
                "type": described(string, "The exception or error type."),
                "cause": described(string, "The cause of the most recent failure."),
                "pattern": described(
                    string, "The cause, with each number, time, ID and quoted string replaced by `*`."),
                "place": nullable(string), "failed": described(count, "Dead letters with this error."),
                "retrying": described(count, "Tasks waiting to retry after this error."),
                "attempts": described(
                    count, "Failed attempts with this error, counted by the nodes that currently own the tasks."),
                "first": time,
                "last": time,
                "minutes": described(
                    array(count), "Failed attempts per minute over the last hour, oldest first."),
                "versions": described(array(string), "Up to \(Limits.namesPerGroup) affected app versions."),
                "queues": described(array(string), "Up to \(Limits.namesPerGroup) affected queues."),
                "sample": described(uuid, "The task that failed most recently."),
            ])),
        "unseen": described(
            count,
            "Tasks left ungrouped because of the limits of \(Limits.errorGroups) groups and \(Limits.groupedRetries) retrying tasks per node."
        ),
        "missing": missing,
    ])

    private static let retryProgress = object([
        "id": string, "count": described(count, "The number of retried tasks. This is the sum of the other counts."),
        "open": count, "completed": count,
        "failed": count, "cancelled": count,
        "unknown": described(
            count,
            "Retried tasks whose status is unknown, because they moved to another node or 8 newer bulk retries have started."
        ),
        "missing": missing,
    ])

    private static func alertListSchema(_ list: String, cause: String) -> JSONValue {
        object([
            list: array(
                object([
                    "name": stringEnum(ClusterAlert.Name.allCases.map(\.rawValue)), "text": string,
                    cause: described(
                        stringEnum(ClusterAlert.Cause.allCases.map(\.rawValue)),
                        "The likely cause: your code, an external service, a setting, too little capacity, or the cluster itself."
                    ),
                    "since": nullable(time), "task_type": nullable(string), "queue": nullable(string),
                    "version": nullable(string), "group": nullable(errorGroup),
                    "task_id": described(nullable(uuid), "For `stalled_key`, the task that blocks the ordering key."),
                    "ordering_key": described(nullable(string), "For `stalled_key`, the blocked ordering key."),
                ])), "missing": missing,
        ])
    }
}
