import ApusAPIModel
public import ApusPrimitives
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
