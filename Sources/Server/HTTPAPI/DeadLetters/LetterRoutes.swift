import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

extension Route {
    static let letters: [Route] = [
        Route(
            method: .get, path: "/api/dead-letters", scope: .read, patterns: .filter,
            operation: Operation(
                id: "listDeadLetters",
                summary: "List dead letters (permanently failed tasks), newest first, without payloads.",
                parameters: letterFilters + Operation.Parameter.page(of: "Tasks"),
                answers: [.init(status: 200, description: "A page of dead letters.", schema: "TaskList")],
                problems: [.invalidInput]),
            handler: { try await $0.letters($1) }),
        Route(
            method: .get, path: "/api/dead-letters/groups", scope: .read, patterns: .filter,
            operation: Operation(
                id: "groupDeadLetters",
                summary:
                    "Group dead letters by error type and message, ignoring variable parts such as numbers and IDs.",
                parameters: letterFilters,
                answers: [.init(status: 200, description: "The groups, largest first.", schema: "LetterGroups")],
                problems: [.invalidInput]),
            handler: { try await $0.letterGroups($1) }),
        sweep("retry", id: "retryDeadLetters", "Retry all dead letters that match a filter.") {
            try await $0.retryLetters($1)
        },
        sweep("purge", id: "purgeDeadLetters", "Delete all dead letters that match a filter.") {
            try await $0.purgeLetters($1)
        },
        Route(
            method: .get, path: "/api/dead-letters/{id}", scope: .read, patterns: .task,
            operation: Operation(
                id: "getDeadLetter", summary: "Get a dead letter.", parameters: [.id],
                answers: [.init(status: 200, description: "The task.", schema: "Task")],
                problems: [.notFound, .invalidInput, .unavailable]),
            handler: { try await $0.letter($1) }),
        Route(
            method: .post, path: "/api/dead-letters/{id}/retry", scope: .admin,
            operation: Operation(
                id: "retryDeadLetter", summary: "Retry a dead letter.", parameters: [.id],
                answers: [.init(status: 200, description: "The retried task, which is pending again.", schema: "Task")],
                problems: [.notFound, .wrongState, .alreadyFinished, .invalidInput, .full, .unavailable, .unconfirmed]),
            handler: { try await $0.retryLetter($1) }),
        Route(
            method: .post, path: "/api/dead-letters/{id}/purge", scope: .admin,
            operation: Operation(
                id: "purgeDeadLetter", summary: "Delete a dead letter.", parameters: [.id],
                answers: [.init(status: 200, description: "The dead letter was deleted.", schema: "Purged")],
                problems: [.notFound, .wrongState, .invalidInput, .unavailable, .unconfirmed]),
            handler: { try await $0.purgeLetter($1) }),
    ]

    fileprivate static let letterFilters: [Operation.Parameter] =
        [
            .query("queue", ["type": "string"], "Only dead letters in this queue."),
            .query("task_type", ["type": "string"], "Only dead letters of this task type."),
            .query(
                "age", ["type": "number", "minimum": 0, "maximum": .integer(Int64(Limits.horizonSeconds))],
                "Only dead letters that failed at least this many seconds ago."),
            .query(
                "error", ["type": "string"],
                "Only dead letters whose error has this type, contains this text, or belongs to the group with this `message`."
            ),
            .group, .text,
        ] + Operation.Parameter.timeRange(of: "dead letters that failed")

    private static func sweep(
        _ verb: String, id: String, _ summary: String,
        _ handler: @escaping @Sendable (API, APIRequest) async throws -> Response
    ) -> Route {
        Route(
            method: .post, path: "/api/dead-letters/\(verb)", scope: .admin,
            operation: Operation(
                id: id, summary: summary, body: "LetterFilter", isBodyOptional: true,
                answers: [
                    .init(
                        status: 200, description: "The number of dead letters that were retried or deleted.",
                        schema: "Sweep")
                ],
                problems: [.malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput]),
            handler: handler)
    }
}

/// The dead letters: tasks that have failed for good.
extension API {
    /// `GET /api/dead-letters`
    func letters(_ request: APIRequest) async throws -> Response {
        let parameters = try request.query(Route.letterFilters.map(\.name) + ["limit", "cursor"])
        var query = try letterQuery(parameters)
        try readPage(parameters, into: &query)
        let page = await service.tasks(query)
        return json(TaskListDocument(page), reserving: 256 + 1024 * page.tasks.count)
    }

    /// `GET /api/dead-letters/groups`
    func letterGroups(_ request: APIRequest) async throws -> Response {
        let query = try letterQuery(try request.query(Route.letterFilters.map(\.name)))
        let document = DeadLetterGroupsDocument(await service.letterGroups(query))
        return json(document, reserving: 256 + 512 * document.groups.count)
    }

    /// `GET /api/dead-letters/{id}`
    func letter(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        let task = try await ask(about: id, gone: goneLetter(id)) { try await service.task(id, wait: nil).get() }
        guard task.status == .failed else {
            throw Problem(.notFound, "task \(id) is not a dead letter (status \(task.status.name))", id: id)
        }
        return json(TaskDocument(task), reserving: 1024 + task.spec.payload.count)
    }

    func goneLetter(_ id: TaskID) -> Problem {
        Problem(.notFound, "task \(id) is no longer in the dead-letter queue", id: id)
    }

    /// `POST /api/dead-letters/{id}/retry`
    func retryLetter(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        // What ended otherwise is no dead letter, though it could be run again.
        if case .found(let task) = await service.task(id, wait: nil), task.status.isFinal, task.status != .failed {
            throw Problem(.wrongState, "task \(id) is not a dead letter (status \(task.status.name))", id: id)
        }

        return try await carryOut(.retry, for: id)
    }

    /// `POST /api/dead-letters/{id}/purge`
    func purgeLetter(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        return try await carryOut(.purge, for: id)
    }

    /// `POST /api/dead-letters/retry`
    func retryLetters(_ request: APIRequest) async throws -> Response { try await sweep(request, isPurge: false) }

    /// `POST /api/dead-letters/purge`
    func purgeLetters(_ request: APIRequest) async throws -> Response { try await sweep(request, isPurge: true) }

    private func sweep(_ request: APIRequest, isPurge: Bool) async throws -> Response {
        _ = try request.query([])
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        switch try DeadLetterFilterParser.parse(request.body, isPurge: isPurge) {
        case .fitting(let sweep):
            return json(DeadLetterChangeDocument(await service.changeDeadLetters(sweep), isPurge: isPurge))
        case .these(let ids): return json(await carryOut(isPurge ? .purge : .retry, for: ids))
        }
    }

    private func carryOut(_ wish: TaskChange, for ids: [TaskID]) async -> DeadLetterChangeDocument {
        var document = DeadLetterChangeDocument(
            DeadLetterChangeOutcome(done: 0, left: 0, missing: []), isPurge: wish == .purge)
        // The retry of one step restarts the other failed steps of its workflow, so all are looked up first.
        var workflows: [TaskID: TaskID] = [:]
        var others: Set<TaskID> = []
        for id in wish == .retry ? ids : [] {
            guard case .found(let task) = await service.task(id, wait: nil) else { continue }
            // What ended otherwise is no dead letter, though it could be run again.
            if task.status != .failed { others.insert(id) }
            if let part = task.spec.workflow, part.isStep { workflows[id] = part.workflow }
        }
        var retried: Set<TaskID> = []
        var changed: [TaskID] = []
        for id in ids {
            // Dropped: the client is told that it was skipped.
            switch others.contains(id) ? nil : try? await service.carryOut(wish, for: id) {
            case .done:
                changed.append(id)
                if let workflow = workflows[id] { retried.insert(workflow) }
            case .refused(.full, _): document.left += 1
            case .refused(.inWorkflow, _) where workflows[id].map(retried.contains) == true: changed.append(id)
            case .refused, nil: document.skipped?.append(id)
            }
        }
        document.count = changed.count
        if wish == .retry, !changed.isEmpty { document.id = await service.trackRetry(of: changed)?.description }
        return document
    }
}

extension Schemas {
    static let ofDeadLetters: [String: JSONValue] = [
        "LetterFilter": letterFilter, "LetterGroups": letterGroups, "Sweep": sweep,
        "Purged": object(["id": uuid, "action": words(["purged"])]),
    ]

    static let letterFilter: JSONValue = [
        "type": "object", "additionalProperties": false,
        "description":
            "Selects dead letters by `ids`, or by filters that must all match. An empty object or `all` selects every dead letter.",
        "properties": [
            "ids": ["type": "array", "items": uuid, "maxItems": .integer(Int64(Limits.pageTasks))],
            "all": nullable(["type": "boolean", "const": true]),
            "queue": nullable(["type": "string", "pattern": "^[a-z0-9][a-z0-9._-]{0,62}$"]),
            "task_type": nullable(["type": "string", "minLength": 1]),
            "age": seconds(
                "Only dead letters that failed at least this many seconds ago.", upTo: Limits.horizonSeconds),
            "since": described(time, "Only dead letters that failed at or after this time."),
            "until": described(time, "Only dead letters that failed before this time."),
            "group": described(errorGroup, "The ID of an error group from /api/errors."),
            "error": described(
                nullable(string),
                "Only dead letters whose error has this type, contains this text, or belongs to the group with this `message`."
            ),
        ],
    ]

    static let sweep = object([
        "action": words(["retried", "purged"]), "count": count,
        "left": described(
            count,
            "Matching dead letters that were not processed because the cluster lacks capacity. Repeat the request later."
        ),
        "rejected": described(
            count,
            "Matching dead letters whose state does not allow the action. A request for one of them would return 409."),
        "missing": described(
            array(string),
            "Nodes that did not respond or whose tasks moved during the request. If not empty, repeat the request."
        ),
        "id": described(
            nullable(retryID),
            "The retry ID, for GET /api/dead-letters/retries/{retry}. Null for a purge, or if the retry cannot be tracked."
        ),
        "skipped": described(
            array(uuid), "Entries of `ids` that are not dead letters, cannot be changed, or are currently unreachable."),
    ])

    static let letterGroups = object([
        "groups": described(
            array(
                object([
                    "error": described(nullable(string), "The error type. Null if the group has several types."),
                    "message": described(
                        nullable(string),
                        "The message, with * for each number, time, ID and quoted string. "
                            + "Null if the messages differ. Pass it as `error` to select this group."
                    ), "count": count,
                    "queues": described(array(string), "Up to \(Limits.namesOfGroup) of the affected queues."),
                    "task_types": described(array(string), "Up to \(Limits.namesOfGroup) of the affected task types."),
                    "newest": described(time, "The time of the most recent failure."), "oldest": time,
                    "sample": described(uuid, "The ID of the newest task in the group."),
                ])), "The \(Limits.toldGroups) largest groups, largest first."),
        "searched": described(count, "The number of dead letters examined, including those that did not match."),
        "missing": missing,
    ])
}
