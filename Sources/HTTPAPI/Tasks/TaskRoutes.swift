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
                id: "submitTask", summary: "Submits a task. It is durable when the answer is sent.",
                parameters: [.wait, .prefer, .idempotencyKey, .traceParent, .declared], body: "Submission",
                answers: [
                    .init(status: 202, description: "Accepted; Location tells where it is.", schema: "Accepted"),
                    .init(
                        status: 200,
                        description:
                            "It ended while the client waited; or it was accepted before, for the same request "
                            + "under the same idempotency key (Idempotent-Replayed: true).", schema: "Submitted"),
                ],
                problems: [
                    .malformedJSON, .malformedHeader, .contentTooLarge, .unsupportedMediaType, .invalidInput,
                    .unavailable, .unconfirmed, .diskFull, .keyConflict, .keyPending, .tooManyTaskTypes, .olderMember,
                ]),
            handler: { try await $0.submit($1) }),
        Route(
            method: .get, path: "/api/tasks", aliases: ["/tasks"], scope: .read, patterns: .filter,
            operation: Operation(
                id: "listTasks", summary: "Tasks of the whole cluster, newest first, without payload and result.",
                parameters: taskFilters(among: TaskStatus.allCases) + [.ids] + Operation.Parameter.page(of: "Tasks"),
                answers: [.init(status: 200, description: "A page.", schema: "TaskList")], problems: [.invalidInput]),
            handler: { try await $0.list($1) }),
        Route(
            method: .delete, path: "/api/tasks", aliases: ["/tasks"], scope: .admin,
            operation: Operation(
                id: "cancelTasks",
                summary:
                    "Cancels all open tasks that fit, the newest first, and asks those that run to stop; or says how many there are.",
                parameters: taskFilters(among: TaskStatus.allCases.filter { !$0.isFinal }) + [
                    .query(
                        "all", ["type": "boolean", "const": true], "All open tasks: instead of any filter."),
                    .query("dry_run", ["type": "boolean", "const": true], "Only counts them."),
                    .query(
                        "cursor", ["type": "string", "format": "uuid"],
                        "next_cursor of the answer before: goes on where that ended."),
                ],
                answers: [.init(status: 200, description: "How many there were.", schema: "Cancelled")],
                problems: [.invalidInput]),
            handler: { try await $0.cancelAll($1) }),
        Route(
            method: .post, path: "/api/tasks/batch", aliases: ["/tasks/batch"], scope: .submit, patterns: .own,
            operation: Operation(
                id: "submitBatch",
                summary: "Submits up to \(Limits.batchTasks) tasks, each accepted or refused on its own.",
                parameters: [.traceParent, .declared], body: "Batch", takesLines: true,
                answers: [
                    .init(status: 202, description: "All were accepted.", schema: "BatchResult"),
                    .init(status: 207, description: "Some were refused.", schema: "BatchResult"),
                ],
                problems: [
                    .malformedJSON, .malformedHeader, .contentTooLarge, .unsupportedMediaType, .invalidInput,
                    .tooManyTaskTypes,
                ]),
            handler: { try await $0.submitBatch($1) }),
        Route(
            method: .get, path: "/api/tasks/{id}", aliases: ["/tasks/{id}"], scope: .task, patterns: .own,
            operation: Operation(
                id: "getTask", summary: "One task, from whichever node has it.",
                parameters: [.id, .wait, .at, .prefer],
                answers: [.init(status: 200, description: "The task.", schema: "Task")],
                problems: [.notFound, .resultExpired, .invalidInput, .unavailable]),
            handler: { try await $0.get($1) }),
        Route(
            method: .delete, path: "/api/tasks/{id}", aliases: ["/tasks/{id}"], scope: .submit, patterns: .task,
            operation: Operation(
                id: "cancelTask", summary: "Cancels a task that waits, and asks one that runs to stop.",
                parameters: [.id],
                answers: [
                    .init(status: 200, description: "It will not run.", schema: "Task"),
                    .init(status: 202, description: "It runs; its executor was asked to stop it.", schema: "Task"),
                ],
                problems: [.notFound, .alreadyFinished, .unavailable]),
            handler: { try await $0.cancel($1) }),
    ]

    private static func taskFilters(among statuses: [TaskStatus]) -> [Operation.Parameter] {
        [
            .query(
                "status", ["type": "array", "items": Schemas.words(statuses.map(\.name)), "minItems": 1],
                "Only tasks in one of these, separated by commas."),
            .query("queue", ["type": "string"], "Only tasks of this queue."),
            .query("task_type", ["type": "string"], "Only tasks of this type."),
            .query("schedule", ["type": "string"], "Only tasks of this schedule."),
            .metadata, .text,
            .query("in", Schemas.words(["payload"]), "`text` is looked for in payloads, too."),
            .query("waiting", Schemas.waitReason, "Only tasks that wait for this reason."),
            .query("workflow", Schemas.uuid, "Only tasks of this workflow."), .group,
            .query("created_after", Schemas.time, "Only tasks that were submitted then or later."),
            .query("created_before", Schemas.time, "Only tasks that were submitted earlier."),
        ]
    }
}

extension Operation.Parameter {
    static let text = query(
        "text", Schemas.searchedText,
        "Only tasks with this in their type, queue, id, error, metadata, workflow, keys or submitter, in either case.")
    static let group = query(
        "group", Schemas.errorGroup, "Only tasks whose last error is of this group of /api/errors.")
    fileprivate static let ids = query(
        "ids", ["type": "array", "items": Schemas.uuid, "minItems": 1, "maxItems": .integer(Int64(Limits.listedIDs))],
        "Only these, separated by commas. They are looked up, and nothing is searched.")
    fileprivate static let wait = Self(
        name: "wait", place: "query", schema: ["type": "number", "minimum": 0, "maximum": 60],
        description: "Seconds to wait for the end of the task.")
    fileprivate static let at = Self(
        name: "at", place: "query", schema: ["type": "string", "format": "date-time"],
        description: "The state at this time, rebuilt from the history; node is null. Not together with wait.")
    fileprivate static let prefer = Self(
        name: "Prefer", place: "header", schema: ["type": "string", "examples": ["wait=20"]],
        description: "wait=SECONDS of RFC 7240, at most 60; the answer's Preference-Applied tells what was applied.")
    fileprivate static let metadata = Self(
        name: "metadata.KEY", place: "query", schema: ["type": "string"],
        description: "Only tasks with this value under KEY in their metadata. Several keys have to fit all.")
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
                throw Problem(.internalError, "the task got no answer")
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
            throw Problem.invalid("Idempotency-Key", "must be 1...\(Limits.keyBytes) bytes, got \(key.utf8.count)")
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
                "Idempotency-Key", "is for one task: give each task of the batch its own \"idempotency_key\"")
        }
    }

    func problem(of refusal: SubmissionRefusal, taskType: String) -> Problem {
        switch refusal {
        case .full(let retryAfter):
            Problem(
                .full, "no node has room for more tasks; try again in \(retryAfter) seconds",
                headers: [.retryAfter: String(retryAfter)])
        case .keysFull(let home, let retryAfter):
            Problem(
                .full,
                "\(home), which decides about this idempotency key, has no room to remember more keys; try again in "
                    + "\(retryAfter) seconds. A shorter \"idempotency_window\" frees them sooner, and a greater "
                    + "--max-queued-bytes gives them more room", headers: [.retryAfter: String(retryAfter)])
        case .diskFull(let disks):
            Problem(
                .diskFull,
                "no node has room on its disk for more tasks; free space in "
                    + disks.map { "\($0.folder) of \($0.node)" }.joined(separator: ", ")
                    + ": the cluster takes tasks again by itself. What it has taken is safe and goes on")
        case .queueFull(let queue, let limit, let retryAfter):
            Problem(
                .full,
                "the queue \(quoted(queue)) may hold \(limit.text), and no node has room for more of them; try again "
                    + "in \(retryAfter) seconds", headers: [.retryAfter: String(retryAfter)])
        case .unavailable(let reason): .unavailable(reason)
        case .unknownNestedType(let type, let nearest): .unknownTaskType(type, nearest: nearest, at: "/payload")
        case .unknownTaskType(let nearest): .unknownTaskType(taskType, nearest: nearest, at: "/task_type")
        case .unknownParents(let positions):
            Problem(
                .invalidInput, "it depends on tasks that do not exist; nothing was accepted",
                errors: positions.map { position in
                    ProblemDocument.Item(
                        pointer: "/depends_on/\(position)",
                        detail: "there is no such task, or it ended and its result_ttl is over")
                })
        // Its id would let him see a task that may be somebody else's.
        case .keyConflict where confined != nil || caller?.token.scopes.implied.contains(.read) == false:
            Problem(
                .keyConflict,
                "this idempotency key was used for another request, or with another token; nothing was accepted. Use a new "
                    + "key for a new task")
        case .keyConflict(let id):
            Problem(
                .keyConflict,
                "this idempotency key was used for another request: task \(id); nothing was accepted. Use a new key for "
                    + "a new task", id: id, headers: [.location: "/api/tasks/\(id)"])
        case .callbackUnsigned: .callbackUnsigned
        case .olderMember(let node):
            Problem(.olderMember, "\(node) runs a version that cannot read this: upgrade it first; nothing was done")
        case .late: .invalid("/expires_at", SubmissionParser.mustBeLater(than: clock()))
        case .keyPending:
            Problem(
                .keyPending,
                "a request with this idempotency key may just be accepted; send the same request again in a second",
                headers: [.retryAfter: "1"])
        case .unconfirmed(let id):
            Problem(
                .unconfirmed,
                "the node that decides did not answer in time; ask for /api/tasks/\(id) before trying again",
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
                "task \(id) has ended, and is not kept any more: its result_ttl is over, or it was purged, or had to make room",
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
                "the registry keeps what is not JSON", metadata: ["task": "\(id)", "offset": "\(error.offset)"])
            throw Problem(.internalError, "the registry's document of task \(id) is damaged", id: id)
        }
        return json(RawJSON(document), headers: headers, reserving: document.count)
    }

    /// About how many bytes its document takes.
    private func size(of task: TaskSnapshot) -> Int { 1024 + task.spec.payload.count + (task.result?.count ?? 0) }

    /// `GET /api/tasks`
    func list(_ request: APIRequest) async throws -> Response {
        let parameters = try request.query(
            Self.taskFilters + ["in", "ids", "limit", "cursor"], andAnyAfter: Self.metadataPrefix)
        let page = await service.tasks(try taskQuery(parameters))
        return json(TaskListDocument(page), reserving: 256 + 1024 * page.tasks.count)
    }

    /// `DELETE /api/tasks`
    func cancelAll(_ request: APIRequest) async throws -> Response {
        let parameters = try request.query(
            Self.taskFilters + ["in", "cursor", "all", "dry_run"], andAnyAfter: Self.metadataPrefix)
        let isAll = try flag("all", parameters)
        let isFiltered = parameters.keys.contains { Self.taskFilters.contains($0) || $0.hasPrefix(Self.metadataPrefix) }
        if isAll, isFiltered { throw Problem.invalid("?all", "cannot be given together with a filter") }
        guard isAll || isFiltered else {
            throw Problem.invalid(
                "?all",
                "must be true to cancel all open tasks; else say which, by \(Self.taskFilters.joined(separator: ", "))")
        }
        // An empty text fits all tasks.
        guard parameters["text"] != "" else {
            throw Problem.invalid("?text", "must not be empty: say all=true for all")
        }
        var query = try taskQuery(parameters)
        if let status = query.statuses.first(where: \.isFinal) {
            throw Problem.invalid("?status", "must be one of open tasks: \(status.name) ones have ended")
        }
        let isTrial = try flag("dry_run", parameters)
        // Looking takes no time, and one answer has to have all: parts of several nodes could overlap.
        if isTrial { query.budget = nil }
        return json(CancelledDocument(await service.cancelAll(query, isTrial: isTrial), isTrial: isTrial))
    }

    func flag(_ name: String, _ parameters: [String: String]) throws(Problem) -> Bool {
        guard let text = parameters[name] else { return false }
        guard text == "true" else {
            throw Problem.invalid("?\(name)", "must be true, or be left out, got \(quoted(text))")
        }
        return true
    }

    func readPage(_ parameters: [String: String], into query: inout TaskQuery) throws(Problem) {
        if let limit = parameters["limit"] {
            guard let limit = Int(limit), (1...Limits.pageTasks).contains(limit) else {
                throw Problem.invalid("?limit", "must be 1...\(Limits.pageTasks), got \(quoted(limit))")
            }
            query.limit = limit
        }
        if let cursor = parameters["cursor"] {
            guard let id = TaskID(cursor) else {
                throw Problem.invalid("?cursor", "must be the next_cursor of an earlier page, got \(quoted(cursor))")
            }
            query.before = id
        }
    }

    /// `DELETE /api/tasks/{id}`
    func cancel(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        try await requireWorkflowWithinPatterns(of: id)
        let gone = Problem(.alreadyFinished, "task \(id) has ended: nothing is left to cancel", id: id)
        switch try await ask(about: id, gone: gone, { try await service.cancel(id) }) {
        case .cancelled(let task): return json(TaskDocument(task), reserving: size(of: task))
        case .requested(let task): return json(TaskDocument(task), status: .accepted, reserving: size(of: task))
        case .finished(let task):
            throw Problem(.alreadyFinished, "task \(id) is \(task.status.name): nothing is left to cancel", id: id)
        }
    }
}

extension QueueBounds {
    fileprivate var text: String {
        let parts = [length.map { "\($0) open tasks" }, bytes.map { "\($0) bytes of open tasks" }].compactMap { $0 }
        return parts.isEmpty ? "no more tasks" : parts.joined(separator: " and ")
    }
}
