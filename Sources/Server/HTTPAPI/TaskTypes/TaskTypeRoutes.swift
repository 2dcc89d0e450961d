import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWebServer
import HTTPTypes

/// The routes that list task types and change their settings.
enum TaskTypeRoutes {
    static let all: [Route] = [
        Route(
            method: .patch, path: "/api/task-types/{type}", scope: .admin,
            operation: Operation(
                id: "changeTaskType",
                summary:
                    "Change a task type's settings for the whole cluster. Omitted fields are unchanged, and null resets a field.",
                parameters: [taskTypeParameter], body: "TaskTypeChange",
                responses: [
                    .init(status: 200, description: "The new settings apply on every node.", schema: "TaskTypeSettings")
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .tooManyTaskTypes,
                    .unavailable,
                ]),
            handler: { try await $0.handleChangeTaskType($1) }),
        Route(
            method: .get, path: "/api/task-types", scope: .read,
            operation: Operation(
                id: "listTaskTypes",
                summary: "List the task types that can be submitted, with their settings and statistics.",
                responses: [.init(status: 200, description: "The task types, sorted by name.", schema: "TaskTypes")]),
            handler: { try await $0.handleListTaskTypes($1) }),
        Route(
            method: .delete, path: "/api/task-types/{type}", scope: .admin,
            operation: Operation(
                id: "forgetTaskType",
                summary:
                    "Remove a task type registered by workers. New tasks of this type are rejected until a worker serves it again.",
                parameters: [taskTypeParameter],
                responses: [
                    .init(
                        status: 204, description: "The task type was removed. Its waiting tasks are kept.", schema: nil)
                ],
                problems: [.notFound]),
            handler: { try await $0.handleRemoveTaskType($1) }),
    ]

    private static let taskTypeParameter = Operation.Parameter(
        name: "type", location: "path", schema: ["type": "string"], description: "The task type.")
}

extension API {
    /// Handles `GET /api/task-types`.
    func handleListTaskTypes(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        let reports = await service.taskTypes.taskTypeReports()
        return jsonResponse(TaskTypesDocument(reports), reservingBytes: 128 * (reports.count + 1))
    }

    /// Handles `PATCH /api/task-types/{type}`.
    func handleChangeTaskType(_ request: APIRequest) async throws -> Response {
        let name = request.pathParameter
        _ = try request.parseQuery(allowing: [])
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        guard (1...Limits.nameBytes).contains(name.utf8.count), !name.hasPrefix(TaskSpec.reservedTypePrefix) else {
            throw Problem.invalid(
                at: "type",
                "must be 1 to \(Limits.nameBytes) bytes long and must not start with the reserved prefix \"\(TaskSpec.reservedTypePrefix)\""
            )
        }
        let fields = try TaskTypeChangeParser.parse(request.body)
        guard
            service.submission.signsCallbacks
                || !fields.contains(where: { if case .endpoint(_?) = $0 { true } else { false } })
        else {
            throw Problem.endpointUnsigned
        }
        let settings = try await changeSettings(.type(name, fields))
        return jsonResponse(TypeSettingsDocument(settings.typeSettings(named: name)))
    }

    /// Handles `DELETE /api/task-types/{type}`.
    func handleRemoveTaskType(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        guard await service.taskTypes.deleteTaskType(request.pathParameter) else {
            throw Problem(.notFound, "task type \(quoted(request.pathParameter)) is not registered by any worker")
        }
        return Response(status: .noContent)
    }
}

extension Schemas {
    static let taskTypeSchemas: [String: JSONValue] = [
        "TaskTypes": TaskTypesDocument.objectSchema, "TaskTypeChange": taskTypeChange,
        "TaskTypeSettings": TypeSettingsDocument.objectSchema,
    ]

    static let taskTypeChange: JSONValue = [
        "type": "object", "additionalProperties": false, "minProperties": 1,
        "description": "Omitted fields are unchanged, and null resets a field.",
        "properties": [
            "endpoint": described(callbackURL, TypeSettingsDocument.endpointDescription),
            "concurrency_per_node": [
                "type": ["integer", "null"], "minimum": 1, "maximum": .integer(Int64(UInt32.max)),
                "description": .string(TypeSettingsDocument.concurrencyDescription),
            ],
            "breaker": [
                "type": ["object", "null"], "additionalProperties": false,
                "description":
                    "Circuit breaker. After `failures` consecutive failed attempts among the tasks that a node owns, that node starts no task of this type for `rest` seconds.",
                "properties": [
                    "failures": [
                        "type": ["integer", "null"], "minimum": 1, "maximum": .integer(Int64(Limits.breakerFailures)),
                    ],
                    "rest": secondsSchema(
                        description: "Seconds that the circuit breaker stays open.",
                        maxSeconds: Int(Limits.breakerCooldown / 1000)),
                ],
            ],
        ],
    ]
}
