import ApusAPIModel
import ApusAPIReports
import ApusHistory
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWebServer

/// The routes that search the archive of finished tasks.
enum ArchiveRoutes {
    static let all: [Route] = [
        archiveRoute(at: "/api/archive", operationID: "listArchive"),
        archiveRoute(at: "/api/tasks/ended", operationID: "listEndedTasks", replacedBy: "/api/archive"),
    ]

    private static func archiveRoute(at path: String, operationID: String, replacedBy replacementPath: String? = nil)
        -> Route
    {
        let filters: [Operation.Parameter] = [
            .query(
                "text", ["type": "string", "maxLength": .integer(Int64(Limits.archiveSearchTextBytes))],
                "Only tasks whose type, queue, metadata, keys, worker, submitter or error contain this string "
                    + "(case-insensitive), or whose task ID or workflow ID starts with it or has it as its last 8 characters."
            ),
            .query(
                "status", ["type": "array", "items": Schemas.finalStatus, "minItems": 1],
                "Only tasks with one of these comma-separated statuses."),
            .query("queue", ["type": "string"], "Only tasks in this queue."),
            .query("task_type", ["type": "string"], "Only tasks of this type."),
            .query("metadata.KEY", ["type": "string"], "Only tasks whose metadata has this value for KEY."),
        ]
        let paging: [Operation.Parameter] = [
            Operation.Parameter.paginationParameters(forListOf: "Tasks")[0],
            .query(
                "cursor", ["type": "string", "pattern": "^[0-9]{1,14}_[0-9a-f-]{36}$"],
                "The `next_cursor` of the previous page."),
        ]
        return Route(
            method: .get, path: path, scope: .read, patternCheck: .filter, replacedBy: replacementPath,
            operation: Operation(
                id: operationID,
                summary:
                    "Search the archive of finished tasks, most recently finished first. It includes tasks whose results have expired.",
                parameters: filters + Operation.Parameter.timeRangeParameters(describing: "tasks that finished")
                    + paging,
                responses: [.init(status: 200, description: "A page of archived tasks.", schema: "EndedTasks")],
                problems: [.invalidInput]),
            handler: { try await $0.handleListArchive($1) })
    }
}

extension Operation.Parameter {
    /// The parameters of `GET /api/history` that request statistics for a time range.
    static let historyRange: [Self] = [
        .query("from", Schemas.time, "Start of the time range. Defaults to one hour before `until`."),
        .query("until", Schemas.time, "End of the time range, exclusive. Defaults to now."),
        .query(
            "step", ["type": "integer", "enum": .array(HistoryResolution.allCases.map { .integer($0.rawValue) })],
            "Seconds per row. Defaults to 60 for ranges up to 25 hours, otherwise "
                + "900. One-minute rows are kept for a day, and longer rows for a week."),
        .query("task_type", ["type": "string"], "Only tasks of this type."),
        .query("queue", ["type": "string"], "Only tasks in this queue."),
        .query(
            "by", Schemas.stringEnum(HistoryQuery.Dimension.allCases.map(\.rawValue)),
            "Group `totals` by task type or by queue."),
    ]
}

extension API {
    /// Handles a `GET /api/history` request for a time range, as opposed to a request for per-second samples.
    func handleGetMetricsHistory(queryParameters parameters: [String: String]) async throws -> Response {
        let query = try parseHistoryQuery(parameters)
        try requireTokenAllows(queryFilters: parameters)
        var report = await service.history.metricsHistory(matching: query)
        if let token = restrictedToken {
            report.annotations = report.annotations.map { mark in
                HistoryAnnotation(
                    mark.kind, key: mark.key, text: mark.text, at: mark.at,
                    taskTypes: mark.taskTypes.filter(token.allowsAccess(toTaskType:)))
            }
        }
        let mayRead = caller.map { !$0.token.scopes.implied.isDisjoint(with: Scope.read.grantingScopes) } ?? true
        return jsonResponse(MetricsHistoryDocument(report, for: query, showsErrors: mayRead), reservingBytes: 64 << 10)
    }

    private func parseHistoryQuery(_ parameters: [String: String]) throws(Problem) -> HistoryQuery {
        guard parameters["seconds"] == nil else {
            throw Problem.invalid(
                at: "?seconds", "cannot be combined with other parameters; use from and until for a time range")
        }
        let until = try parseTimestampParameter(named: "until", in: parameters) ?? clock() + .milliseconds(1)
        let from = try parseTimestampParameter(named: "from", in: parameters) ?? until - .seconds(3600)
        guard from < until else { throw Problem.invalid(at: "?from", "must be earlier than until (\(until.rfc3339))") }
        var resolution: HistoryResolution = until - from <= .seconds(25 * 3600) ? .minute : .quarter
        if let text = parameters["step"] {
            guard let requestedResolution = Int64(text).flatMap({ HistoryResolution(rawValue: $0) }) else {
                throw Problem.invalid(at: "?step", "must be 60, 900 or 3600 seconds, got \(quoted(text))")
            }
            resolution = requestedResolution
        }
        var query = HistoryQuery(
            from: from, until: until, resolution: resolution,
            taskType: try parseNameFilter(named: "task_type", in: parameters),
            queue: try parseNameFilter(named: "queue", in: parameters))
        if let text = parameters["by"] {
            query.by = HistoryQuery.Dimension(rawValue: text)
            if query.by == nil { throw Problem.invalid(at: "?by", "must be task_type or queue, got \(quoted(text))") }
        }
        guard query.intervalCount <= Limits.historyQueryIntervals else {
            throw Problem.invalid(
                at: "?from",
                "would produce \(query.intervalCount) rows, but the limit is \(Limits.historyQueryIntervals); use a shorter range or a larger step"
            )
        }
        return query
    }

    /// Handles `GET /api/archive`.
    func handleListArchive(_ request: APIRequest) async throws -> Response {
        var parameters = try request.parseQuery(
            allowing: ["text", "status", "queue", "task_type", "since", "until", "limit", "cursor"],
            orPrefix: Self.metadataPrefix)
        let range = try parseTimeRange(parameters)
        // In this route, `since` and `until` filter by finish time. Remove both before calling `parseTaskQuery`, which
        // would treat them as filters on the submission time.
        parameters["since"] = nil
        parameters["until"] = nil
        let (text, cursor) = (parameters.removeValue(forKey: "text"), parameters.removeValue(forKey: "cursor"))
        guard text?.utf8.count ?? 0 <= Limits.archiveSearchTextBytes else {
            throw Problem.invalid(at: "?text", "must be at most \(Limits.archiveSearchTextBytes) bytes")
        }
        let filter = try parseTaskQuery(parameters)
        guard filter.statuses.allSatisfy(\.isFinal) else {
            throw Problem.invalid(
                at: "?status",
                "must be one or more of completed, failed, cancelled, expired; the archive contains only finished tasks"
            )
        }
        var query = ArchiveQuery(text: text, limit: filter.limit)
        query.statuses = filter.statuses.reduce(0) { $0 | 1 << UInt64($1.rawValue) }
        (query.taskType, query.queue) = (filter.taskType, filter.queue)
        query.labels = filter.labels.map { ArchiveEntry.Label(key: $0.key, value: $0.value) }
        if let cursor {
            guard let key = ArchiveEntry.Key(cursor) else {
                throw Problem.invalid(
                    at: "?cursor", "must be the next_cursor of a previous page, got \(quoted(cursor))")
            }
            query.before = key
        }
        if let until = range.until {
            let end = ArchiveEntry.Key(finishedAt: until)
            query.before = min(query.before ?? end, end)
        }
        var report = await service.history.archivedTasks(matching: query)
        // The page is sorted by finish time, newest first. Drop the tasks that finished before `since`, and stop paging
        // once the cursor passes that time.
        if let since = range.since {
            report.page.tasks.removeAll { $0.key.finishedAt < since }
            if let next = report.page.next, next.finishedAt < since { report.page.next = nil }
        }
        return jsonResponse(ArchivePageDocument(report), reservingBytes: 32 << 10)
    }
}

extension Limits {
    /// The maximum length of an archive search string, in bytes.
    static let archiveSearchTextBytes = 256
}

extension Schemas {
    static let historySchemas: [String: JSONValue] = [
        "Past": MetricsHistoryDocument.objectSchema,
        "HistoryAnswer": ["anyOf": [reference(toSchema: "History"), reference(toSchema: "Past")]],
        "EndedTasks": ArchivePageDocument.objectSchema,
    ]
}
