import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

/// The routes that list, retry and purge dead letters.
enum DeadLetterRoutes {
    static let all: [Route] = [
        Route(
            method: .get, path: "/api/dead-letters", scope: .read, patternCheck: .filter,
            operation: Operation(
                id: "listDeadLetters",
                summary: "List dead letters (permanently failed tasks), newest first, without payloads.",
                parameters: deadLetterFilters + Operation.Parameter.paginationParameters(forListOf: "Tasks"),
                responses: [.init(status: 200, description: "A page of dead letters.", schema: "TaskList")],
                problems: [.invalidInput]),
            handler: { try await $0.handleListDeadLetters($1) }),
        Route(
            method: .get, path: "/api/dead-letters/groups", scope: .read, patternCheck: .filter,
            operation: Operation(
                id: "groupDeadLetters",
                summary:
                    "Group dead letters by error type and message, ignoring variable parts such as numbers and IDs.",
                parameters: deadLetterFilters,
                responses: [.init(status: 200, description: "The groups, largest first.", schema: "LetterGroups")],
                problems: [.invalidInput]),
            handler: { try await $0.handleListDeadLetterGroups($1) }),
        bulkChangeRoute(
            action: "retry", operationID: "retryDeadLetters", summary: "Retry all dead letters that match a filter."
        ) {
            try await $0.handleRetryDeadLetters($1)
        },
        bulkChangeRoute(
            action: "purge", operationID: "purgeDeadLetters", summary: "Delete all dead letters that match a filter."
        ) {
            try await $0.handlePurgeDeadLetters($1)
        },
        Route(
            method: .get, path: "/api/dead-letters/{id}", scope: .read, patternCheck: .task,
            operation: Operation(
                id: "getDeadLetter", summary: "Get a dead letter.", parameters: [.id],
                responses: [.init(status: 200, description: "The task.", schema: "Task")],
                problems: [.notFound, .invalidInput, .unavailable]),
            handler: { try await $0.handleGetDeadLetter($1) }),
        Route(
            method: .post, path: "/api/dead-letters/{id}/retry", scope: .admin,
            operation: Operation(
                id: "retryDeadLetter", summary: "Retry a dead letter.", parameters: [.id],
                responses: [
                    .init(status: 200, description: "The retried task, which is ready again.", schema: "Task")
                ],
                problems: [.notFound, .wrongState, .alreadyFinished, .invalidInput, .full, .unavailable, .unconfirmed]),
            handler: { try await $0.handleRetryDeadLetter($1) }),
        Route(
            method: .post, path: "/api/dead-letters/{id}/purge", scope: .admin,
            operation: Operation(
                id: "purgeDeadLetter", summary: "Delete a dead letter.", parameters: [.id],
                responses: [.init(status: 200, description: "The dead letter was deleted.", schema: "Purged")],
                problems: [.notFound, .wrongState, .invalidInput, .unavailable, .unconfirmed]),
            handler: { try await $0.handlePurgeDeadLetter($1) }),
    ]

    fileprivate static let deadLetterFilters: [Operation.Parameter] =
        Operation.Parameter.commonFilters
        + Operation.Parameter.timeRangeParameters(describing: "dead letters that failed") + [
            .query(
                "age", ["type": "number", "minimum": 0, "maximum": .integer(Int64(Limits.horizonSeconds))],
                "Only dead letters that failed at least this many seconds ago."),
            .query("created_after", Schemas.time, "Only dead letters submitted at or after this time."),
            .query("created_before", Schemas.time, "Only dead letters submitted before this time."),
        ]

    private static func bulkChangeRoute(
        action: String, operationID: String, summary: String,
        _ handler: @escaping @Sendable (API, APIRequest) async throws -> Response
    ) -> Route {
        Route(
            method: .post, path: "/api/dead-letters/\(action)", scope: .admin,
            operation: Operation(
                id: operationID, summary: summary, body: "LetterFilter", isBodyOptional: true,
                responses: [
                    .init(
                        status: 200, description: "The number of dead letters that were retried or deleted.",
                        schema: "Sweep")
                ],
                problems: [.malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput]),
            handler: handler)
    }
}

/// Route handlers for dead letters, which are tasks that have failed permanently.
extension API {
    /// Handles `GET /api/dead-letters`.
    func handleListDeadLetters(_ request: APIRequest) async throws -> Response {
        let parameters = try request.parseQuery(
            allowing: Self.deadLetterFilters + ["limit", "cursor"], orPrefix: Self.metadataPrefix)
        let query = try parseDeadLetterQuery(parameters)
        try await reserveMemory(forPageOf: query, request: request)
        let page = await service.tasks.tasks(matching: query)
        return jsonResponse(TaskListDocument(page), reservingBytes: 256 + 1024 * page.tasks.count)
    }

    /// Handles `GET /api/dead-letters/groups`.
    func handleListDeadLetterGroups(_ request: APIRequest) async throws -> Response {
        let query = try parseDeadLetterQuery(
            try request.parseQuery(allowing: Self.deadLetterFilters, orPrefix: Self.metadataPrefix))
        let document = DeadLetterGroupsDocument(await service.deadLetters.deadLetterGroups(matching: query))
        return jsonResponse(document, reservingBytes: 256 + 512 * document.groups.count)
    }

    /// Handles `GET /api/dead-letters/{id}`.
    func handleGetDeadLetter(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        _ = try request.parseQuery(allowing: [])
        let task = try await mapLookupErrors(forTask: id, ifNoLongerStored: deadLetterGoneProblem(for: id)) {
            try await service.tasks.task(id, wait: nil).requireSnapshot()
        }
        guard task.status == .failed else {
            throw Problem(.notFound, "task \(id) is not a dead letter (status \(task.status.displayName))", id: id)
        }
        return jsonResponse(TaskDocument(task), reservingBytes: 1024 + task.spec.payload.count)
    }

    func deadLetterGoneProblem(for id: TaskID) -> Problem {
        Problem(.notFound, "task \(id) is no longer in the dead-letter queue", id: id)
    }

    /// Handles `POST /api/dead-letters/{id}/retry`.
    func handleRetryDeadLetter(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        _ = try request.parseQuery(allowing: [])
        // Reject finished tasks that did not fail. The retry operation would accept a cancelled or expired task, but
        // this route is only for dead letters.
        if case .found(let task) = await service.tasks.task(id, wait: nil), task.status.isFinal, task.status != .failed
        {
            throw Problem(.wrongState, "task \(id) is not a dead letter (status \(task.status.displayName))", id: id)
        }

        return try await applyChange(.retry, toTask: id)
    }

    /// Handles `POST /api/dead-letters/{id}/purge`.
    func handlePurgeDeadLetter(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        _ = try request.parseQuery(allowing: [])
        return try await applyChange(.purge, toTask: id)
    }

    /// Handles `POST /api/dead-letters/retry`.
    func handleRetryDeadLetters(_ request: APIRequest) async throws -> Response {
        try await handleBulkDeadLetterChange(request, isPurge: false)
    }

    /// Handles `POST /api/dead-letters/purge`.
    func handlePurgeDeadLetters(_ request: APIRequest) async throws -> Response {
        try await handleBulkDeadLetterChange(request, isPurge: true)
    }

    private func handleBulkDeadLetterChange(_ request: APIRequest, isPurge: Bool) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        let body = try DeadLetterSelection(request.body)
        var change = DeadLetterChange(isPurge: isPurge)
        change.isDryRun = body.isDryRun
        if let ids = body.ids { return jsonResponse(await apply(change, toDeadLetters: ids)) }
        do {
            try rejectEmptyFilters(ofBulkAction: body.filters)
            change.filter = try parseDeadLetterQuery(body.filters)
        } catch {
            throw DeadLetterSelection.problem(inBodyFrom: error)
        }
        return jsonResponse(await service.deadLetters.changeDeadLetters(change))
    }

    private func apply(_ bulk: DeadLetterChange, toDeadLetters ids: [TaskID]) async -> DeadLetterChangeDocument {
        var document = DeadLetterChangeDocument(isPurge: bulk.isPurge, isDryRun: bulk.isDryRun)
        let change: TaskChange = bulk.isPurge ? .purge : .retry
        // Look up all tasks before retrying any of them. Retrying one step of a workflow also restarts the workflow's
        // other failed steps. A later lookup would find those steps no longer failed, and would not count them as dead
        // letters.
        var workflows: [TaskID: TaskID] = [:]
        var notDeadLetters: Set<TaskID> = []
        for id in change == .retry || bulk.isDryRun ? ids : [] {
            guard case .found(let task) = await service.tasks.task(id, wait: nil) else {
                if bulk.isDryRun { notDeadLetters.insert(id) }
                continue
            }
            // Skip tasks that did not fail. The retry operation would accept a cancelled or expired task, but this
            // route is only for dead letters.
            if task.status != .failed { notDeadLetters.insert(id) }
            if let part = task.spec.workflow, part.isStep { workflows[id] = part.workflow }
        }
        guard !bulk.isDryRun else {
            (document.count, document.skipped) = (ids.count - notDeadLetters.count, ids.filter(notDeadLetters.contains))
            return document
        }
        var retried: Set<TaskID> = []
        var changed: [TaskID] = []
        // Oldest first, so that the tasks of an ordering key keep their order.
        for id in ids.indexSorted() {
            // Dropped: the error from changing one task, because the response lists that task as skipped.
            switch notDeadLetters.contains(id) ? nil : try? await service.tasks.applyChange(change, to: id) {
            case .applied:
                changed.append(id)
                if let workflow = workflows[id] { retried.insert(workflow) }
            case .rejected(.full, _): document.left += 1
            case .rejected(.inWorkflow, _) where workflows[id].map(retried.contains) == true: changed.append(id)
            case .rejected, nil: document.skipped?.append(id)
            }
        }
        document.count = changed.count
        if change == .retry, !changed.isEmpty {
            document.id = await service.deadLetters.trackRetry(of: changed)?.description
        }
        return document
    }
}

extension Schemas {
    static let deadLetterSchemas: [String: JSONValue] = [
        "LetterFilter": deadLetterFilter, "LetterGroups": DeadLetterGroupsDocument.objectSchema,
        "Sweep": DeadLetterChangeDocument.objectSchema,
        "Purged": PurgedDocument.objectSchema,
    ]

    static let deadLetterFilter: JSONValue = [
        "type": "object", "additionalProperties": false,
        "description":
            "Selects dead letters by `ids`, or by filters that must all match. An empty object or `all` selects every dead letter.",
        "properties": [
            "ids": ["type": "array", "items": uuid, "maxItems": .integer(Int64(Limits.pageTasks))],
            "all": nullable(["type": "boolean", "const": true]),
            "dry_run": described(boolean, "Count the selected dead letters without changing them."),
            "fairness_key": described(string, "Only dead letters with exactly this fairness key."),
            "ordering_key": described(string, "Only dead letters with exactly this ordering key."),
            "metadata": described(
                ["type": "object", "additionalProperties": string, "minProperties": 1],
                "Only dead letters whose metadata has all of these entries."),
            "schedule": described(string, "Only dead letters submitted by this schedule."),
            "workflow": described(uuid, "Only dead letters in this workflow."),
            "text": described(searchedText, "Only dead letters that contain this string, as in a task list."),
            "created_after": described(time, "Only dead letters submitted at or after this time."),
            "created_before": described(time, "Only dead letters submitted before this time."),
            "queue": nullable(["type": "string", "pattern": "^[a-z0-9][a-z0-9._-]{0,62}$"]),
            "task_type": nullable(["type": "string", "minLength": 1]),
            "age": secondsSchema(
                description: "Only dead letters that failed at least this many seconds ago.",
                maxSeconds: Limits.horizonSeconds),
            "since": described(time, "Only dead letters that failed at or after this time."),
            "until": described(time, "Only dead letters that failed before this time."),
            "group": described(errorGroup, "The ID of an error group from /api/errors."),
            "error": described(
                nullable(string),
                "Only dead letters whose error has this type, contains this text, or belongs to the group with this `message`."
            ),
        ],
    ]
}
