import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWebServer
import HTTPTypes

/// The routes that manage schedules.
enum ScheduleRoutes {
    static let all: [Route] = [
        Route(
            method: .get, path: "/api/schedules", scope: .read,
            operation: Operation(
                id: "listSchedules", summary: "List schedules.",
                responses: [.init(status: 200, description: "The schedules, sorted by name.", schema: "Schedules")],
                problems: [.unavailable]),
            handler: { try await $0.handleListSchedules($1) }),
        Route(
            method: .get, path: "/api/schedules/{schedule}", scope: .read,
            operation: Operation(
                id: "getSchedule", summary: "Get a schedule, with its upcoming and recent runs.",
                parameters: [scheduleParameter],
                responses: [.init(status: 200, description: "The schedule.", schema: "Schedule")],
                problems: [.notFound, .unavailable]),
            handler: { try await $0.handleGetSchedule($1) }),
        Route(
            method: .put, path: "/api/schedules/{schedule}", scope: .admin,
            operation: Operation(
                id: "putSchedule",
                summary: "Create or replace a schedule. Omitted fields are set to their defaults.",
                parameters: [scheduleParameter, .declared], body: "ScheduleDraft",
                responses: [
                    .init(status: 201, description: "The schedule was created.", schema: "Schedule"),
                    .init(status: 200, description: "The schedule was updated.", schema: "Schedule"),
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .tooManySchedules,
                    .malformedHeader, .tooManyTaskTypes, .unavailable,
                ]),
            handler: { try await $0.handlePutSchedule($1) }),
        Route(
            method: .delete, path: "/api/schedules/{schedule}", scope: .admin,
            operation: Operation(
                id: "deleteSchedule", summary: "Delete a schedule. Tasks that it already submitted are not affected.",
                parameters: [scheduleParameter],
                responses: [.init(status: 204, description: "The schedule was deleted.", schema: nil)],
                problems: [.notFound, .unavailable]),
            handler: { try await $0.handleDeleteSchedule($1) }),
    ]

    private static let scheduleParameter = Operation.Parameter(
        name: "schedule", location: "path", schema: ["type": "string"], description: "The schedule name.")
}

extension API {
    /// Handles `GET /api/schedules`.
    func handleListSchedules(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        try await currentSettings()
        let reports = await service.schedules.schedules(named: nil)
        return jsonResponse(SchedulesDocument(reports), reservingBytes: 256 + 1024 * reports.count)
    }

    /// Handles `GET /api/schedules/{schedule}`.
    func handleGetSchedule(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        try await currentSettings()
        guard NodeName.isValid(request.pathParameter),
            let report = await service.schedules.schedules(named: request.pathParameter).first
        else {
            throw scheduleNotFoundProblem(for: request)
        }
        return jsonResponse(ScheduleDocument(report), reservingBytes: 2048)
    }

    /// Handles `PUT /api/schedules/{schedule}`.
    func handlePutSchedule(_ request: APIRequest) async throws -> Response {
        let name = request.pathParameter
        _ = try request.parseQuery(allowing: [])
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        guard NodeName.isValid(name) else {
            throw Problem.invalid(at: "schedule", "\(nameRule), got \(quoted(name))")
        }
        let now = clock()
        let draft = try ScheduleParser.parse(request.body, name: name, now: now, settings: service.settings.lastSeen)
        try await registerDeclaredTaskTypes(in: request)
        switch await service.schedules.setSchedule(draft) {
        case .created(let report):
            return jsonResponse(
                ScheduleDocument(report), status: .created, headers: [.location: "/api/schedules/\(name)"],
                reservingBytes: 2048)
        case .changed(let report): return jsonResponse(ScheduleDocument(report), reservingBytes: 2048)
        case .unknownTimeZone(let reason): throw Problem.invalid(at: "/time_zone", reason)
        case .callbackUnsigned: throw Problem.callbackUnsigned
        case .unknownNestedType(let type, let nearest):
            throw Problem.unknownTaskType(type, closestMatch: nearest, at: "/task/payload")
        case .unknownTaskType(let nearest):
            throw Problem.unknownTaskType(draft.task.type, closestMatch: nearest, at: "/task/task_type")
        case .rejected(let rejection): throw scheduleProblem(for: rejection, request: request)
        case .unavailable(let reason): throw Problem.changeNotApplied(reason)
        case .unconfirmed(let reason): throw Problem.changeUnconfirmed(reason)
        }
    }

    /// Handles `DELETE /api/schedules/{schedule}`.
    func handleDeleteSchedule(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        guard NodeName.isValid(request.pathParameter) else { throw scheduleNotFoundProblem(for: request) }
        switch await service.settings.changeSettings(.deleteSchedule(request.pathParameter)) {
        case .applied: return Response(status: .noContent)
        case .rejected(let rejection): throw scheduleProblem(for: rejection, request: request)
        case .unavailable(let reason): throw Problem.changeNotApplied(reason)
        case .unconfirmed(let reason):
            throw Problem.unavailable(
                "\(reason); the deletion of the schedule may still take effect", retryAfterSeconds: 2)
        }
    }

    private func scheduleProblem(for rejection: SettingsRejection, request: APIRequest) -> Problem {
        switch rejection {
        case .unknownSchedule: scheduleNotFoundProblem(for: request)
        case .tooManySchedules:
            Problem(
                .tooManySchedules,
                "the cluster has reached its limit of \(Limits.schedules) schedules; delete one first")
        case .schedulesTooLarge:
            Problem(
                .tooManySchedules,
                "schedules are limited to \(Limits.schedulesBytes) bytes in total; delete some or make their tasks smaller"
            )
        case .invalid, .tooManyQueues, .tooManySubscriptions, .tooManyTypes, .tooManyApps, .tooManyTokens, .tokenExists,
            .sqsSettingsTooLarge:
            .invalid(at: "", "the schedule is invalid or would exceed a limit; nothing was changed")
        }
    }

    private func scheduleNotFoundProblem(for request: APIRequest) -> Problem {
        Problem(.notFound, "schedule \(quoted(request.pathParameter)) not found")
    }
}

extension Schemas {
    static let scheduleSchemas: [String: JSONValue] = [
        "Schedule": schedule, "ScheduleDraft": scheduleDraft,
        "Schedules": object(["schedules": array(reference(toSchema: "Schedule"))]),
    ]

    private static let scheduledTask = described(
        submissionSchema(in: .schedule),
        "The task to submit on each run. It cannot have a start time, dependencies or an idempotency key, "
            + "and `unique` supports only `keep`. Its payload is limited to \(Limits.scheduledPayloadBytes) bytes."
    )

    static let scheduleDraft: JSONValue = [
        "type": "object", "additionalProperties": false, "required": ["task"],
        "description": "Set either `cron` or `interval`.",
        "properties": [
            "cron": described(
                nullable(string),
                "A cron expression (minute, hour, day, month, weekday) with an optional leading seconds field, or a macro such as @daily."
            ),
            "interval": [
                "type": ["number", "null"], "minimum": .integer(Limits.scheduleInterval / 1000),
                "maximum": .integer(Limits.longestInterval / 1000),
                "description": "Seconds between runs, counted from the last change to the schedule.",
            ],
            "time_zone": described(
                nullable(string), "The time zone of the cron expression, such as Europe/Zurich. Defaults to UTC."),
            "jitter": secondsSchema(
                description: "Delay each run by a pseudorandom time of up to this many seconds.",
                maxSeconds: Int(Limits.scheduleJitter / 1000)),
            "overlap": described(
                nullable(stringEnum(OverlapPolicy.allCases.map(\.name))),
                "What happens if the previous run's task is unfinished. `skip` (default) skips "
                    + "the new run, `queue` makes it wait, and `replace` cancels the previous task."),
            "catch_up": described(
                nullable(stringEnum(CatchUpPolicy.allCases.map(\.name))),
                "Which runs to make up if an outage delays them by more than \(Limits.scheduleGrace / 1000) "
                    + "seconds: none (default), the last one, or all. Catch-up is limited "
                    + "to \(Limits.caughtUpFirings) runs and \(Limits.catchUpWindow / 86_400_000) days."),
            "paused": described(
                nullable(boolean), "If true, the schedule does not run. Runs missed while it is paused are not made up."
            ),
            "task": scheduledTask,
        ],
    ]
}
