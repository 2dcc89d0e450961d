import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusWebServer
import HTTPTypes

extension Route {
    static let backups: [Route] = [
        Route(
            method: .get, path: "/api/export", scope: .read,
            operation: Operation(
                id: "export",
                summary:
                    "One page of a backup: settings, then idempotency keys, then tasks and workflows. The pages, one after the other, "
                    + "are the file.",
                parameters: [
                    .query("after", ["type": "string"], "after of the last line of the page before."),
                    .flag("only_settings", "The first page is the last."),
                ],
                answers: [
                    .init(
                        status: 200, description: "Lines of JSON. The kind of the last one is more, or end.",
                        schema: nil, mediaType: API.linesType)
                ],
                problems: [.invalidInput, .olderMember, .unavailable]),
            handler: { try await $0.export($1) }),
        Route(
            method: .post, path: "/api/import", scope: .admin,
            operation: Operation(
                id: "import",
                summary:
                    "Takes in whole lines of a backup, which have to come in their order. Known tasks are passed over, so a request "
                    + "may be sent again.",
                parameters: [
                    .flag("paused", "Pauses the queues of these lines first."),
                    .flag("keep_settings", "Passes over the lines of settings."),
                    .flag("foreign", "Also takes in tasks of this cluster that it has forgotten long ago."),
                ],
                body: "BackupLine", isBodyOptional: true, takesLines: true,
                answers: [.init(status: 200, description: "What was taken in.", schema: "Restored")],
                problems: [.contentTooLarge, .unsupportedMediaType, .invalidInput, .olderMember, .unavailable]),
            handler: { try await $0.restore($1) }),
    ]
}

extension Operation.Parameter {
    fileprivate static func flag(_ name: String, _ description: String) -> Self {
        query(name, ["type": "boolean", "const": true], description)
    }
}

extension API {
    fileprivate static let linesType = "application/x-ndjson"

    /// `GET /api/export`
    func export(_ request: APIRequest) async throws -> Response {
        let query = try request.query(["after", "only_settings"])
        let onlySettings = try flag("only_settings", query)
        // A loop in a shell begins with an empty one.
        let after = query["after"].flatMap { $0.isEmpty ? nil : $0 }
        guard after == nil || !onlySettings else {
            throw Problem.invalid("?after", "cannot be given with only_settings, which makes one page")
        }
        do throws(BackupFailure) {
            let page = try await service.export(after: after, onlySettings: onlySettings)
            return Response(status: .ok, headers: [.contentType: Self.linesType], body: page.lines)
        } catch {
            throw Problem(error)
        }
    }

    /// `POST /api/import`
    func restore(_ request: APIRequest) async throws -> Response {
        let query = try request.query(["paused", "keep_settings", "foreign"])
        _ = try BodyFormat.of(request.headers, allowsLines: true)
        var options = RestoreOptions()
        options.pauses = try flag("paused", query)
        options.keepsSettings = try flag("keep_settings", query)
        options.isForeign = try flag("foreign", query)
        do throws(BackupFailure) {
            return json(RestoredDocument(report: try await service.restore(request.body, options)))
        } catch {
            throw Problem(error)
        }
    }
}

private struct RestoredDocument: JSONWritable {
    private enum Key: String, CodingKey {
        case settings, keys, tasks, workflows, known, failed, paused, changed
        case stillPaused = "still_paused"
        case backupSchedules = "backup_schedules"
    }

    let report: RestoreReport

    func write(to json: inout JSONWriter) {
        json.object(Key.self) {
            $0.put(.settings, report.settings)
            $0.put(.keys, report.keys)
            $0.put(.tasks, report.tasks)
            $0.put(.workflows, report.workflows)
            $0.put(.known, report.known)
            $0.put(.failed, report.failed)
            $0.put(.paused, report.paused)
            $0.put(.changed, report.changed ?? [])
            $0.put(.stillPaused, report.stillPaused ?? [])
            $0.put(.backupSchedules, report.backupSchedules ?? [])
        }
    }
}

extension Problem {
    fileprivate init(_ failure: BackupFailure) {
        switch failure {
        case .invalid(let place, let reason): self = .invalid(place, reason)
        case .tooOld(let node):
            self.init(.olderMember, "\(node) runs a version that does not know backups: upgrade the nodes first")
        case .refused(.tooManySchedules), .refused(.schedulesTooLarge):
            self.init(.tooManySchedules, "there is no room for the schedules of the backup: delete others")
        case .refused(.tooManyApps):
            self.init(.tooManyApps, "there is no room for the apps of the backup: delete others")
        case .refused(let refusal): self = .refused(refusal)
        case .full(let reason):
            self.init(.full, "\(reason); send the same lines again when there is", headers: [.retryAfter: "5"])
        case .unavailable(let reason): self = .unavailable("\(reason); send the same request again, to any node")
        }
    }
}

extension Schemas {
    static let ofBackups: [String: JSONValue] = [
        "BackupLine": ["type": "object", "description": "A line as GET /api/export writes it."],
        "Restored": object([
            "settings": described(count, "Those that have changed something."), "keys": count, "tasks": count,
            "workflows": count, "known": described(count, "Tasks and workflows that were passed over."),
            "failed": described(count, "Of tasks: those that were open, and must not run."),
            "paused": described(array(string), "The queues of these lines, if they were to be paused."),
            "changed": described(array(string), "The kind and name of each changed setting."),
            "still_paused": described(
                array(string), "Queues that stay paused, although these lines do not pause them."),
            "backup_schedules": described(array(string), "The schedules of these lines that make backups."),
        ]),
    ]
}
