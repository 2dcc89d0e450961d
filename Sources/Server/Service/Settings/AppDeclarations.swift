import ApusPrimitives
public import ApusViews

/// The task types, queues and schedules that an app declares in its code. See `AppSettings`.
public struct AppDraft: Sendable, Hashable {
    public var name: String
    public var types: [AppSettings.TaskType] = []
    public var queues: [AppSettings.Queue] = []
    public var schedules: [ScheduleDraft] = []

    public init(name: String) {
        self.name = name
    }
}

public enum AppOutcome: Sendable, Hashable {
    case applied(AppReportDocument)
    /// A schedule submits a task type that has been neither declared nor served.
    case unknownTaskType(String, schedule: String, nearest: String?)
    case unknownTimeZone(String, schedule: String)
    case callbackUnsigned
    case rejected(SettingsRejection)
    case unavailable(String)
    case unconfirmed(String)
}
