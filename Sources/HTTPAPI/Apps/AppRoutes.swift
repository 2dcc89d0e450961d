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
                id: "listApps", summary: "What the code of all apps has said last.",
                answers: [.init(status: 200, description: "Ascending by name.", schema: "Apps")],
                problems: [.invalidInput, .unavailable]),
            handler: { try await $0.apps($1) }),
        Route(
            method: .get, path: "/api/apps/{app}", scope: .read,
            operation: Operation(
                id: "getApp", summary: "What the code of one app has said last.", parameters: [.app],
                answers: [.init(status: 200, description: "The app.", schema: "App")],
                problems: [.invalidInput, .notFound, .unavailable]),
            handler: { try await $0.app($1) }),
        Route(
            method: .put, path: "/api/apps/{app}", scope: .admin,
            operation: Operation(
                id: "declareApp",
                summary:
                    "Sets what the code of an app says of its types of tasks, queues and schedules, as one change. What it has said "
                    + "before and does not say again is taken back. What was set by hand goes before it.",
                parameters: [.app, .dryRun], body: "AppDraft",
                answers: [.init(status: 200, description: "What has changed, or would.", schema: "AppReport")],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .unknownTaskType,
                    .tooManyApps,
                    .olderMember, .unavailable,
                ]),
            handler: { try await $0.declareApp($1) }),
        Route(
            method: .delete, path: "/api/apps/{app}", scope: .admin,
            operation: Operation(
                id: "deleteApp", summary: "Takes back all that an app has said. Tasks that wait are kept.",
                parameters: [.app, .dryRun],
                answers: [.init(status: 200, description: "What has changed, or would.", schema: "AppReport")],
                problems: [.invalidInput, .notFound, .unavailable]),
            handler: { try await $0.deleteApp($1) }),
    ]
}

extension Operation.Parameter {
    fileprivate static let app = Self(
        name: "app", place: "path", schema: ["type": "string"], description: "The name of an app.")
    fileprivate static let dryRun = query(
        "dry_run", ["type": "boolean", "const": true], "Only tells what would change.")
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
                "there is no app \(quoted(request.parameter))" + (nearest.map { ", did you mean \"\($0)\"?" } ?? ""))
        }
        return app
    }

    /// `PUT /api/apps/{app}`
    func declareApp(_ request: APIRequest) async throws -> Response {
        let isTrial = try isTrial(request)
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        guard NodeName.isValid(request.parameter) else {
            throw Problem.invalid("app", "must match [a-z0-9][a-z0-9._-]{0,62}, got \(quoted(request.parameter))")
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
                "\(node) runs a version that does not know apps: upgrade the nodes first; nothing was changed")
        case .refused(.tooManyApps):
            throw Problem(
                .tooManyApps,
                "there may be \(Limits.apps) apps, which take \(Limits.appsBytes) bytes together: delete one before you "
                    + "declare another; nothing was changed")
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
                "By name: what a task of the type has if its submission leaves it open. That goes before its queue."),
            "queues": named(reference("QueueChange"), "By name, as in PATCH /api/queues/{queue}."),
            "schedules": named(reference("ScheduleDraft"), "By name, as in PUT /api/schedules/{schedule}."),
        ],
    ]

    static let app = object([
        "name": string, "types": ["type": "object", "additionalProperties": typeDefaults],
        "queues": ["type": "object", "additionalProperties": reference("QueueSettings")],
        "schedules": array(string),
    ])

    private static func parts(_ description: String) -> JSONValue { described(array(string), description) }

    static let appReport = object([
        "name": string, "dry_run": described(boolean, "Nothing was changed."),
        "added": parts("As types/resize, queues/images or schedules/nightly."), "changed": array(string),
        "removed": parts("What it has said before, and does not say any more."), "kept": array(string),
        "overridden": parts("Of these what was set by hand or by another app, which goes before."),
    ])
}
