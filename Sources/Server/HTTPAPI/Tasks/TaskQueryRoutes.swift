import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

/// The routes that read or cancel tasks, selected by ID or by a filter.
enum TaskQueryRoutes {
    static let list = Route(
        method: .get, path: "/api/tasks", aliases: ["/tasks"], scope: .read, patternCheck: .filter,
        operation: Operation(
            id: "listTasks", summary: "List tasks across the cluster, newest first, without payloads and results.",
            parameters: taskFilters(among: TaskStatus.allCases) + [idsParameter, awaitingApprovalParameter]
                + Operation.Parameter.pagination(of: "Tasks"),
            responses: [.init(status: 200, description: "A page of tasks.", schema: "TaskList")],
            problems: [.invalidInput]),
        handler: { try await $0.handleListTasks($1) })

    static let cancelMatching = Route(
        method: .delete, path: "/api/tasks", aliases: ["/tasks"], scope: .admin,
        operation: Operation(
            id: "cancelTasks",
            summary:
                "Cancel all unfinished tasks that match a filter, newest first. Running tasks are asked to stop.",
            parameters: taskFilters(among: TaskStatus.allCases.filter { !$0.isFinal }) + [
                .query(
                    "all", ["type": "boolean", "const": true],
                    "Cancel all unfinished tasks. Cannot be combined with a filter."),
                .query(
                    "dry_run", ["type": "boolean", "const": true],
                    "Count the matching tasks without cancelling them."),
                .query(
                    "cursor", ["type": "string", "format": "uuid"],
                    "The `next_cursor` of the previous response, to continue where that request stopped."),
            ],
            responses: [
                .init(
                    status: 200, description: "The number of tasks that were cancelled or asked to stop.",
                    schema: "Cancelled")
            ],
            problems: [.invalidInput]),
        handler: { try await $0.handleCancelTasks($1) })

    static let get = Route(
        method: .get, path: "/api/tasks/{id}", aliases: ["/tasks/{id}"], scope: .task, patternCheck: .inHandler,
        operation: Operation(
            id: "getTask", summary: "Get a task, optionally waiting for it to finish.",
            parameters: [.id, .wait, atParameter, .prefer],
            responses: [.init(status: 200, description: "The task.", schema: "Task")],
            problems: [.notFound, .resultExpired, .invalidInput, .unavailable]),
        handler: { try await $0.handleGetTask($1) })

    static let cancel = Route(
        method: .delete, path: "/api/tasks/{id}", aliases: ["/tasks/{id}"], scope: .submit, patternCheck: .task,
        operation: Operation(
            id: "cancelTask", summary: "Cancel a task. A running task is asked to stop.",
            parameters: [.id],
            responses: [
                .init(status: 200, description: "The task was cancelled.", schema: "Task"),
                .init(
                    status: 202, description: "The task is running, and its worker was asked to stop it.",
                    schema: "Task"),
            ],
            problems: [.notFound, .alreadyFinished, .unavailable]),
        handler: { try await $0.handleCancelTask($1) })

    private static func taskFilters(among statuses: [TaskStatus]) -> [Operation.Parameter] {
        [
            .query(
                "status",
                ["type": "array", "items": Schemas.stringEnum(TaskStatus.filterNames(of: statuses)), "minItems": 1],
                "Only tasks with one of these comma-separated statuses. `running` is an alias of `processing`."),
            .query("queue", ["type": "string"], "Only tasks in this queue."),
            .query("task_type", ["type": "string"], "Only tasks of this type."),
            .query("schedule", ["type": "string"], "Only tasks submitted by this schedule."),
            metadataParameter, .text,
            .query(
                "in", Schemas.stringEnum(["payload"]),
                "Also search task payloads for the value of the `text` parameter."),
            .query("waiting", Schemas.waitReason, "Only tasks that are waiting for this reason."),
            .query("workflow", Schemas.uuid, "Only tasks in this workflow."), .group,
        ] + Operation.Parameter.submissionTimeRange(of: "tasks")
    }

    private static let awaitingApprovalParameter = Operation.Parameter.query(
        "awaiting_approval", ["type": "boolean", "const": true],
        "Only apus.wait tasks that can be completed or failed now. Excludes signals and tasks blocked by dependencies.")
    private static let idsParameter = Operation.Parameter.query(
        "ids", ["type": "array", "items": Schemas.uuid, "minItems": 1, "maxItems": .integer(Int64(Limits.listedIDs))],
        "Only tasks with these comma-separated IDs. This is a direct lookup, so it is faster than a search.")
    private static let atParameter = Operation.Parameter(
        name: "at", location: "query", schema: ["type": "string", "format": "date-time"],
        description: "Return the task as it was at this time, reconstructed from its "
            + "history, with `node` set to null. Cannot be combined with `wait`.")
    private static let metadataParameter = Operation.Parameter(
        name: "metadata.KEY", location: "query", schema: ["type": "string"],
        description: "Only tasks whose metadata has this value for KEY. If several keys are given, all must match.")
}

extension Operation.Parameter {
    static let text = query(
        "text", Schemas.searchedText,
        "Only tasks whose type, queue, ID, error, metadata, workflow, keys or submitter contain this string (case-insensitive)."
    )
    static let group = query(
        "group", Schemas.errorGroup, "Only tasks whose last error belongs to this error group (see /api/errors).")
}

extension API {
    /// Handles `GET /api/tasks/{id}`.
    func handleGetTask(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        let query = try request.parseQuery(allowing: ["wait", "at"])
        if restrictedToken != nil, let parent = try await redactedParentOutcome(id) { return jsonResponse(parent) }
        if let time = query["at"] {
            return try await handleGetTaskAtTime(id, at: time, omitsWait: query["wait"] == nil)
        }
        let wait = try RequestedWait.parse(query: query["wait"], prefer: request.headers[values: .prefer])
        switch await fetchTaskWithEarlyResponse(id, wait, request) {
        case .found(let task):
            var headers: HTTPFields = [:]
            wait?.addPreferenceApplied(to: &headers)
            let document = TaskDocument(task, callbackStatus: await callbackStatus(of: task)?.name)
            return jsonResponse(document, headers: headers, reserving: estimatedDocumentSize(of: task))
        case .archived(let document):
            var headers: HTTPFields = [:]
            wait?.addPreferenceApplied(to: &headers)
            return try archivedDocumentResponse(document, id, headers)
        case .unknown: throw taskNotFoundProblem(id)
        case .expired:
            throw Problem(
                .resultExpired,
                "task \(id) has finished and is no longer stored; its result_ttl passed, or it was purged or evicted",
                id: id)
        case .unavailable(let reason): throw Problem.unavailable(reason)
        }
    }

    /// Returns the status of the task that delivers this task's webhook. Nil if there is no such task or it cannot be
    /// found.
    private func callbackStatus(of task: TaskSnapshot) async -> TaskStatus? {
        guard let id = task.webhookTaskID, case .found(let delivery) = await service.tasks.task(id, wait: nil) else {
            return nil
        }
        return delivery.status
    }

    /// Fetches a task like `fetchTask`, but lets the response start early during a long wait, once the task is known to
    /// exist.
    private func fetchTaskWithEarlyResponse(_ id: TaskID, _ wait: RequestedWait?, _ request: APIRequest) async
        -> TaskLookup
    {
        // The first lookup ends before the connection's first keep-alive, which needs the early response.
        let first = keepAliveInterval * 2 / 3
        guard var wait, wait.duration > first else { return await fetchTask(id, wait, request) }
        let remainingWait = wait.duration - first
        var headers: HTTPFields = [:]
        wait.addPreferenceApplied(to: &headers)
        wait.duration = first
        let lookup = await fetchTask(id, wait, request)
        switch lookup {
        case .found(let task) where !task.status.isFinal:
            request.allowEarlyResponse(with: jsonResponse(TaskDocument(task, isSummary: true), headers: headers))
        case .found, .archived, .expired: return lookup
        case .unknown, .unavailable: break
        }
        guard !request.client.hasLeft else { return lookup }
        wait.duration = remainingWait
        return await fetchTask(id, wait, request)
    }

    func fetchTask(_ id: TaskID, _ wait: RequestedWait?, _ request: APIRequest) async -> TaskLookup {
        // Twice the size is reserved: for the result itself, and for the document that contains it.
        let hasCapacity = { @Sendable [client = request.client] bytes in await client.reserveResponseBytes(2 * bytes) }
        guard let wait else { return await service.tasks.task(id, wait: nil, hasCapacity: hasCapacity) }
        let lookup = await runUntilClientDisconnects(request.client) { [service] in
            await service.tasks.task(id, wait: wait.duration, hasCapacity: hasCapacity)
        }
        return authorizationProblem(for: .task).map { .unavailable($0.document.detail) } ?? lookup
    }

    /// Returns a response with a document from the registry. The document is validated first, because the registry is
    /// not trusted to hold valid JSON.
    func archivedDocumentResponse(_ document: [UInt8], _ id: TaskID, _ headers: HTTPFields) throws(Problem) -> Response
    {
        do {
            var parser = JSONPullParser(document, maximumDepth: 4 * Limits.jsonDepth)
            try parser.skipValue()
            try parser.expectEndOfInput()
        } catch {
            logger.error(
                "task record in Redis is not valid JSON", metadata: ["task": "\(id)", "offset": "\(error.offset)"])
            throw Problem(.internalError, "the record of task \(id) in Redis is corrupt", id: id)
        }
        return jsonResponse(RawJSON(document), headers: headers, reserving: document.count)
    }

    /// Returns the approximate size of the task's JSON document, in bytes.
    func estimatedDocumentSize(of task: TaskSnapshot) -> Int {
        1024 + task.spec.payload.count + (task.result?.count ?? 0)
    }

    /// Handles `GET /api/tasks`.
    func handleListTasks(_ request: APIRequest) async throws -> Response {
        let parameters = try request.parseQuery(
            allowing: Self.taskFilters + ["in", "ids", "awaiting_approval", "limit", "cursor"],
            orPrefix: Self.metadataPrefix)
        let query = try parseTaskQuery(parameters)
        let onlyApprovals = try parseFlag("awaiting_approval", parameters)
        let page = onlyApprovals ? await tasksAwaitingApproval(query) : await service.tasks.tasks(matching: query)
        return jsonResponse(TaskListDocument(page), reserving: 256 + 1024 * page.tasks.count)
    }

    /// Handles `DELETE /api/tasks`.
    func handleCancelTasks(_ request: APIRequest) async throws -> Response {
        let parameters = try request.parseQuery(
            allowing: Self.taskFilters + ["in", "cursor", "all", "dry_run"], orPrefix: Self.metadataPrefix)
        let isAll = try parseFlag("all", parameters)
        let isFiltered = parameters.keys.contains { Self.taskFilters.contains($0) || $0.hasPrefix(Self.metadataPrefix) }
        if isAll, isFiltered { throw Problem.invalid("?all", "cannot be combined with a filter") }
        guard isAll || isFiltered else {
            throw Problem.invalid(
                "?all",
                "must be true to cancel all unfinished tasks; otherwise filter by \(Self.taskFilters.joined(separator: ", "))"
            )
        }
        // An empty search string would match every task.
        guard parameters["text"] != "" else {
            throw Problem.invalid("?text", "must not be empty; use all=true to cancel all unfinished tasks")
        }
        var query = try parseTaskQuery(parameters)
        if let status = query.statuses.first(where: \.isFinal) {
            throw Problem.invalid(
                "?status", "cannot include \(status.name), because only unfinished tasks can be cancelled")
        }
        let isDryRun = try parseFlag("dry_run", parameters)
        // Counting is fast, and a dry run needs a single response, because partial results from several nodes could
        // overlap.
        if isDryRun { query.scanLimit = nil }
        return jsonResponse(
            CancelledDocument(await service.tasks.cancelAll(query, isDryRun: isDryRun), isDryRun: isDryRun))
    }

    func parseFlag(_ name: String, _ parameters: [String: String]) throws(Problem) -> Bool {
        guard let text = parameters[name] else { return false }
        guard text == "true" else {
            throw Problem.invalid("?\(name)", "must be true or omitted, got \(quoted(text))")
        }
        return true
    }

    func readPagination(_ parameters: [String: String], into query: inout TaskQuery) throws(Problem) {
        if let limit = parameters["limit"] {
            guard let limit = Int(limit), (1...Limits.pageTasks).contains(limit) else {
                throw Problem.invalid(
                    "?limit", "must be an integer from 1 to \(Limits.pageTasks), got \(quoted(limit))")
            }
            query.limit = limit
        }
        if let cursor = parameters["cursor"] {
            guard let id = TaskID(cursor) else {
                throw Problem.invalid("?cursor", "must be the next_cursor of a previous page, got \(quoted(cursor))")
            }
            query.before = id
        }
    }

    /// Handles `DELETE /api/tasks/{id}`.
    func handleCancelTask(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        try await requireWorkflowWithinPatterns(of: id)
        let gone = Problem(.alreadyFinished, "task \(id) has already finished and cannot be cancelled", id: id)
        switch try await mapLookupErrors(forTask: id, gone: gone, { try await service.tasks.cancel(id) }) {
        case .cancelled(let task): return jsonResponse(TaskDocument(task), reserving: estimatedDocumentSize(of: task))
        case .requested(let task):
            return jsonResponse(TaskDocument(task), status: .accepted, reserving: estimatedDocumentSize(of: task))
        case .finished(let task):
            throw Problem(
                .alreadyFinished,
                "task \(id) has already finished (status \(task.status.name)) and cannot be cancelled", id: id)
        }
    }
}
