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
                id: "listDeadLetters", summary: "Tasks that have failed for good, newest first, without payload.",
                parameters: letterFilters + Operation.Parameter.page(of: "Tasks"),
                answers: [.init(status: 200, description: "A page.", schema: "TaskList")], problems: [.invalidInput]),
            handler: { try await $0.letters($1) }),
        Route(
            method: .get, path: "/api/dead-letters/groups", scope: .read, patterns: .filter,
            operation: Operation(
                id: "groupDeadLetters",
                summary:
                    "Dead letters by what they have in common: the type of the error, and its message without what differs.",
                parameters: letterFilters,
                answers: [.init(status: 200, description: "The largest groups first.", schema: "LetterGroups")],
                problems: [.invalidInput]),
            handler: { try await $0.letterGroups($1) }),
        sweep("retry", id: "retryDeadLetters", "Runs dead letters again: all that fit the filter.") {
            try await $0.retryLetters($1)
        },
        sweep("purge", id: "purgeDeadLetters", "Forgets dead letters: all that fit the filter.") {
            try await $0.purgeLetters($1)
        },
        Route(
            method: .get, path: "/api/dead-letters/{id}", scope: .read, patterns: .task,
            operation: Operation(
                id: "getDeadLetter", summary: "One dead letter.", parameters: [.id],
                answers: [.init(status: 200, description: "The task.", schema: "Task")],
                problems: [.notFound, .invalidInput, .unavailable]),
            handler: { try await $0.letter($1) }),
        Route(
            method: .post, path: "/api/dead-letters/{id}/retry", scope: .admin,
            operation: Operation(
                id: "retryDeadLetter", summary: "Begins a new run of a dead letter.", parameters: [.id],
                answers: [.init(status: 200, description: "The task: pending, in its new run.", schema: "Task")],
                problems: [.notFound, .wrongState, .alreadyFinished, .invalidInput, .full, .unavailable, .unconfirmed]),
            handler: { try await $0.retryLetter($1) }),
        Route(
            method: .post, path: "/api/dead-letters/{id}/purge", scope: .admin,
            operation: Operation(
                id: "purgeDeadLetter", summary: "Forgets a dead letter.", parameters: [.id],
                answers: [.init(status: 200, description: "It is gone.", schema: "Purged")],
                problems: [.notFound, .wrongState, .invalidInput, .unavailable, .unconfirmed]),
            handler: { try await $0.purgeLetter($1) }),
    ]

    private static let letterFilters: [Operation.Parameter] = [
        .query("queue", ["type": "string"], "Only those of this queue."),
        .query("task_type", ["type": "string"], "Only those of this type."),
        .query(
            "age", ["type": "number", "minimum": 0, "maximum": .integer(Int64(Limits.horizonSeconds))],
            "Only those that failed so many seconds ago, or earlier."),
        .query("error", ["type": "string"], "The type of the error, a part of its message, or the message of a group."),
        .group, .text,
    ]

    private static func sweep(
        _ verb: String, id: String, _ summary: String,
        _ handler: @escaping @Sendable (API, APIRequest) async throws -> Response
    ) -> Route {
        Route(
            method: .post, path: "/api/dead-letters/\(verb)", scope: .admin,
            operation: Operation(
                id: id, summary: summary, body: "LetterFilter", isBodyOptional: true,
                answers: [.init(status: 200, description: "How many there were.", schema: "Sweep")],
                problems: [.malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput]),
            handler: handler)
    }
}

/// The dead letters: tasks that have failed for good.
extension API {
    /// `GET /api/dead-letters`
    func letters(_ request: APIRequest) async throws -> Response {
        let parameters = try request.query(["queue", "task_type", "age", "error", "group", "text", "limit", "cursor"])
        var query = try letterQuery(parameters)
        try readPage(parameters, into: &query)
        let page = await service.tasks(query)
        return json(TaskListDocument(page), reserving: 256 + 1024 * page.tasks.count)
    }

    /// `GET /api/dead-letters/groups`
    func letterGroups(_ request: APIRequest) async throws -> Response {
        let query = try letterQuery(try request.query(["queue", "task_type", "age", "error", "group", "text"]))
        let document = DeadLetterGroupsDocument(await service.letterGroups(query))
        return json(document, reserving: 256 + 512 * document.groups.count)
    }

    /// `GET /api/dead-letters/{id}`
    func letter(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        let task = try await ask(about: id, gone: goneLetter(id)) { try await service.task(id, wait: nil).get() }
        guard task.status == .failed else {
            throw Problem(.notFound, "task \(id) is \(task.status.name): it is no dead letter", id: id)
        }
        return json(TaskDocument(task), reserving: 1024 + task.spec.payload.count)
    }

    func goneLetter(_ id: TaskID) -> Problem {
        Problem(.notFound, "task \(id) is no dead letter any more: no ledger keeps it", id: id)
    }

    /// `POST /api/dead-letters/{id}/retry`
    func retryLetter(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        // What ended otherwise is no dead letter, though it could be run again.
        if case .found(let task) = await service.task(id, wait: nil), task.status.isFinal, task.status != .failed {
            throw Problem(.wrongState, "task \(id) is \(task.status.name): it is no dead letter", id: id)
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
        for id in ids {
            // Dropped: the client is told that it was skipped.
            switch others.contains(id) ? nil : try? await service.carryOut(wish, for: id) {
            case .done:
                document.count += 1
                if let workflow = workflows[id] { retried.insert(workflow) }
            case .refused(.full, _): document.left += 1
            case .refused(.inWorkflow, _) where workflows[id].map(retried.contains) == true: document.count += 1
            case .refused, nil: document.skipped?.append(id)
            }
        }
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
        "description": "Those of `ids`, or those that fit all the rest; nothing given, or `all`: all dead letters.",
        "properties": [
            "ids": ["type": "array", "items": uuid, "maxItems": .integer(Int64(Limits.pageTasks))],
            "all": nullable(["type": "boolean", "const": true]),
            "queue": nullable(["type": "string", "pattern": "^[a-z0-9][a-z0-9._-]{0,62}$"]),
            "task_type": nullable(["type": "string", "minLength": 1]),
            "age": seconds("Failed so long ago, or earlier.", upTo: Limits.horizonSeconds),
            "group": described(errorGroup, "The `id` of a group of /api/errors."),
            "error": described(
                nullable(string), "The type of the error, a part of its message, or the message of a group."),
        ],
    ]

    static let sweep = object([
        "action": words(["retried", "purged"]), "count": count,
        "left": described(count, "Others that fit, for which there is no room now."),
        "rejected": described(count, "Others that fit the filter, and that a request by id would reject with 409."),
        "missing": described(
            array(string),
            "Nodes that did not answer, or whose tasks changed owners meanwhile: some may have been left out. Ask again."
        ),
        "id": described(nullable(retryID), "For /api/dead-letters/retries; null: of a purge, or of `ids`."),
        "skipped": described(array(uuid), "Of `ids`: no dead letters, or not to be reached now."),
    ])

    static let letterGroups = object([
        "groups": described(
            array(
                object([
                    "error": described(nullable(string), "The type of their errors; null: they are of many types."),
                    "message": described(
                        nullable(string),
                        "With a * for each number, time, id and quotation; null: they differ. As `error` of a filter it chooses these."
                    ), "count": count, "queues": described(array(string), "Up to \(Limits.namesOfGroup)."),
                    "task_types": described(array(string), "Up to \(Limits.namesOfGroup)."),
                    "newest": described(time, "When the last of them failed."), "oldest": time,
                    "sample": described(uuid, "The newest of them."),
                ])), "The \(Limits.toldGroups) largest, the largest first."),
        "searched": described(count, "Dead letters that were looked at, whether or not they fit."),
        "missing": missing,
    ])
}
