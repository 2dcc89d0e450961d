import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

extension Route {
    static let tasks: [Route] = [
        Route(
            method: .post, path: "/api/tasks", aliases: ["/tasks"], scope: .submit, patternCheck: .inHandler,
            operation: Operation(
                id: "submitTask", summary: "Submit a task. The task is stored durably before the response is sent.",
                parameters: [.wait, .prefer, .idempotencyKey, .traceParent, .declared], body: "Submission",
                responses: [
                    .init(
                        status: 202, description: "The task was accepted. The Location header has its URL.",
                        schema: "Accepted"),
                    .init(
                        status: 200,
                        description:
                            "The task finished while the client waited, or the request repeats an "
                            + "earlier one with the same idempotency key (Idempotent-Replayed: true).",
                        schema: "Submitted"),
                ],
                problems: [
                    .malformedJSON, .malformedHeader, .contentTooLarge, .unsupportedMediaType, .invalidInput,
                    .unavailable, .unconfirmed, .diskFull, .keyConflict, .keyPending, .tooManyTaskTypes, .olderMember,
                ]),
            handler: { try await $0.handleSubmitTask($1) }),
        Route(
            method: .get, path: "/api/tasks", aliases: ["/tasks"], scope: .read, patternCheck: .filter,
            operation: Operation(
                id: "listTasks", summary: "List tasks across the cluster, newest first, without payloads and results.",
                parameters: taskFilters(among: TaskStatus.allCases) + [.ids, .awaitingApproval]
                    + Operation.Parameter.pagination(of: "Tasks"),
                responses: [.init(status: 200, description: "A page of tasks.", schema: "TaskList")],
                problems: [.invalidInput]),
            handler: { try await $0.handleListTasks($1) }),
        Route(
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
            handler: { try await $0.handleCancelTasks($1) }),
        Route(
            method: .post, path: "/api/tasks/batch", aliases: ["/tasks/batch"], scope: .submit,
            patternCheck: .inHandler,
            operation: Operation(
                id: "submitBatch",
                summary: "Submit up to \(Limits.batchTasks) tasks. Each is accepted or rejected individually.",
                parameters: [.traceParent, .declared], body: "Batch", acceptsNDJSON: true,
                responses: [
                    .init(status: 202, description: "All tasks were accepted.", schema: "BatchResult"),
                    .init(status: 207, description: "At least one task was rejected.", schema: "BatchResult"),
                ],
                problems: [
                    .malformedJSON, .malformedHeader, .contentTooLarge, .unsupportedMediaType, .invalidInput,
                    .tooManyTaskTypes,
                ]),
            handler: { try await $0.handleSubmitBatch($1) }),
        Route(
            method: .get, path: "/api/tasks/{id}", aliases: ["/tasks/{id}"], scope: .task, patternCheck: .inHandler,
            operation: Operation(
                id: "getTask", summary: "Get a task, optionally waiting for it to finish.",
                parameters: [.id, .wait, .at, .prefer],
                responses: [.init(status: 200, description: "The task.", schema: "Task")],
                problems: [.notFound, .resultExpired, .invalidInput, .unavailable]),
            handler: { try await $0.handleGetTask($1) }),
        Route(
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
            handler: { try await $0.handleCancelTask($1) }),
    ]

    private static func taskFilters(among statuses: [TaskStatus]) -> [Operation.Parameter] {
        [
            .query(
                "status",
                ["type": "array", "items": Schemas.stringEnum(TaskStatus.filterNames(of: statuses)), "minItems": 1],
                "Only tasks with one of these comma-separated statuses. `running` is an alias of `processing`."),
            .query("queue", ["type": "string"], "Only tasks in this queue."),
            .query("task_type", ["type": "string"], "Only tasks of this type."),
            .query("schedule", ["type": "string"], "Only tasks submitted by this schedule."),
            .metadata, .text,
            .query(
                "in", Schemas.stringEnum(["payload"]),
                "Also search task payloads for the value of the `text` parameter."),
            .query("waiting", Schemas.waitReason, "Only tasks that are waiting for this reason."),
            .query("workflow", Schemas.uuid, "Only tasks in this workflow."), .group,
        ] + Operation.Parameter.submissionTimeRange(of: "tasks")
    }
}

extension Operation.Parameter {
    static let text = query(
        "text", Schemas.searchedText,
        "Only tasks whose type, queue, ID, error, metadata, workflow, keys or submitter contain this string (case-insensitive)."
    )
    static let group = query(
        "group", Schemas.errorGroup, "Only tasks whose last error belongs to this error group (see /api/errors).")
    fileprivate static let awaitingApproval = query(
        "awaiting_approval", ["type": "boolean", "const": true],
        "Only apus.wait tasks that can be completed or failed now. Excludes signals and tasks blocked by dependencies.")
    fileprivate static let ids = query(
        "ids", ["type": "array", "items": Schemas.uuid, "minItems": 1, "maxItems": .integer(Int64(Limits.listedIDs))],
        "Only tasks with these comma-separated IDs. This is a direct lookup, so it is faster than a search.")
    fileprivate static let wait = Self(
        name: "wait", location: "query", schema: ["type": "number", "minimum": 0, "maximum": 60],
        description: "Wait up to this many seconds for the task to finish.")
    fileprivate static let at = Self(
        name: "at", location: "query", schema: ["type": "string", "format": "date-time"],
        description: "Return the task as it was at this time, reconstructed from its "
            + "history, with `node` set to null. Cannot be combined with `wait`.")
    fileprivate static let prefer = Self(
        name: "Prefer", location: "header", schema: ["type": "string", "examples": ["wait=20"]],
        description: "`wait=SECONDS` (RFC 7240) waits up to 60 seconds for the task to "
            + "finish. The Preference-Applied response header has the value used.")
    fileprivate static let metadata = Self(
        name: "metadata.KEY", location: "query", schema: ["type": "string"],
        description: "Only tasks whose metadata has this value for KEY. If several keys are given, all must match.")
}

extension API {
    /// Handles `POST /api/tasks`: parses and submits one task, and optionally waits for the task to finish.
    func handleSubmitTask(_ request: APIRequest) async throws -> Response {
        let query = try request.parseQuery(allowing: ["wait"])
        let wait = try RequestedWait.parse(query: query["wait"], prefer: request.headers[values: .prefer])
        let key = try idempotencyKey(from: request)
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        var spec = try parseSubmission(request.body, key)
        TraceParent(of: request.headers)?.addToMetadata(of: &spec)
        caller?.applyIdentity(to: &spec)
        if restrictedToken != nil, let problem = await patternViolation(in: spec) { throw problem }
        try await declareTypes(of: request)
        let outcomes = await submitTasks([spec], requestBody: request.body)
        guard case .accepted(let accepted) = outcomes.first else {
            guard case .rejected(let rejection) = outcomes.first else {
                throw Problem(
                    .internalError,
                    "an internal error occurred, and the task may have been accepted; check the task list before resubmitting"
                )
            }
            throw submissionProblem(for: rejection, taskType: spec.type)
        }
        var headers: HTTPFields = [.location: "/api/tasks/\(accepted.id)"]
        wait?.addPreferenceApplied(to: &headers)
        if accepted.isRepeated { headers[.idempotentReplayed] = "true" }
        if let wait {
            if wait.duration > keepAliveInterval * 3 {
                // The status code depends on whether the task finishes, so it is sent as late as proxies tolerate.
                let early = jsonResponse(
                    AcceptedDocument(accepted, of: spec), status: accepted.isRepeated ? .ok : .accepted,
                    headers: headers)
                request.allowEarlyResponse(with: early, afterKeepAliveIntervals: 3)
            }
            switch await fetchTask(accepted.id, wait, request) {
            case .found(let task) where task.status.isFinal:
                return jsonResponse(TaskDocument(task), headers: headers, reserving: estimatedDocumentSize(of: task))
            case .archived(let document): return try archivedDocumentResponse(document, accepted.id, headers)
            // The task was accepted, even if its current state is unavailable.
            case .found, .unknown, .expired, .unavailable: break
            }
        }
        guard accepted.isRepeated else {
            return jsonResponse(AcceptedDocument(accepted, of: spec), status: .accepted, headers: headers)
        }
        var repeated = accepted
        switch await fetchTask(accepted.id, nil, request) {
        case .found(let task) where task.status.isFinal:
            return jsonResponse(TaskDocument(task), headers: headers, reserving: estimatedDocumentSize(of: task))
        case .found(let task): repeated.status = task.status
        case .archived(let document): return try archivedDocumentResponse(document, accepted.id, headers)
        // The task was accepted earlier, even if its current state is unavailable.
        case .unknown, .expired, .unavailable: break
        }
        return jsonResponse(AcceptedDocument(repeated, of: spec), headers: headers)
    }

    /// Returns the value of the `Idempotency-Key` header. The value can be a quoted string (RFC 9651), as the IETF
    /// draft specifies, or the bare key that most clients send.
    func idempotencyKey(from request: APIRequest) throws(Problem) -> String? {
        guard var key = request.headers[.idempotencyKey] else { return nil }
        if key.utf8.count >= 2, key.hasPrefix("\""), key.hasSuffix("\"") { key = String(key.dropFirst().dropLast()) }
        guard (1...Limits.keyBytes).contains(key.utf8.count) else {
            throw Problem.invalid(
                "Idempotency-Key", "must be 1 to \(Limits.keyBytes) bytes long, got \(key.utf8.count)")
        }
        return key
    }

    private func parseSubmission(_ body: [UInt8], _ key: String?) throws(Problem) -> TaskSpec {
        let outcome: SubmissionParser.Outcome
        do {
            var parser = JSONPullParser(body)
            outcome = try SubmissionParser.parse(&parser, now: clock(), key: key, settings: service.settings.lastSeen)
            try parser.finish()
        } catch {
            throw Problem.malformed(error)
        }
        switch outcome {
        case .spec(let spec): return spec
        case .invalid(let errors): throw Problem.invalid(errors)
        }
    }

    func rejectIdempotencyKeyHeader(in request: APIRequest) throws(Problem) {
        guard request.headers[.idempotencyKey] == nil else {
            throw Problem.invalid(
                "Idempotency-Key", "is not allowed on a batch; set \"idempotency_key\" on each task instead")
        }
    }

    func submissionProblem(for rejection: SubmissionRejection, taskType: String) -> Problem {
        switch rejection {
        case .full(let retryAfter):
            Problem(
                .full, "no node has capacity for more tasks; try again in \(retryAfter)s",
                headers: [.retryAfter: String(retryAfter)])
        case .keysFull(let home, let retryAfter):
            Problem(
                .full,
                "\(home) is responsible for this idempotency key and has no capacity for more keys; try "
                    + "again in \(retryAfter)s, use a shorter \"idempotency_window\", or raise --max-queued-bytes",
                headers: [.retryAfter: String(retryAfter)])
        case .diskFull(let disks):
            Problem(
                .diskFull,
                "no node has disk space for more tasks; free up space in "
                    + disks.map { "\($0.directory) on \($0.node)" }.joined(separator: ", ")
                    + "; accepted tasks are safe and keep running, and submissions resume automatically")
        case .queueFull(let queue, let limit, let retryAfter):
            Problem(
                .full,
                "queue \(quoted(queue)) is full\(limit.text); try again in \(retryAfter)s",
                headers: [.retryAfter: String(retryAfter)])
        case .unavailable(let reason): .unavailable(reason)
        case .unknownNestedType(let type, let nearest): .unknownTaskType(type, nearest: nearest, at: "/payload")
        case .unknownTaskType(let nearest): .unknownTaskType(taskType, nearest: nearest, at: "/task_type")
        case .unknownParents(let positions):
            Problem(
                .invalidInput, "the task depends on tasks that do not exist; nothing was accepted",
                errors: positions.map { position in
                    ProblemDocument.Item(
                        pointer: "/depends_on/\(position)",
                        detail: "refers to a task that does not exist or whose result_ttl has passed")
                })
        // The task ID is withheld, because it would let the caller read a task that may belong to another client.
        case .keyConflict where restrictedToken != nil || caller?.token.scopes.implied.contains(.read) == false:
            Problem(
                .keyConflict,
                "this idempotency key was already used for a different request or with "
                    + "another API token; use a new key for a new task; nothing was accepted")
        case .keyConflict(let id):
            Problem(
                .keyConflict,
                "this idempotency key was already used for a different request "
                    + "(task \(id)); use a new key for a new task; nothing was accepted", id: id,
                headers: [.location: "/api/tasks/\(id)"])
        case .callbackUnsigned: .callbackUnsigned
        case .olderMember(let node):
            Problem(
                .olderMember,
                "\(node) runs an older version that does not support this request; upgrade it first; nothing was changed"
            )
        case .late: .invalid("/expires_at", SubmissionParser.notInFutureMessage(at: clock()))
        case .keyPending:
            Problem(
                .keyPending,
                "another request with this idempotency key is still in progress; send the same request again in 1s",
                headers: [.retryAfter: "1"])
        case .unconfirmed(let id):
            Problem(
                .unconfirmed,
                "the task's owner did not respond in time, so the task may have been accepted; check /api/tasks/\(id) before resubmitting",
                id: id, headers: [.location: "/api/tasks/\(id)"])
        }
    }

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

    private func fetchTask(_ id: TaskID, _ wait: RequestedWait?, _ request: APIRequest) async -> TaskLookup {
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
            try parser.finish()
        } catch {
            logger.error(
                "task record in Redis is not valid JSON", metadata: ["task": "\(id)", "offset": "\(error.offset)"])
            throw Problem(.internalError, "the record of task \(id) in Redis is corrupt", id: id)
        }
        return jsonResponse(RawJSON(document), headers: headers, reserving: document.count)
    }

    /// Returns the approximate size of the task's JSON document, in bytes.
    private func estimatedDocumentSize(of task: TaskSnapshot) -> Int {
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

extension QueueBounds {
    fileprivate var text: String {
        let tasks = length.map { $0 == 1 ? "1 unfinished task" : "\($0) unfinished tasks" }
        let parts = [tasks, bytes.map { "\($0) bytes" }].compactMap { $0 }
        return parts.isEmpty ? "" : " (limit: \(parts.joined(separator: " and ")))"
    }
}
