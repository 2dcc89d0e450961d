import ApusAPIModel
public import ApusPrimitives
public import ApusService
public import ApusViews

/// The response body of `GET /api/apps/{app}`: the app's latest declaration.
public struct AppDocument: Sendable, JSONWritable {
    private let app: AppSettings

    public init(_ app: AppSettings) { self.app = app }

    private enum CodingKeys: String, CodingKey { case name, types, queues, schedules }

    public func write(to json: inout JSONWriter) {
        json.writeObject(CodingKeys.self) { object in
            object.put(.name, app.name)
            object.put(.types) { json in json.writeObject(app.types.map { (key: $0.name, value: RawJSON($0.defaults)) })
            }
            object.put(.queues) { json in
                json.writeObject(
                    app.queues.map { queue in
                        var settings = QueueSettings(name: queue.name)
                        for field in queue.fields { settings.set(field) }
                        return (key: queue.name, value: QueueSettingsDocument(settings))
                    })
            }
            object.put(.schedules, app.schedules.map(\.name))
        }
    }
}

/// The response body of `GET /api/apps`.
public struct AppsDocument: Sendable, JSONWritable {
    private let apps: [AppSettings]

    public init(_ apps: [AppSettings]) { self.apps = apps }

    private enum CodingKeys: String, CodingKey { case apps }

    public func write(to json: inout JSONWriter) {
        json.writeObject(CodingKeys.self) { $0.put(.apps, apps.map(AppDocument.init)) }
    }
}

/// The response body of `PUT` and `DELETE /api/apps/{app}`: the changes that were made, or would be made in a dry run.
public struct AppReportDocument: Sendable, JSONWritable {
    private let report: AppReport
    private let isDryRun: Bool

    public init(_ report: AppReport, isDryRun: Bool) {
        self.report = report
        self.isDryRun = isDryRun
    }

    private enum CodingKeys: String, CodingKey {
        case name, added, changed, removed, kept, overridden
        case isDryRun = "dry_run"
    }

    public func write(to json: inout JSONWriter) {
        json.writeObject(CodingKeys.self) { object in
            object.put(.name, report.name)
            object.put(.isDryRun, isDryRun)
            object.put(.added, report.added)
            object.put(.changed, report.changed)
            object.put(.removed, report.removed)
            object.put(.kept, report.unchanged)
            object.put(.overridden, report.overridden)
        }
    }
}
