import ApusAPIModel
import ApusPast
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWebServer

extension Route {
    static let past: [Route] = [
        Route(
            method: .get, path: "/api/tasks/ended", scope: .read, patterns: .filter,
            operation: Operation(
                id: "listEndedTasks",
                summary:
                    "The register: tasks that have ended, also those that no ledger has any more. The newest end first.",
                parameters: [
                    .query(
                        "text", ["type": "string", "maxLength": .integer(Int64(Limits.endedTextBytes))],
                        "A part of type, queue, metadata, keys, worker, submitter or error, in either case; or the beginning of "
                            + "the id of the task or its workflow."),
                    .query(
                        "status", ["type": "array", "items": Schemas.ends, "minItems": 1],
                        "Only tasks in one of these, separated by commas."),
                    .query("queue", ["type": "string"], "Only tasks of this queue."),
                    .query("task_type", ["type": "string"], "Only tasks of this type."),
                    .query(
                        "metadata.KEY", ["type": "string"], "Only tasks with this value under KEY in their metadata."),
                    Operation.Parameter.page(of: "Tasks")[0],
                    .query(
                        "cursor", ["type": "string", "pattern": "^[0-9]{1,14}_[0-9a-f-]{36}$"],
                        "next_cursor of the page before."),
                ],
                answers: [.init(status: 200, description: "A page.", schema: "EndedTasks")], problems: [.invalidInput]),
            handler: { try await $0.ended($1) })
    ]
}

extension Operation.Parameter {
    /// Those of `GET /api/history` that ask for rows.
    static let ofSpan: [Self] = [
        .query("from", Schemas.time, "Start of the time range. Defaults to one hour before `until`."),
        .query("until", Schemas.time, "End of the time range, exclusive. Defaults to now."),
        .query(
            "step", ["type": "integer", "enum": .array(PastStep.allCases.map { .integer($0.rawValue) })],
            "Seconds per row. Defaults to 60 for ranges up to 25 hours, otherwise "
                + "900. One-minute rows are kept for a day, and longer rows for a week."),
        .query("task_type", ["type": "string"], "Only tasks of this type."),
        .query("queue", ["type": "string"], "Only tasks in this queue."),
        .query(
            "by", Schemas.words(PastQuery.Dimension.allCases.map(\.rawValue)),
            "The dimension by which to group `totals`."),
    ]
}

extension API {
    /// `GET /api/history` with any of `ofSpan`.
    func past(_ parameters: [String: String]) async throws -> Response {
        let query = try pastQuery(parameters)
        try requireWithinPatterns(filter: parameters)
        var report = await service.past(query)
        if let token = confined {
            report.marks = report.marks.map { mark in
                PastMark(
                    mark.kind, key: mark.key, text: mark.text, at: mark.at,
                    taskTypes: mark.taskTypes.filter(token.covers(type:)))
            }
        }
        let mayRead = caller.map { !$0.token.scopes.implied.isDisjoint(with: Scope.read.holders) } ?? true
        return json(PastDocument(report, for: query, showsErrors: mayRead), reserving: 64 << 10)
    }

    private func pastQuery(_ parameters: [String: String]) throws(Problem) -> PastQuery {
        guard parameters["seconds"] == nil else {
            throw Problem.invalid(
                "?seconds", "cannot be combined with other parameters; use from and until for a time range")
        }
        let until = try time("until", parameters) ?? clock() + .milliseconds(1)
        let from = try time("from", parameters) ?? until - .seconds(3600)
        guard from < until else { throw Problem.invalid("?from", "must be earlier than until (\(until.rfc3339))") }
        var step: PastStep = until - from <= .seconds(25 * 3600) ? .minute : .quarter
        if let text = parameters["step"] {
            guard let said = Int64(text).flatMap({ PastStep(rawValue: $0) }) else {
                throw Problem.invalid("?step", "must be 60, 900 or 3600 seconds, got \(quoted(text))")
            }
            step = said
        }
        var query = PastQuery(
            from: from, until: until, step: step, taskType: try name("task_type", parameters),
            queue: try name("queue", parameters))
        if let text = parameters["by"] {
            query.by = PastQuery.Dimension(rawValue: text)
            if query.by == nil { throw Problem.invalid("?by", "must be task_type or queue, got \(quoted(text))") }
        }
        guard query.steps <= Limits.pastSteps else {
            throw Problem.invalid(
                "?from",
                "would produce \(query.steps) rows, but the limit is \(Limits.pastSteps); use a shorter range or a larger step"
            )
        }
        return query
    }

    /// `GET /api/tasks/ended`
    func ended(_ request: APIRequest) async throws -> Response {
        var parameters = try request.query(
            ["text", "status", "queue", "task_type", "limit", "cursor"], andAnyAfter: Self.metadataPrefix)
        let (text, cursor) = (parameters.removeValue(forKey: "text"), parameters.removeValue(forKey: "cursor"))
        guard text?.utf8.count ?? 0 <= Limits.endedTextBytes else {
            throw Problem.invalid("?text", "must be at most \(Limits.endedTextBytes) bytes")
        }
        let filter = try taskQuery(parameters)
        guard filter.statuses.allSatisfy(\.isFinal) else {
            throw Problem.invalid(
                "?status",
                "must be one or more of completed, failed, cancelled, expired; the archive contains only finished tasks"
            )
        }
        var query = EndedQuery(text: text, limit: filter.limit)
        query.statuses = filter.statuses.reduce(0) { $0 | 1 << UInt64($1.rawValue) }
        (query.taskType, query.queue) = (filter.taskType, filter.queue)
        query.labels = filter.labels.map { EndedTask.Label(key: $0.key, value: $0.value) }
        if let cursor {
            guard let key = EndedTask.Key(cursor) else {
                throw Problem.invalid("?cursor", "must be the next_cursor of a previous page, got \(quoted(cursor))")
            }
            query.before = key
        }
        return json(EndedDocument(await service.ended(query)), reserving: 32 << 10)
    }
}

extension Limits {
    /// What the register is searched for.
    static let endedTextBytes = 256
}
