import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusViews
import ApusWebServer
import HTTPTypes

extension Route {
    static let apps: [Route] = [
        Route(
            method: .get, path: "/api/apps", scope: .read,
            operation: Operation(
                id: "listApps", summary: "List apps and their declarations.",
                answers: [.init(status: 200, description: "The apps, sorted by name.", schema: "Apps")],
                problems: [.invalidInput, .unavailable]),
            handler: { try await $0.apps($1) }),
        Route(
            method: .get, path: "/api/apps/{app}", scope: .read,
            operation: Operation(
                id: "getApp", summary: "Get an app's declaration.", parameters: [.app],
                answers: [.init(status: 200, description: "The app.", schema: "App")],
                problems: [.invalidInput, .notFound, .unavailable]),
            handler: { try await $0.app($1) }),
        Route(
            method: .put, path: "/api/apps/{app}", scope: .admin,
            operation: Operation(
                id: "declareApp",
                summary:
                    "Apply an app's task types, queues and schedules atomically. Entries "
                    + "that are no longer declared are removed. Manual settings take precedence.",
                parameters: [.app, .dryRun], body: "AppDraft",
                answers: [
                    .init(
                        status: 200, description: "The changes that were made, or would be made in a dry run.",
                        schema: "AppReport")
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .unknownTaskType,
                    .tooManyApps,
                    .olderMember, .unavailable,
                ]),
            handler: { try await $0.declareApp($1) }),
        Route(
            method: .delete, path: "/api/apps/{app}", scope: .admin,
            operation: Operation(
                id: "deleteApp", summary: "Delete an app and the settings that it declared. Waiting tasks are kept.",
                parameters: [.app, .dryRun],
                answers: [
                    .init(
                        status: 200, description: "The changes that were made, or would be made in a dry run.",
                        schema: "AppReport")
                ],
                problems: [.invalidInput, .notFound, .unavailable]),
            handler: { try await $0.deleteApp($1) }),
    ]
}

extension Operation.Parameter {
    fileprivate static let app = Self(
        name: "app", place: "path", schema: ["type": "string"], description: "The app name.")
    fileprivate static let dryRun = query(
        "dry_run", ["type": "boolean", "const": true], "Report the changes without applying them.")
}

extension API {
    /// `GET /api/apps`
    func apps(_ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        return json(AppsDocument(try currentSettings().apps))
    }

    /// `GET /api/apps/{app}`
    func app(_ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        return json(AppDocument(try find(request)))
    }

    private func find(_ request: APIRequest) throws(Problem) -> AppSettings {
        let settings = try currentSettings()
        guard let app = settings.app(request.parameter) else {
            let nearest = nearestName(to: request.parameter, among: settings.apps.map(\.name))
            throw Problem(
                .notFound,
                "app \(quoted(request.parameter)) not found" + (nearest.map { "; did you mean \"\($0)\"?" } ?? ""))
        }
        return app
    }

    /// `PUT /api/apps/{app}`
    func declareApp(_ request: APIRequest) async throws -> Response {
        let isTrial = try isTrial(request)
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        guard NodeName.isValid(request.parameter) else {
            throw Problem.invalid("app", "\(nameRule), got \(quoted(request.parameter))")
        }
        let draft = try AppParser.parse(request.body, name: request.parameter, now: clock())
        return try answer(await service.declare(draft, isTrial: isTrial), isTrial: isTrial)
    }

    /// `DELETE /api/apps/{app}`
    func deleteApp(_ request: APIRequest) async throws -> Response {
        let isTrial = try isTrial(request)
        return try answer(await service.deleteApp(try find(request).name, isTrial: isTrial), isTrial: isTrial)
    }

    private func isTrial(_ request: APIRequest) throws(Problem) -> Bool {
        try flag("dry_run", try request.query(["dry_run"]))
    }

    private func answer(_ outcome: AppOutcome, isTrial: Bool) throws(Problem) -> Response {
        switch outcome {
        case .done(let report): return json(AppReportDocument(report, isTrial: isTrial), reserving: 1024)
        case .unknownTaskType(let type, let schedule, let nearest):
            throw Problem.unknownTaskType(type, nearest: nearest, at: "/schedules/\(schedule)/task/task_type")
        case .unknownTimeZone(let reason, let schedule):
            throw Problem.invalid("/schedules/\(schedule)/time_zone", reason)
        case .callbackUnsigned: throw Problem.callbackUnsigned
        case .tooOld(let node):
            throw Problem(
                .olderMember,
                "\(node) runs an older version that does not support apps; upgrade it first; nothing was changed")
        case .refused(.tooManyApps):
            throw Problem(
                .tooManyApps,
                "the cluster allows \(Limits.apps) apps with a total size of "
                    + "\(Limits.appsBytes) bytes; delete an app first; nothing was changed")
        case .refused(let refusal): throw Problem.refused(refusal)
        case .unavailable(let reason): throw Problem.unchanged(reason)
        case .unconfirmed(let reason): throw Problem.perhapsChanged(reason)
        }
    }
}

extension Schemas {
    static let ofApps: [String: JSONValue] = [
        "App": app, "AppDraft": appDraft, "AppReport": appReport, "Apps": object(["apps": array(reference("App"))]),
    ]

    private static func named(_ schema: JSONValue, _ description: String) -> JSONValue {
        [
            "type": ["object", "null"], "additionalProperties": schema,
            "maxProperties": .integer(Int64(Limits.declaredParts)), "description": .string(description),
        ]
    }

    /// Fields of a submission.
    private static let typeDefaults: JSONValue = {
        var properties: [String: JSONValue] = [:]  // Bound: the names of the defaults.
        for name in SubmissionParser.defaultNames { properties[name] = submission()["properties"]?[name] }
        return ["type": "object", "additionalProperties": false, "properties": .object(properties)]
    }()

    static let appDraft: JSONValue = [
        "type": "object", "additionalProperties": false,
        "properties": [
            "types": named(
                typeDefaults,
                "Defaults for submitted tasks, keyed by task type. They take precedence over the queue's defaults."),
            "queues": named(
                reference("QueueChange"), "Queue settings keyed by name, with the fields of PATCH /api/queues/{queue}."),
            "schedules": named(
                reference("ScheduleDraft"), "Schedules keyed by name, with the fields of PUT /api/schedules/{schedule}."
            ),
        ],
    ]

    static let app = object([
        "name": string, "types": ["type": "object", "additionalProperties": typeDefaults],
        "queues": ["type": "object", "additionalProperties": reference("QueueSettings")],
        "schedules": array(string),
    ])

    private static func parts(_ description: String) -> JSONValue { described(array(string), description) }

    static let appReport = object([
        "name": string, "dry_run": described(boolean, "True if the changes were only reported, not applied."),
        "added": parts("New entries, such as types/resize, queues/images or schedules/nightly."),
        "changed": array(string),
        "removed": parts("Entries that the app no longer declares."), "kept": array(string),
        "overridden": parts("Entries that are overridden by a manual setting or by another app."),
    ])
}
