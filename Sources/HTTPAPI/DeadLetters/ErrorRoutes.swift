import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

extension Route {
    static let errors: [Route] = [
        Route(
            method: .get, path: "/api/errors", scope: .read, patterns: .filter,
            operation: Operation(
                id: "listErrors",
                summary:
                    "Errors by their cause: of dead letters, of tasks that retry, and of the last hour's attempts.",
                parameters: [
                    .query("queue", ["type": "string"], "Only those of this queue."),
                    .query("task_type", ["type": "string"], "Only those of this type."),
                    .query(
                        "text", Schemas.searchedText, "Only groups with this in a name, their cause or their place."),
                ],
                answers: [.init(status: 200, description: "The groups with the most tasks first.", schema: "Errors")],
                problems: [.invalidInput]),
            handler: { try await $0.errors($1) }),
        Route(
            method: .get, path: "/api/dead-letters/retries/{retry}", scope: .read,
            operation: Operation(
                id: "getRetry", summary: "What became of the dead letters that one request has begun again.",
                parameters: [
                    .init(name: "retry", place: "path", schema: Schemas.retryID, description: "`id` of its answer.")
                ],
                answers: [.init(status: 200, description: "How they have ended.", schema: "Retry")],
                problems: [.invalidInput]),
            handler: { try await $0.retryOutcome($1) }),
        Route(
            method: .get, path: "/api/troubles", scope: .read,
            operation: Operation(
                id: "listTroubles", summary: "What needs a person now, since when, and where the cure is.",
                answers: [.init(status: 200, description: "None, in a healthy cluster.", schema: "Troubles")],
                problems: [.invalidInput]),
            handler: { api, request in
                _ = try request.query([])
                return api.json(TroublesDocument(await api.service.troubles()))
            }),
    ]
}

extension API {
    /// `GET /api/errors`
    fileprivate func errors(_ request: APIRequest) async throws -> Response {
        let query = try letterQuery(try request.query(["queue", "task_type", "text"]))
        let overview = await service.errors(TaskQuery(queue: query.queue, taskType: query.taskType))
        let document = ErrorsDocument(overview, text: query.text)
        return json(document, reserving: 256 + 1024 * document.errors.count)
    }

    /// `GET /api/dead-letters/retries/{retry}`
    fileprivate func retryOutcome(_ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        guard let id = RetryID(request.parameter) else {
            throw Problem.invalid(
                "retry", "must be `id` of the answer to a retry, such as 5f3a9c01-37, got \(quoted(request.parameter))")
        }
        return json(RetryDocument(await service.outcome(of: id)))
    }
}

extension Schemas {
    static let ofErrors: [String: JSONValue] = ["Errors": errors, "Retry": retried, "Troubles": troubles]

    static let errorGroup: JSONValue = ["type": "string", "pattern": "^[0-9a-fA-F]{8}$"]
    static let retryID: JSONValue = ["type": "string", "pattern": "^[1-9a-f][0-9a-f]{0,15}-(0|[1-9][0-9]{0,8})$"]
    /// Its length is told in bytes, so the bound is not tight.
    static let searchedText: JSONValue = ["type": "string", "maxLength": .integer(Int64(Limits.searchedTextBytes))]
    static let waitReason = words(WaitReason.allCases.map(\.name))
    static let waitReasons = object(.init(uniqueKeysWithValues: WaitReason.allCases.map { ($0.name, count) }))

    static let failure = object([
        "type": string, "message": string, "retryable": boolean,
        "cause": described(string, "The one line of the message that says what is wrong."),
        "place": described(nullable(string), "File, line and function in the user's own code."),
        "version": described(nullable(string), "The app of the worker, if the message names it."),
        "trace": described(nullable(string), "The rest of the message."),
        "group": described(nullable(errorGroup), "Of /api/errors; only in the error of the task itself."),
    ])

    static let taskSums = object([
        "accepted": described(count, "Since the cluster was founded: the sum of the other numbers."), "waiting": count,
        "running": count, "completed": count, "failed": count, "cancelled": count, "expired": count,
        "reasons": described(waitReasons, "Why tasks wait."),
        "is_whole": described(boolean, "False: the owner of some tasks did not answer."),
    ])

    private static let errors = object([
        "errors": array(
            object([
                "id": described(errorGroup, "As `group` of a filter it chooses these tasks."), "task_type": string,
                "type": described(string, "Of the exception."), "cause": described(string, "Of the newest failure."),
                "pattern": described(string, "The cause with a * for each number, time, id and quotation."),
                "place": nullable(string), "failed": described(count, "Dead letters now."),
                "retrying": described(count, "Tasks that rest after this error now."),
                "attempts": described(count, "Failed attempts that the present owners have seen."), "first": time,
                "last": time,
                "minutes": described(
                    array(count), "Failed attempts in each minute of the last hour, the oldest first."),
                "versions": described(array(string), "Up to \(Limits.namesOfGroup)."),
                "queues": described(array(string), "Up to \(Limits.namesOfGroup)."),
                "sample": described(uuid, "The task that failed last."),
            ])),
        "unseen": described(
            count,
            "Tasks in no group: beyond \(Limits.errorGroups) groups, or \(Limits.groupedRetries) tasks of an owner that retry."
        ),
        "missing": missing,
    ])

    private static let retried = object([
        "id": string, "count": described(count, "The sum of the other numbers."), "open": count, "completed": count,
        "failed": count, "cancelled": count,
        "unknown": described(count, "They have changed owners since, or 8 later retries have come."),
        "missing": missing,
    ])

    private static let troubles = object([
        "troubles": array(
            object([
                "name": words(Trouble.Name.allCases.map(\.rawValue)), "text": string,
                "whose": described(words(Trouble.Whose.allCases.map(\.rawValue)), "Where the cure is."),
                "since": nullable(time), "task_type": nullable(string), "queue": nullable(string),
                "version": nullable(string), "group": nullable(errorGroup),
            ])), "missing": missing,
    ])
}
