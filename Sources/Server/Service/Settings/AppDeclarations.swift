public import ApusPrimitives
public import ApusViews

/// The task types, queues and schedules that an app declares in its code. See `AppSettings`.
public struct AppDraft: Sendable, Hashable {
    public var name: String
    public var types: [AppSettings.TaskType]
    public var queues: [AppSettings.Queue]
    public var schedules: [ScheduleDraft]

    public init(
        name: String, types: [AppSettings.TaskType] = [], queues: [AppSettings.Queue] = [],
        schedules: [ScheduleDraft] = []
    ) {
        self.name = name
        self.types = types
        self.queues = queues
        self.schedules = schedules
    }
}

/// The changes that an app declaration made, or would make in a dry run. Each item is a path such as
/// `schedules/nightly`.
public struct AppReport: Sendable, Hashable {
    public var name: String
    public var added: [String] = []
    public var changed: [String] = []
    public var removed: [String] = []
    public var unchanged: [String] = []
    /// Declared items that are not in effect, because a manual setting or another app takes precedence.
    public var overridden: [String] = []

    public init(_ name: String, from before: ClusterSettings, to after: ClusterSettings) {
        self.name = name
        let (old, new) = (before.app(named: name), after.app(named: name))
        classifyChanges(
            pathPrefix: "types", old: old?.types ?? [], new: new?.types ?? [], nameOfPart: \.name,
            isEffective: { after.defaultOptionsJSON(ofTaskType: $0.name) == $0.defaults })
        classifyChanges(
            pathPrefix: "queues", old: old?.queues ?? [], new: new?.queues ?? [], nameOfPart: \.name,
            isEffective: { queue in queue.fields.allSatisfy { after.queueSettings(named: queue.name).hasSetting($0) } })
        classifyChanges(
            pathPrefix: "schedules", old: old?.schedules ?? [], new: new?.schedules ?? [], nameOfPart: \.name,
            isEffective: { after.schedule(named: $0.name)?.version == $0.version })
    }

    private mutating func classifyChanges<Part: Equatable>(
        pathPrefix kind: String, old: [Part], new: [Part], nameOfPart name: (Part) -> String,
        isEffective: (Part) -> Bool
    ) {
        let before = Dictionary(old.map { (name($0), $0) }, uniquingKeysWith: { first, _ in first })
        let names = Set(new.map(name))
        for part in new {
            let path = "\(kind)/\(name(part))"
            if let previous = before[name(part)] {
                if previous == part { unchanged.append(path) } else { changed.append(path) }
            } else {
                added.append(path)
            }
            if !isEffective(part) { overridden.append(path) }
        }
        removed += old.map(name).filter { !names.contains($0) }.map { "\(kind)/\($0)" }
    }
}

public enum AppOutcome: Sendable, Hashable {
    case applied(AppReport)
    /// A schedule submits a task type that has been neither declared nor served.
    case unknownTaskType(String, schedule: String, nearest: String?)
    case unknownTimeZone(String, schedule: String)
    case callbackUnsigned
    /// This member runs a version that cannot read app declarations (HTTP 409).
    case memberTooOld(NodeName)
    case rejected(SettingsRejection)
    case conflict(SettingsConflict)
    case unavailable(String)
    case unconfirmed(String)
}
