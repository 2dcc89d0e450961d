import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWebServer
import HTTPTypes

extension Route {
    static let schedules: [Route] = [
        Route(
            method: .get, path: "/api/schedules", scope: .read,
            operation: Operation(
                id: "listSchedules", summary: "Every schedule of the cluster.",
                answers: [.init(status: 200, description: "Ascending by name.", schema: "Schedules")]),
            handler: { try await $0.schedules($1) }),
        Route(
            method: .get, path: "/api/schedules/{schedule}", scope: .read,
            operation: Operation(
                id: "getSchedule", summary: "One schedule: when it fires next, and what became of its last firings.",
                parameters: [.schedule],
                answers: [.init(status: 200, description: "The schedule.", schema: "Schedule")], problems: [.notFound]),
            handler: { try await $0.schedule($1) }),
        Route(
            method: .put, path: "/api/schedules/{schedule}", scope: .admin,
            operation: Operation(
                id: "putSchedule",
                summary: "Makes a schedule, or changes it: what is not given is as in a new one.",
                parameters: [.schedule, .declared], body: "ScheduleDraft",
                answers: [
                    .init(status: 201, description: "Made.", schema: "Schedule"),
                    .init(status: 200, description: "It was there; this is how it is now.", schema: "Schedule"),
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .tooManySchedules,
                    .malformedHeader, .tooManyTaskTypes, .olderMember, .unavailable,
                ]),
            handler: { try await $0.putSchedule($1) }),
        Route(
            method: .delete, path: "/api/schedules/{schedule}", scope: .admin,
            operation: Operation(
                id: "deleteSchedule", summary: "Ends a schedule. Tasks that it has submitted go on.",
                parameters: [.schedule],
                answers: [.init(status: 204, description: "It is gone.", schema: nil)],
                problems: [.notFound, .unavailable]),
            handler: { try await $0.deleteSchedule($1) }),
    ]
}

extension Operation.Parameter {
    fileprivate static let schedule = Self(
        name: "schedule", place: "path", schema: ["type": "string"], description: "The name of a schedule.")
}

extension API {
    /// `GET /api/schedules`
    func schedules(_ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        let reports = await service.schedules(nil)
        return json(SchedulesDocument(reports), reserving: 256 + 1024 * reports.count)
    }

    /// `GET /api/schedules/{schedule}`
    func schedule(_ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        guard NodeName.isValid(request.parameter), let report = await service.schedules(request.parameter).first else {
            throw unknownSchedule(request)
        }
        return json(ScheduleDocument(report), reserving: 2048)
    }

    /// `PUT /api/schedules/{schedule}`
    func putSchedule(_ request: APIRequest) async throws -> Response {
        let name = request.parameter
        _ = try request.query([])
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        guard NodeName.isValid(name) else {
            throw Problem.invalid("schedule", "must match [a-z0-9][a-z0-9._-]{0,62}, got \(quoted(name))")
        }
        let now = clock()
        let draft = try ScheduleParser.parse(request.body, name: name, now: now, settings: service.settings)
        try await declareTypes(of: request)
        if draft.task.needsNewWords { try await requireNewWords() }
        switch await service.setSchedule(draft) {
        case .made(let report):
            return json(
                ScheduleDocument(report), status: .created, headers: [.location: "/api/schedules/\(name)"],
                reserving: 2048)
        case .changed(let report): return json(ScheduleDocument(report), reserving: 2048)
        case .unknownTimeZone(let reason): throw Problem.invalid("/time_zone", reason)
        case .callbackUnsigned: throw Problem.callbackUnsigned
        case .unknownNestedType(let type, let nearest):
            throw Problem.unknownTaskType(type, nearest: nearest, at: "/task/payload")
        case .unknownTaskType(let nearest):
            throw Problem.unknownTaskType(draft.task.type, nearest: nearest, at: "/task/task_type")
        case .refused(let refusal): throw problem(of: refusal, request)
        case .unavailable(let reason): throw Problem.unchanged(reason)
        case .unconfirmed(let reason): throw Problem.perhapsChanged(reason)
        }
    }

    /// `DELETE /api/schedules/{schedule}`
    func deleteSchedule(_ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        guard NodeName.isValid(request.parameter) else { throw unknownSchedule(request) }
        switch await service.change(.deleteSchedule(request.parameter)) {
        case .done: return Response(status: .noContent)
        case .refused(let refusal): throw problem(of: refusal, request)
        case .unavailable(let reason): throw Problem.unchanged(reason)
        case .unconfirmed(let reason): throw Problem.unavailable("\(reason); it may still be deleted", retryAfter: 2)
        }
    }

    private func problem(of refusal: SettingsRefusal, _ request: APIRequest) -> Problem {
        switch refusal {
        case .unknownSchedule: unknownSchedule(request)
        case .tooManySchedules:
            Problem(.tooManySchedules, "there are \(Limits.schedules) schedules: delete one before you make another")
        case .schedulesTooLarge:
            Problem(
                .tooManySchedules,
                "all schedules together may take \(Limits.schedulesBytes) bytes: delete some, or make their tasks smaller"
            )
        case .invalid, .tooManyQueues, .tooManySubscriptions, .tooManyTypes, .tooManyApps, .tooManyTokens, .tokenExists:
            .invalid("", "the schedule would break a rule; nothing was changed")
        }
    }

    private func unknownSchedule(_ request: APIRequest) -> Problem {
        Problem(.notFound, "there is no schedule \(quoted(request.parameter))")
    }
}

extension Schemas {
    static let ofSchedules: [String: JSONValue] = [
        "Schedule": schedule, "ScheduleDraft": scheduleDraft,
        "Schedules": object(["schedules": array(reference("Schedule"))]),
    ]

    private static let scheduledTask = described(
        submission(in: .schedule),
        "A submission, without keys, times and dependencies; its payload may have \(Limits.scheduledPayloadBytes) bytes."
    )

    static let scheduleDraft: JSONValue = [
        "type": "object", "additionalProperties": false, "required": ["task"],
        "description": "Either cron or interval is given.",
        "properties": [
            "cron": described(
                nullable(string),
                "minute hour day month weekday, or with the second before them; or @daily and the like."),
            "interval": [
                "type": ["number", "null"], "minimum": .integer(Limits.scheduleInterval / 1000),
                "maximum": .integer(Limits.longestInterval / 1000),
                "description": "Seconds between two firings, counted from the last change of the schedule.",
            ],
            "time_zone": described(nullable(string), "Of the cron expression, such as Europe/Zurich; UTC by default."),
            "jitter": seconds(
                "Each firing's task starts up to so much later, as if at random.",
                upTo: Int(Limits.scheduleJitter / 1000)),
            "overlap": described(
                nullable(words(OverlapPolicy.allCases.map(\.name))),
                "While a task of an earlier firing is open: skip leaves the firing out (the default), queue has its task wait, "
                    + "replace cancels the open one."),
            "catch_up": described(
                nullable(words(CatchUpPolicy.allCases.map(\.name))),
                "Of firings that are over \(Limits.scheduleGrace / 1000) seconds late, since the cluster was away: none (the "
                    + "default), the last one, or all are made up for; \(Limits.caughtUpFirings) of them and "
                    + "\(Limits.scheduleMemory / 86_400_000) days at most."),
            "paused": described(nullable(boolean), "It does not fire, and what would have fired is not made up for."),
            "task": scheduledTask,
        ],
    ]

    static let schedule = object([
        "name": string, "cron": nullable(string), "time_zone": nullable(string), "interval": nullable(number),
        "jitter": number, "overlap": words(OverlapPolicy.allCases.map(\.name)),
        "catch_up": words(CatchUpPolicy.allCases.map(\.name)), "paused": boolean,
        "task": object(
            told.merging([
                "payload": [:],
                "max_retries": described(
                    nullable(count), "Null: as its queue says when it fires. Likewise retry, timeout."),
                "retry": nullable(retryPolicy), "timeout": nullable(number), "expires_in": nullable(number),
                "callback_url": nullable(string),
            ]) { $1 }),
        "version": described(count, "Rises with every change."), "created_at": time,
        "changed_at": described(time, "What was due before does not fire any more."),
        "next": described(array(time), "When it fires next, without jitter; empty while it is paused."),
        "home": described(nullable(string), "The node that decides about its firings."),
        "recent": described(
            array(
                object([
                    "time": time, "outcome": words(["fired", "left_out"]),
                    "task_id": described(
                        uuid, "Its task; or, if it was left out, the one that was still open."),
                ])), "The last firings that its home knows of, the newest first."),
        "missed": described(
            array(time),
            "The last firings that nobody could decide about in time, and that are not made up for; the newest first."),
        "problem": described(nullable(string), "Why the next firing is late, or there is none."),
    ])
}
