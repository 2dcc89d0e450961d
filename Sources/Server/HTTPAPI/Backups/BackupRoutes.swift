import ApusService
import ApusWebServer
import HTTPTypes

/// The routes that export and import backups.
enum BackupRoutes {
    static let all: [Route] = [
        Route(
            method: .get, path: "/api/export", scope: .read,
            operation: Operation(
                id: "export",
                summary:
                    "Export one page of a backup: settings, then idempotency keys, then "
                    + "tasks and workflows. Concatenate the pages to form the backup file.",
                parameters: [
                    .query("after", ["type": "string"], "The `after` value from the last line of the previous page."),
                    booleanQueryParameter(
                        named: "only_settings", description: "Export only the settings, in a single page."),
                ],
                responses: [
                    .init(
                        status: 200,
                        description:
                            "One JSON object per line. The last line's `kind` is `more` if another page follows, and `end` otherwise.",
                        schema: nil, mediaType: API.ndjsonMediaType)
                ],
                problems: [.invalidInput, .unavailable]),
            handler: { try await $0.handleExportBackup($1) }),
        Route(
            method: .post, path: "/api/import", scope: .admin,
            operation: Operation(
                id: "import",
                summary:
                    "Import complete lines of a backup, in their original order. Existing tasks are skipped, so a request is safe to repeat.",
                parameters: [
                    booleanQueryParameter(named: "paused", description: "Pause the affected queues before importing."),
                    booleanQueryParameter(
                        named: "keep_settings",
                        description: "Keep the cluster's current settings, and skip those in the backup."),
                    booleanQueryParameter(
                        named: "foreign",
                        description: "Also import tasks that came from this cluster and have since been deleted."),
                ],
                body: "BackupLine", isBodyOptional: true, acceptsNDJSON: true,
                responses: [.init(status: 200, description: "A summary of the import.", schema: "Restored")],
                problems: [.contentTooLarge, .unsupportedMediaType, .invalidInput, .unavailable]),
            handler: { try await $0.handleImportBackup($1) }),
    ]

    private static func booleanQueryParameter(named name: String, description: String) -> Operation.Parameter {
        Operation.Parameter.query(name, ["type": "boolean", "const": true], description)
    }
}

extension API {
    fileprivate static let ndjsonMediaType = "application/x-ndjson"

    /// Handles `GET /api/export`.
    func handleExportBackup(_ request: APIRequest) async throws -> Response {
        let query = try request.parseQuery(allowing: ["after", "only_settings"])
        let onlySettings = try parseBooleanParameter(named: "only_settings", in: query)
        // Treat an empty `after` as absent, because a paging loop in a shell script starts with an empty variable.
        let after = query["after"].flatMap { $0.isEmpty ? nil : $0 }
        guard after == nil || !onlySettings else {
            throw Problem.invalid(at: "?after", "cannot be combined with only_settings, which returns a single page")
        }
        do throws(BackupFailure) {
            let page = try await service.backups.exportBackup(after: after, onlySettings: onlySettings)
            return Response(status: .ok, headers: [.contentType: Self.ndjsonMediaType], body: page.lines)
        } catch {
            throw Problem(error)
        }
    }

    /// Handles `POST /api/import`.
    func handleImportBackup(_ request: APIRequest) async throws -> Response {
        let query = try request.parseQuery(allowing: ["paused", "keep_settings", "foreign"])
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: true)
        var options = RestoreOptions()
        options.pausesQueues = try parseBooleanParameter(named: "paused", in: query)
        options.keepsSettings = try parseBooleanParameter(named: "keep_settings", in: query)
        options.isForeign = try parseBooleanParameter(named: "foreign", in: query)
        do throws(BackupFailure) {
            return jsonResponse(try await service.backups.restoreBackup(request.body, options))
        } catch {
            throw Problem(error)
        }
    }
}

extension Problem {
    fileprivate init(_ failure: BackupFailure) {
        switch failure {
        case .invalid(let location, let reason): self = .invalid(at: location, reason)
        case .rejected(.tooManySchedules), .rejected(.schedulesTooLarge):
            self.init(
                .tooManySchedules,
                "the backup's schedules would exceed the cluster's limit; delete other schedules first")
        case .rejected(.tooManyApps):
            self.init(.tooManyApps, "the backup's apps would exceed the cluster's limit; delete other apps first")
        case .rejected(let rejection): self = .settingsRejected(rejection)
        case .full(let reason):
            self.init(
                .full, "\(reason); send the same lines again when capacity is available", headers: [.retryAfter: "5"])
        case .unavailable(let reason): self = .unavailable("\(reason); send the same request again to any node")
        }
    }
}

extension Schemas {
    static let backupSchemas: [String: JSONValue] = [
        "BackupLine": ["type": "object", "description": "One line of the output of GET /api/export."],
        "Restored": ImportSummaryDocument.objectSchema,
    ]
}
