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
            method: .post, path: "/api/tasks", aliases: ["/tasks"], scope: .submit, patterns: .own,
            operation: Operation(
                id: "submitTask", summary: "Submit a task. The task is stored durably before the response is sent.",
                parameters: [.wait, .prefer, .idempotencyKey, .traceParent, .declared], body: "Submission",
                answers: [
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
            handler: { try await $0.submit($1) }),
        Route(
            method: .get, path: "/api/tasks", aliases: ["/tasks"], scope: .read, patterns: .filter,
            operation: Operation(
                id: "listTasks", summary: "List tasks across the cluster, newest first, without payloads and results.",
                parameters: taskFilters(among: TaskStatus.allCases) + [.ids, .awaitingApproval]
                    + Operation.Parameter.page(of: "Tasks"),
                answers: [.init(status: 200, description: "A page of tasks.", schema: "TaskList")],
                problems: [.invalidInput]),
            handler: { try await $0.list($1) }),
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
                answers: [
                    .init(
                        status: 200, description: "The number of tasks that were cancelled or asked to stop.",
                        schema: "Cancelled")
                ],
                problems: [.invalidInput]),
            handler: { try await $0.cancelAll($1) }),
        Route(
            method: .post, path: "/api/tasks/batch", aliases: ["/tasks/batch"], scope: .submit, patterns: .own,
            operation: Operation(
                id: "submitBatch",
                summary: "Submit up to \(Limits.batchTasks) tasks. Each is accepted or rejected individually.",
                parameters: [.traceParent, .declared], body: "Batch", takesLines: true,
                answers: [
                    .init(status: 202, description: "All tasks were accepted.", schema: "BatchResult"),
                    .init(status: 207, description: "At least one task was rejected.", schema: "BatchResult"),
                ],
                problems: [
                    .malformedJSON, .malformedHeader, .contentTooLarge, .unsupportedMediaType, .invalidInput,
                    .tooManyTaskTypes,
                ]),
            handler: { try await $0.submitBatch($1) }),
        Route(
            method: .get, path: "/api/tasks/{id}", aliases: ["/tasks/{id}"], scope: .task, patterns: .own,
            operation: Operation(
                id: "getTask", summary: "Get a task, optionally waiting for it to finish.",
                parameters: [.id, .wait, .at, .prefer],
                answers: [.init(status: 200, description: "The task.", schema: "Task")],
                problems: [.notFound, .resultExpired, .invalidInput, .unavailable]),
            handler: { try await $0.get($1) }),
        Route(
            method: .delete, path: "/api/tasks/{id}", aliases: ["/tasks/{id}"], scope: .submit, patterns: .task,
            operation: Operation(
                id: "cancelTask", summary: "Cancel a task. A running task is asked to stop.",
                parameters: [.id],
                answers: [
                    .init(status: 200, description: "The task was cancelled.", schema: "Task"),
                    .init(
                        status: 202, description: "The task is running, and its worker was asked to stop it.",
                        schema: "Task"),
                ],
                problems: [.notFound, .alreadyFinished, .unavailable]),
            handler: { try await $0.cancel($1) }),
    ]

    private static func taskFilters(among statuses: [TaskStatus]) -> [Operation.Parameter] {
        [
            .query(
                "status",
                ["type": "array", "items": Schemas.words(TaskStatus.filterNames(of: statuses)), "minItems": 1],
                "Only tasks with one of these comma-separated statuses. `running` is an alias of `processing`."),
            .query("queue", ["type": "string"], "Only tasks in this queue."),
            .query("task_type", ["type": "string"], "Only tasks of this type."),
            .query("schedule", ["type": "string"], "Only tasks submitted by this schedule."),
            .metadata, .text,
            .query(
                "in", Schemas.words(["payload"]), "Also search task payloads for the value of the `text` parameter."),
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
        name: "wait", place: "query", schema: ["type": "number", "minimum": 0, "maximum": 60],
        description: "Wait up to this many seconds for the task to finish.")
    fileprivate static let at = Self(
        name: "at", place: "query", schema: ["type": "string", "format": "date-time"],
        description: "Return the task as it was at this time, reconstructed from its "
            + "history, with `node` set to null. Cannot be combined with `wait`.")
    fileprivate static let prefer = Self(
        name: "Prefer", place: "header", schema: ["type": "string", "examples": ["wait=20"]],
        description: "`wait=SECONDS` (RFC 7240) waits up to 60 seconds for the task to "
            + "finish. The Preference-Applied response header has the value used.")
    fileprivate static let metadata = Self(
        name: "metadata.KEY", place: "query", schema: ["type": "string"],
        description: "Only tasks whose metadata has this value for KEY. If several keys are given, all must match.")
}

extension API {
    /// `POST /api/tasks`
    func submit(_ request: APIRequest) async throws -> Response {
        let query = try request.query(["wait"])
        let wait = try Wait.parse(query: query["wait"], prefer: request.headers[values: .prefer])
        let key = try idempotencyKey(request)
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        var spec = try parse(request.body, key)
        TraceParent(of: request.headers)?.mark(&spec)
        caller?.mark(&spec)
        if confined != nil, let problem = await objection(to: spec) { throw problem }
        try await declareTypes(of: request)
        let outcomes = await submit([spec], of: request.body)
        guard case .accepted(let accepted) = outcomes.first else {
            guard case .refused(let refusal) = outcomes.first else {
                throw Problem(
                    .internalError,
                    "an internal error occurred, and the task may have been accepted; check the task list before resubmitting"
                )
            }
            throw problem(of: refusal, taskType: spec.type)
        }
        var headers: HTTPFields = [.location: "/api/tasks/\(accepted.id)"]
        wait?.apply(to: &headers)
        if accepted.isRepeated { headers[.idempotentReplayed] = "true" }
        if let wait {
            if wait.duration > quietTime * 3 {
                // Whether it has ended decides about the status: so that is sent as late as proxies bear.
                let early = json(
                    AcceptedDocument(accepted, of: spec), status: accepted.isRepeated ? .ok : .accepted,
                    headers: headers)
                request.mayBegin(with: early, afterQuietTimes: 3)
            }
            switch await lookUp(accepted.id, wait, request) {
            case .found(let task) where task.status.isFinal:
                return json(TaskDocument(task), headers: headers, reserving: size(of: task))
            case .archived(let document): return try archived(document, accepted.id, headers)
            // Accepted it is, whatever cannot be said of it now.
            case .found, .unknown, .expired, .unavailable: break
            }
        }
        guard accepted.isRepeated else {
            return json(AcceptedDocument(accepted, of: spec), status: .accepted, headers: headers)
        }
        var repeated = accepted
        switch await lookUp(accepted.id, nil, request) {
        case .found(let task) where task.status.isFinal:
            return json(TaskDocument(task), headers: headers, reserving: size(of: task))
        case .found(let task): repeated.status = task.status
        case .archived(let document): return try archived(document, accepted.id, headers)
        // Accepted it was, whatever cannot be said of it now.
        case .unknown, .expired, .unavailable: break
        }
        return json(AcceptedDocument(repeated, of: spec), headers: headers)
    }

    /// A structured string (RFC 9651), as the draft of the header wants it, or the bare key that most clients send.
    func idempotencyKey(_ request: APIRequest) throws(Problem) -> String? {
        guard var key = request.headers[.idempotencyKey] else { return nil }
        if key.utf8.count >= 2, key.hasPrefix("\""), key.hasSuffix("\"") { key = String(key.dropFirst().dropLast()) }
        guard (1...Limits.keyBytes).contains(key.utf8.count) else {
            throw Problem.invalid(
                "Idempotency-Key", "must be 1 to \(Limits.keyBytes) bytes long, got \(key.utf8.count)")
        }
        return key
    }

    private func parse(_ body: [UInt8], _ key: String?) throws(Problem) -> TaskSpec {
        let outcome: SubmissionParser.Outcome
        do {
            var parser = JSONPullParser(body)
            outcome = try SubmissionParser.parse(&parser, now: clock(), key: key, settings: service.settings)
            try parser.finish()
        } catch {
            throw Problem.malformed(error)
        }
        switch outcome {
        case .spec(let spec): return spec
        case .invalid(let errors): throw Problem.invalid(errors)
        }
    }

    func refuseIdempotencyKey(_ request: APIRequest) throws(Problem) {
        guard request.headers[.idempotencyKey] == nil else {
            throw Problem.invalid(
                "Idempotency-Key", "is not allowed on a batch; set \"idempotency_key\" on each task instead")
        }
    }

    func problem(of refusal: SubmissionRefusal, taskType: String) -> Problem {
        switch refusal {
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
                    + disks.map { "\($0.folder) on \($0.node)" }.joined(separator: ", ")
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
        // Its id would let him see a task that may be somebody else's.
        case .keyConflict where confined != nil || caller?.token.scopes.implied.contains(.read) == false:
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
        case .late: .invalid("/expires_at", SubmissionParser.mustBeLater(than: clock()))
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

    /// `GET /api/tasks/{id}`
    func get(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        let query = try request.query(["wait", "at"])
        if confined != nil, let parent = try await outcomeOfForeignParent(id) { return json(parent) }
        if let time = query["at"] { return try await get(id, at: time, mayWait: query["wait"] == nil) }
        let wait = try Wait.parse(query: query["wait"], prefer: request.headers[values: .prefer])
        switch await lookUpLong(id, wait, request) {
        case .found(let task):
            var headers: HTTPFields = [:]
            wait?.apply(to: &headers)
            let document = TaskDocument(task, told: await delivery(of: task)?.name)
            return json(document, headers: headers, reserving: size(of: task))
        case .archived(let document):
            var headers: HTTPFields = [:]
            wait?.apply(to: &headers)
            return try archived(document, id, headers)
        case .unknown: throw unknownTask(id)
        case .expired:
            throw Problem(
                .resultExpired,
                "task \(id) has finished and is no longer stored; its result_ttl passed, or it was purged or evicted",
                id: id)
        case .unavailable(let reason): throw Problem.unavailable(reason)
        }
    }

    /// How far those are told who are to be told of its end.
    private func delivery(of task: TaskSnapshot) async -> TaskStatus? {
        guard let id = task.deliveryID, case .found(let delivery) = await service.task(id, wait: nil) else {
            return nil
        }
        return delivery.status
    }

    /// The same, with an answer that may begin early: it does once the task is known to be there.
    private func lookUpLong(_ id: TaskID, _ wait: Wait?, _ request: APIRequest) async -> TaskLookup {
        // Before the connection asks for the first time what it could begin with.
        let first = quietTime * 2 / 3
        guard var wait, wait.duration > first else { return await lookUp(id, wait, request) }
        let rest = wait.duration - first
        var headers: HTTPFields = [:]
        wait.apply(to: &headers)
        wait.duration = first
        let lookup = await lookUp(id, wait, request)
        switch lookup {
        case .found(let task) where !task.status.isFinal:
            request.mayBegin(with: json(TaskDocument(task, isSummary: true), headers: headers))
        case .found, .archived, .expired: return lookup
        case .unknown, .unavailable: break
        }
        guard !request.client.hasLeft else { return lookup }
        wait.duration = rest
        return await lookUp(id, wait, request)
    }

    private func lookUp(_ id: TaskID, _ wait: Wait?, _ request: APIRequest) async -> TaskLookup {
        // The result itself, and the document that it becomes a part of.
        let hasRoom = { @Sendable [client = request.client] bytes in await client.hasRoom(for: 2 * bytes) }
        guard let wait else { return await service.task(id, wait: nil, hasRoom: hasRoom) }
        let lookup = await untilClientLeaves(request.client) { [service] in
            await service.task(id, wait: wait.duration, hasRoom: hasRoom)
        }
        return objection(to: .task).map { .unavailable($0.document.detail) } ?? lookup
    }

    /// A document as the registry kept it. What comes from there is not trusted to be JSON.
    func archived(_ document: [UInt8], _ id: TaskID, _ headers: HTTPFields) throws(Problem) -> Response {
        do {
            var parser = JSONPullParser(document, maximumDepth: 4 * Limits.jsonDepth)
            try parser.skipValue()
            try parser.finish()
        } catch {
            logger.error(
                "task record in Redis is not valid JSON", metadata: ["task": "\(id)", "offset": "\(error.offset)"])
            throw Problem(.internalError, "the record of task \(id) in Redis is corrupt", id: id)
        }
        return json(RawJSON(document), headers: headers, reserving: document.count)
    }

    /// About how many bytes its document takes.
    private func size(of task: TaskSnapshot) -> Int { 1024 + task.spec.payload.count + (task.result?.count ?? 0) }

    /// `GET /api/tasks`
    func list(_ request: APIRequest) async throws -> Response {
        let parameters = try request.query(
            Self.taskFilters + ["in", "ids", "awaiting_approval", "limit", "cursor"], andAnyAfter: Self.metadataPrefix)
        let query = try taskQuery(parameters)
        let onlyApprovals = try flag("awaiting_approval", parameters)
        let page = onlyApprovals ? await tasksAwaitingApproval(query) : await service.tasks(query)
        return json(TaskListDocument(page), reserving: 256 + 1024 * page.tasks.count)
    }

    /// `DELETE /api/tasks`
    func cancelAll(_ request: APIRequest) async throws -> Response {
        let parameters = try request.query(
            Self.taskFilters + ["in", "cursor", "all", "dry_run"], andAnyAfter: Self.metadataPrefix)
        let isAll = try flag("all", parameters)
        let isFiltered = parameters.keys.contains { Self.taskFilters.contains($0) || $0.hasPrefix(Self.metadataPrefix) }
        if isAll, isFiltered { throw Problem.invalid("?all", "cannot be combined with a filter") }
        guard isAll || isFiltered else {
            throw Problem.invalid(
                "?all",
                "must be true to cancel all unfinished tasks; otherwise filter by \(Self.taskFilters.joined(separator: ", "))"
            )
        }
        // An empty text fits all tasks.
        guard parameters["text"] != "" else {
            throw Problem.invalid("?text", "must not be empty; use all=true to cancel all unfinished tasks")
        }
        var query = try taskQuery(parameters)
        if let status = query.statuses.first(where: \.isFinal) {
            throw Problem.invalid(
                "?status", "cannot include \(status.name), because only unfinished tasks can be cancelled")
        }
        let isTrial = try flag("dry_run", parameters)
        // Looking takes no time, and one answer has to have all: parts of several nodes could overlap.
        if isTrial { query.budget = nil }
        return json(CancelledDocument(await service.cancelAll(query, isTrial: isTrial), isTrial: isTrial))
    }

    func flag(_ name: String, _ parameters: [String: String]) throws(Problem) -> Bool {
        guard let text = parameters[name] else { return false }
        guard text == "true" else {
            throw Problem.invalid("?\(name)", "must be true or omitted, got \(quoted(text))")
        }
        return true
    }

    func readPage(_ parameters: [String: String], into query: inout TaskQuery) throws(Problem) {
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

    /// `DELETE /api/tasks/{id}`
    func cancel(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        try await requireWorkflowWithinPatterns(of: id)
        let gone = Problem(.alreadyFinished, "task \(id) has already finished and cannot be cancelled", id: id)
        switch try await ask(about: id, gone: gone, { try await service.cancel(id) }) {
        case .cancelled(let task): return json(TaskDocument(task), reserving: size(of: task))
        case .requested(let task): return json(TaskDocument(task), status: .accepted, reserving: size(of: task))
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
