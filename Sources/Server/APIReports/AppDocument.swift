public import ApusAPIModel
public import ApusPrimitives
public import ApusService
public import ApusViews

/// The response body of `GET /api/apps/{app}`: the app's latest declaration.
public struct AppDocument: Sendable, JSONWritable {
    private let app: AppSettings

    public init(_ app: AppSettings) { self.app = app }

    private enum CodingKeys: String, CodingKey { case name, types, queues, schedules }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.name, app.name)
            object.writeMember(.types) { json in
                json.writeObject(app.types.map { (key: $0.name, value: VerbatimJSON($0.defaults)) })
            }
            object.writeMember(.queues) { json in
                json.writeObject(
                    app.queues.map { queue in
                        var settings = QueueSettings(name: queue.name)
                        for field in queue.fields { settings.set(field) }
                        return (key: queue.name, value: QueueSettingsDocument(settings))
                    })
            }
            object.writeMember(.schedules, app.schedules.map(\.name))
        }
    }
}

/// The response body of `GET /api/apps`.
public struct AppsDocument: Sendable, JSONWritable {
    private let apps: [AppSettings]

    public init(_ apps: [AppSettings]) { self.apps = apps }

    private enum CodingKeys: String, CodingKey { case apps }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { $0.writeMember(.apps, apps.map(AppDocument.init)) }
    }
}

/// The response body of `PUT` and `DELETE /api/apps/{app}`: the changes that were made, or would be made in a dry run.
public struct AppReportDocument: ResponseDocument {
    @Field("name") var name: String
    @Field("dry_run", "True if the changes were only reported, not applied.") var isDryRun: Bool
    @Field("added", "New entries, such as types/resize, queues/images or schedules/nightly.") var added: [String]
    @Field("changed") var changed: [String]
    @Field("removed", "Entries that the app no longer declares.") var removed: [String]
    @Field("kept") var unchanged: [String]
    @Field("overridden", "Entries that are overridden by a manual setting or by another app.") var overridden: [String]

    public init() {}

    public init(_ report: AppReport, isDryRun: Bool) {
        name = report.name
        self.isDryRun = isDryRun
        added = report.added
        changed = report.changed
        removed = report.removed
        unchanged = report.unchanged
        overridden = report.overridden
    }
}
