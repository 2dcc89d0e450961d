import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWebServer
import HTTPTypes

extension Route {
    static let taskTypes: [Route] = [
        Route(
            method: .patch, path: "/api/task-types/{type}", scope: .admin,
            operation: Operation(
                id: "changeTaskType",
                summary:
                    "Changes settings of a type of tasks for the whole cluster; null takes one back. What is not named stays.",
                parameters: [.taskType], body: "TaskTypeChange",
                answers: [.init(status: 200, description: "Done, as with queues.", schema: "TaskTypeSettings")],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .tooManyTaskTypes,
                    .unavailable,
                ]),
            handler: { try await $0.changeTaskType($1) }),
        Route(
            method: .get, path: "/api/task-types", scope: .read,
            operation: Operation(
                id: "listTaskTypes", summary: "The types of tasks that can be submitted, and who serves them.",
                answers: [.init(status: 200, description: "Ascending by name.", schema: "TaskTypes")]),
            handler: { try await $0.taskTypes($1) }),
        Route(
            method: .delete, path: "/api/task-types/{type}", scope: .admin,
            operation: Operation(
                id: "forgetTaskType",
                summary: "Forgets a type that workers have served: its tasks are refused until one serves it again.",
                parameters: [.taskType],
                answers: [
                    .init(status: 204, description: "It is forgotten. Tasks of it that wait are kept.", schema: nil)
                ],
                problems: [.notFound]),
            handler: { try await $0.forgetTaskType($1) }),
    ]
}

extension Operation.Parameter {
    fileprivate static let taskType = Self(
        name: "type", place: "path", schema: ["type": "string"], description: "The name of a type of tasks.")
}

extension API {
    /// `GET /api/task-types`
    func taskTypes(_ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        let reports = await service.taskTypeReports()
        return json(TaskTypesDocument(reports), reserving: 128 * (reports.count + 1))
    }

    /// `PATCH /api/task-types/{type}`
    func changeTaskType(_ request: APIRequest) async throws -> Response {
        let name = request.parameter
        _ = try request.query([])
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        guard (1...Limits.nameBytes).contains(name.utf8.count), !name.hasPrefix(TaskSpec.reservedTypes) else {
            throw Problem.invalid("type", "must be 1...\(Limits.nameBytes) bytes, and no type of the cluster's own")
        }
        let fields = try TypeChangeParser.parse(request.body)
        guard service.signsCallbacks || !fields.contains(where: { if case .endpoint(_?) = $0 { true } else { false } })
        else {
            throw Problem.endpointUnsigned
        }
        let settings = try await changeSettings(.type(name, fields))
        return json(TypeSettingsDocument(settings.type(name)))
    }

    /// `DELETE /api/task-types/{type}`
    func forgetTaskType(_ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        guard await service.forgetTaskType(request.parameter) else {
            throw Problem(.notFound, "no worker has served the type \(quoted(request.parameter))")
        }
        return Response(status: .noContent)
    }
}

extension Schemas {
    static let ofTaskTypes: [String: JSONValue] = [
        "TaskTypes": taskTypes, "TaskTypeChange": taskTypeChange, "TaskTypeSettings": taskTypeSettings,
    ]

    static let taskTypes = object([
        "task_types": array(
            object([
                "name": string, "nodes": described(array(string), "Nodes that run it themselves."),
                "workers_since": described(nullable(time), "When a worker has served it, to the hour; null: none has."),
                "declared_at": described(
                    nullable(time), "When a client said that it is declared in code, if no worker has served it since."),
                "settings": reference("TaskTypeSettings"),
                "breakers": described(
                    array(object(["node": string, "state": words(["open", "half_open"]), "until": nullable(time)])),
                    "Of owners whose circuit breaker for it is not closed."),
                "running": described(count, "Attempts that run now, at nodes and workers."),
                "recent": described(nullable(recentOfType), "Of the last minute; null: none was in use."),
            ]))
    ])

    private static let recentOfType = object([
        "seconds": described(number, "How long was measured."),
        "completion_rate": described(number, "Attempts a second."), "failure_rate": number,
        "wait": described(times, "Seconds until the first start."),
        "run": described(times, "Seconds of attempts that completed or failed."),
    ])

    private static let endpoint = "Nodes post its tasks to this URL, as any worker would run them."

    private static let concurrency = "Of the tasks that one node owns, so many run at the same time."

    static let taskTypeChange: JSONValue = [
        "type": "object", "additionalProperties": false, "minProperties": 1,
        "description": "What is not named stays as it is; null takes a setting back.",
        "properties": [
            "endpoint": described(callbackURL, endpoint),
            "concurrency_per_node": [
                "type": ["integer", "null"], "minimum": 1, "maximum": .integer(Int64(UInt32.max)),
                "description": .string(concurrency),
            ],
            "breaker": [
                "type": ["object", "null"], "additionalProperties": false,
                "description":
                    "After so many failed attempts in a row of the tasks that one node owns, none begins for so many seconds.",
                "properties": [
                    "failures": [
                        "type": ["integer", "null"], "minimum": 1, "maximum": .integer(Int64(Limits.breakerFailures)),
                    ],
                    "rest": seconds("How long.", upTo: Int(Limits.breakerRest / 1000)),
                ],
            ],
        ],
    ]

    static let taskTypeSettings = object([
        "endpoint": described(nullable(string), endpoint),
        "concurrency_per_node": described(nullable(count), concurrency),
        "breaker": nullable(object(["failures": count, "rest": described(number, "Seconds.")])),
    ])
}
