import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusViews
import ApusWebServer
import HTTPTypes

/// The routes that manage app declarations.
enum AppRoutes {
    static let all: [Route] = [
        Route(
            method: .get, path: "/api/apps", scope: .read,
            operation: Operation(
                id: "listApps", summary: "List apps and their declarations.",
                responses: [.init(status: 200, description: "The apps, sorted by name.", schema: "Apps")],
                problems: [.invalidInput, .unavailable]),
            handler: { try await $0.handleListApps($1) }),
        Route(
            method: .get, path: "/api/apps/{app}", scope: .read,
            operation: Operation(
                id: "getApp", summary: "Get an app's declaration.", parameters: [appParameter],
                responses: [.init(status: 200, description: "The app.", schema: "App")],
                problems: [.invalidInput, .notFound, .unavailable]),
            handler: { try await $0.handleGetApp($1) }),
        Route(
            method: .put, path: "/api/apps/{app}", scope: .admin,
            operation: Operation(
                id: "declareApp",
                summary:
                    "Apply an app's task types, queues and schedules atomically. Entries "
                    + "that are no longer declared are removed. Manual settings take precedence.",
                parameters: [appParameter, dryRunParameter], body: "AppDraft",
                responses: [
                    .init(
                        status: 200, description: "The changes that were made, or would be made in a dry run.",
                        schema: "AppReport")
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .unknownTaskType,
                    .tooManyApps, .wrongState, .unavailable,
                ]),
            handler: { try await $0.handleDeclareApp($1) }),
        Route(
            method: .delete, path: "/api/apps/{app}", scope: .admin,
            operation: Operation(
                id: "deleteApp", summary: "Delete an app and the settings that it declared. Waiting tasks are kept.",
                parameters: [appParameter, dryRunParameter],
                responses: [
                    .init(
                        status: 200, description: "The changes that were made, or would be made in a dry run.",
                        schema: "AppReport")
                ],
                problems: [.invalidInput, .notFound, .unavailable]),
            handler: { try await $0.handleDeleteApp($1) }),
    ]

    private static let appParameter = Operation.Parameter(
        name: "app", location: "path", schema: ["type": "string"], description: "The app name.")
    private static let dryRunParameter = Operation.Parameter.query(
        "dry_run", ["type": "boolean", "const": true], "Report the changes without applying them.")
}

extension API {
    /// Handles `GET /api/apps`.
    func handleListApps(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        return jsonResponse(AppsDocument(try await currentSettings().apps))
    }

    /// Handles `GET /api/apps/{app}`.
    func handleGetApp(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        return jsonResponse(AppDocument(try await findApp(for: request)))
    }

    private func findApp(for request: APIRequest) async throws(Problem) -> AppSettings {
        let settings = try await currentSettings()
        guard let app = settings.app(named: request.pathParameter) else {
            let nearest = nearestName(to: request.pathParameter, among: settings.apps.map(\.name))
            throw Problem(
                .notFound,
                "app \(quoted(request.pathParameter)) not found" + (nearest.map { "; did you mean \"\($0)\"?" } ?? ""))
        }
        return app
    }

    /// Handles `PUT /api/apps/{app}`.
    func handleDeclareApp(_ request: APIRequest) async throws -> Response {
        let isDryRun = try isDryRun(request)
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        guard NodeName.isValid(request.pathParameter) else {
            throw Problem.invalid(at: "app", "\(nameRule), got \(quoted(request.pathParameter))")
        }
        let draft = try AppParser.parse(request.body, appName: request.pathParameter, now: clock())
        return try makeResponse(for: await service.settings.declareApp(draft, isDryRun: isDryRun))
    }

    /// Handles `DELETE /api/apps/{app}`.
    func handleDeleteApp(_ request: APIRequest) async throws -> Response {
        let isDryRun = try isDryRun(request)
        return try makeResponse(
            for: await service.settings.deleteApp(try await findApp(for: request).name, isDryRun: isDryRun))
    }

    private func isDryRun(_ request: APIRequest) throws(Problem) -> Bool {
        try parseBooleanParameter(named: "dry_run", in: try request.parseQuery(allowing: ["dry_run"]))
    }

    private func makeResponse(for outcome: AppOutcome) throws(Problem) -> Response {
        switch outcome {
        case .applied(let report):
            return jsonResponse(report, reservingBytes: 1024)
        case .unknownTaskType(let type, let schedule, let nearest):
            throw Problem.unknownTaskType(type, closestMatch: nearest, at: "/schedules/\(schedule)/task/task_type")
        case .unknownTimeZone(let reason, let schedule):
            throw Problem.invalid(at: "/schedules/\(schedule)/time_zone", reason)
        case .callbackUnsigned: throw Problem.callbackUnsigned
        case .rejected(.tooManyApps):
            throw Problem(
                .tooManyApps,
                "the cluster allows \(Limits.apps) apps with a total size of "
                    + "\(Limits.appsBytes) bytes; delete an app first; nothing was changed")
        case .rejected(let rejection): throw Problem.settingsRejected(rejection)
        case .unavailable(let reason): throw Problem.changeNotApplied(reason)
        case .unconfirmed(let reason): throw Problem.changeUnconfirmed(reason)
        }
    }
}

extension Schemas {
    static let appSchemas: [String: JSONValue] = [
        "App": app, "AppDraft": appDraft, "AppReport": AppReportDocument.objectSchema,
        "Apps": object(["apps": array(reference(toSchema: "App"))]),
    ]

    private static func namedDeclarationsSchema(valueSchema schema: JSONValue, description: String) -> JSONValue {
        [
            "type": ["object", "null"], "additionalProperties": schema,
            "maxProperties": .integer(Int64(Limits.declaredParts)), "description": .string(description),
        ]
    }

    /// The schema of a task type's defaults, which are a subset of the submission fields.
    private static let typeDefaults: JSONValue = {
        var properties: [String: JSONValue] = [:]  // Bound: one entry per field that can have a default.
        for name in SubmissionParser.defaultableFieldNames {
            properties[name] = submissionSchema()["properties"]?[name]
        }
        return ["type": "object", "additionalProperties": false, "properties": .object(properties)]
    }()

    static let appDraft: JSONValue = [
        "type": "object", "additionalProperties": false,
        "properties": [
            "types": namedDeclarationsSchema(
                valueSchema: typeDefaults,
                description:
                    "Defaults for submitted tasks, keyed by task type. They take precedence over the queue's defaults."),
            "queues": namedDeclarationsSchema(
                valueSchema: reference(toSchema: "QueueChange"),
                description: "Queue settings keyed by name, with the fields of PATCH /api/queues/{queue}."),
            "schedules": namedDeclarationsSchema(
                valueSchema: reference(toSchema: "ScheduleDraft"),
                description: "Schedules keyed by name, with the fields of PUT /api/schedules/{schedule}."
            ),
        ],
    ]

    static let app = object([
        "name": string, "types": ["type": "object", "additionalProperties": typeDefaults],
        "queues": ["type": "object", "additionalProperties": reference(toSchema: "QueueSettings")],
        "schedules": array(string),
    ])
}
