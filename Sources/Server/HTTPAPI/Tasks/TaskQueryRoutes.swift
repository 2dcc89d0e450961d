import ApusAPIModel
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
            parameters: taskFilterParameters(allowedStatuses: TaskStatus.allCases) + [
                idsParameter, awaitingApprovalParameter,
            ]
                + Operation.Parameter.paginationParameters(forListOf: "Tasks"),
            responses: [.init(status: 200, description: "A page of tasks.", schema: "TaskList")],
            problems: [.invalidInput]),
        handler: { try await $0.handleListTasks($1) })

    static let cancelMatching = Route(
        method: .delete, path: "/api/tasks", aliases: ["/tasks"], scope: .admin,
        operation: Operation(
            id: "cancelTasks",
            summary:
                "Cancel all unfinished tasks that match a filter, newest first. Running tasks are asked to stop.",
            parameters: taskFilterParameters(allowedStatuses: TaskStatus.allCases.filter { !$0.isFinal }) + [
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
            problems: [.notFound, .alreadyFinished, .unavailable, .unconfirmed]),
        handler: { try await $0.handleCancelTask($1) })

    private static func taskFilterParameters(allowedStatuses: [TaskStatus]) -> [Operation.Parameter] {
        [
            .query(
                "status",
                [
                    "type": "array", "items": Schemas.stringEnum(TaskStatus.statusFilterValues(for: allowedStatuses)),
                    "minItems": 1,
                ],
                "Only tasks with one of these comma-separated statuses. `ready` is an alias of `pending`, and `running` of `processing`."
            ),
            .query(
                "in", Schemas.stringEnum(["payload"]),
                "Also search task payloads for the value of the `text` parameter."),
            .query("waiting", Schemas.waitReason, "Only tasks that are waiting for this reason."),
        ] + Operation.Parameter.commonFilters + Operation.Parameter.submissionTimeParameters(describing: "tasks")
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
}

extension Operation.Parameter {
    /// `API.commonFilters` and `metadata.KEY`, without the times.
    static let commonFilters: [Self] = [
        .query("queue", ["type": "string"], "Only tasks in this queue."),
        .query("task_type", ["type": "string"], "Only tasks of this type."),
        .query("fairness_key", ["type": "string", "minLength": 1], "Only tasks with exactly this fairness key."),
        .query("ordering_key", ["type": "string", "minLength": 1], "Only tasks with exactly this ordering key."),
        .query(
            "metadata.KEY", ["type": "string"],
            "Only tasks whose metadata has this value for KEY. If several keys are given, all must match."),
        .query("schedule", ["type": "string"], "Only tasks submitted by this schedule."),
        .query("workflow", Schemas.uuid, "Only tasks in this workflow."),
        .query(
            "error", ["type": "string"],
            "Only tasks whose last error has this type, contains this text, or belongs to the group with this `message`."
        ),
        .group, .text,
    ]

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
        if restrictedToken != nil, let parent = try await onPool({ try await redactedDocument(ofParentTask: id) }) {
            return await onPool { jsonResponse(parent) }
        }
        if let time = query["at"] {
            return try await onPool {
                try await handleGetTaskAtTime(id, at: time, isWaitParameterAbsent: query["wait"] == nil)
            }
        }
        let wait = try RequestedWait.parse(
            waitParameter: query["wait"], preferHeaders: request.headers[values: .prefer])
        var headers: HTTPFields = [:]
        wait?.addPreferenceAppliedHeader(to: &headers)
        switch await fetchTaskAllowingEarlyResponse(id, wait: wait, for: request) {
        case .found(let task):
            let (status, size) = (await callbackStatus(of: task), estimatedDocumentSize(of: task))
            return await onPool(ifLarge: size) {
                jsonResponse(TaskDocument(task, callbackStatus: status?.name), headers: headers, reservingBytes: size)
            }
        case .archived(let document):
            return try await onPool(ifLarge: document.count) {
                try archivedDocumentResponse(document, taskID: id, headers: headers)
            }
        case .unknown: throw taskNotFoundProblem(for: id)
        case .expired:
            throw Problem(
                .resultExpired,
                "task \(id) has finished and is no longer stored; its result_ttl passed, or it was purged or evicted",
                id: id)
        case .unavailable(let reason): throw Problem.unavailable(reason)
        }
    }

    /// Leaves the event loop for an operation on that many bytes, if they could stall it.
    func onPool<Value: Sendable>(ifLarge byteCount: Int = .max, _ operation: () async throws -> Value) async rethrows
        -> Value
    {
        guard byteCount > APILimits.inlineBodyBytes, let poolExecutor else { return try await operation() }
        return try await withTaskExecutorPreference(poolExecutor) { try await operation() }
    }

    /// Returns the status of the task that delivers this task's webhook. Nil if there is no such task or it cannot be
    /// found.
    private func callbackStatus(of task: TaskSnapshot) async -> TaskStatus? {
        guard let id = task.webhookTaskID, case .found(let delivery) = await service.tasks.task(id, wait: nil) else {
            return nil
        }
        return delivery.status
    }

    /// Fetches a task, optionally waiting for it to finish. During a long wait, the server may send the response
    /// headers early to keep the connection alive, but only after the task is known to exist.
    private func fetchTaskAllowingEarlyResponse(_ id: TaskID, wait: RequestedWait?, for request: APIRequest) async
        -> TaskLookup
    {
        // Split a long wait into two lookups. The first lookup confirms that the task exists, which allows the response
        // headers to be sent early. It must end before the first keep-alive is due, because keep-alives can only follow
        // those headers.
        let first = keepAliveInterval * 2 / 3
        guard var wait, wait.duration > first else { return await fetchTask(id, wait: wait, for: request) }
        let remainingWait = wait.duration - first
        var headers: HTTPFields = [:]
        wait.addPreferenceAppliedHeader(to: &headers)
        wait.duration = first
        let lookup = await fetchTask(id, wait: wait, for: request)
        switch lookup {
        case .found(let task) where !task.status.isFinal:
            request.allowEarlyResponse(with: jsonResponse(TaskDocument(task, isSummary: true), headers: headers))
        case .found, .archived, .expired: return lookup
        case .unknown, .unavailable: break
        }
        guard !request.client.hasLeft else { return lookup }
        wait.duration = remainingWait
        return await fetchTask(id, wait: wait, for: request)
    }

    func fetchTask(_ id: TaskID, wait: RequestedWait?, for request: APIRequest) async -> TaskLookup {
        // Reserve twice the result's size: once for the result itself, and once for the JSON document that contains it.
        let hasCapacity = { @Sendable [client = request.client] bytes in await client.tryReserveResponseBytes(2 * bytes)
        }
        guard let wait else { return await service.tasks.task(id, wait: nil, hasCapacityForBytes: hasCapacity) }
        let lookup = await runUntilClientDisconnects(request.client, on: loopExecutor) { [service] in
            await service.tasks.task(id, wait: wait.duration, hasCapacityForBytes: hasCapacity)
        }
        return authorizationProblem(for: .task).map { .unavailable($0.document.detail) } ?? lookup
    }

    /// Returns a response with a task or workflow document that was read from Redis. The document is validated first,
    /// because Redis is not trusted to hold valid JSON.
    func archivedDocumentResponse(_ document: [UInt8], taskID id: TaskID, headers: HTTPFields) throws(Problem)
        -> Response
    {
        do {
            var parser = JSONPullParser(document, maximumDepth: 4 * Limits.jsonDepth)
            try parser.skipValue()
            try parser.requireEndOfInput()
        } catch {
            logger.error(
                "task record in Redis is not valid JSON", metadata: ["task": "\(id)", "offset": "\(error.offset)"])
            throw Problem(.internalError, "the record of task \(id) in Redis is corrupt", id: id)
        }
        return jsonResponse(VerbatimJSON(document), headers: headers, reservingBytes: document.count)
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
        let onlyApprovals = try parseBooleanParameter(named: "awaiting_approval", in: parameters)
        try await reserveMemory(forPageOf: query, request: request)
        let page =
            onlyApprovals ? await tasksAwaitingApproval(matching: query) : await service.tasks.tasks(matching: query)
        return jsonResponse(TaskListDocument(page), reservingBytes: 256 + 1024 * page.tasks.count)
    }

    /// Handles `DELETE /api/tasks`.
    func handleCancelTasks(_ request: APIRequest) async throws -> Response {
        let parameters = try request.parseQuery(
            allowing: Self.taskFilters + ["in", "cursor", "all", "dry_run"], orPrefix: Self.metadataPrefix)
        let isAll = try parseBooleanParameter(named: "all", in: parameters)
        let isFiltered = parameters.keys.contains { Self.taskFilters.contains($0) || $0.hasPrefix(Self.metadataPrefix) }
        if isAll, isFiltered { throw Problem.invalid(at: "?all", "cannot be combined with a filter") }
        guard isAll || isFiltered else {
            throw Problem.invalid(
                at: "?all",
                "must be true to cancel all unfinished tasks; otherwise filter by \(Self.taskFilters.joined(separator: ", "))"
            )
        }
        try rejectEmptyFilters(ofBulkAction: parameters)
        var query = try parseTaskQuery(parameters)
        if let status = query.statuses.first(where: \.isFinal) {
            throw Problem.invalid(
                at: "?status", "cannot include \(status.name), because only unfinished tasks can be cancelled")
        }
        let isDryRun = try parseBooleanParameter(named: "dry_run", in: parameters)
        // A dry run only counts tasks, which is fast, so remove the scan limit. With a limit, the count would be split
        // over several responses, which could count a task twice.
        if isDryRun { query.scanLimit = nil }
        return jsonResponse(await service.tasks.cancelAll(query, isDryRun: isDryRun))
    }

    func parseBooleanParameter(named name: String, in parameters: [String: String]) throws(Problem) -> Bool {
        guard let text = parameters[name] else { return false }
        guard text == "true" else {
            throw Problem.invalid(at: "?\(name)", "must be true or omitted, got \(quoted(text))")
        }
        return true
    }

    func readPagination(_ parameters: [String: String], into query: inout TaskQuery) throws(Problem) {
        if let limit = parameters["limit"] {
            guard let limit = Int(limit), (1...Limits.pageTasks).contains(limit) else {
                throw Problem.invalid(
                    at: "?limit", "must be an integer from 1 to \(Limits.pageTasks), got \(quoted(limit))")
            }
            query.limit = limit
        }
        if let cursor = parameters["cursor"] {
            guard let id = TaskID(cursor) else {
                throw Problem.invalid(
                    at: "?cursor", "must be the next_cursor of a previous page, got \(quoted(cursor))")
            }
            query.before = id
        }
    }

    /// Handles `DELETE /api/tasks/{id}`.
    func handleCancelTask(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        try await requireTokenAllowsWorkflow(containing: id)
        let gone = Problem(.alreadyFinished, "task \(id) has already finished and cannot be cancelled", id: id)
        switch try await mapLookupErrors(forTask: id, ifNoLongerStored: gone, { try await service.tasks.cancel(id) }) {
        case .cancelled(let task):
            return jsonResponse(TaskDocument(task), reservingBytes: estimatedDocumentSize(of: task))
        case .requested(let task):
            return jsonResponse(TaskDocument(task), status: .accepted, reservingBytes: estimatedDocumentSize(of: task))
        case .finished(let task):
            throw Problem(
                .alreadyFinished,
                "task \(id) has already finished (status \(task.status.name)) and cannot be cancelled", id: id)
        }
    }
}
