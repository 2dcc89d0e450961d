public import ApusPrimitives
public import ApusViews

/// What an app says in its code: see `AppSettings`.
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

/// What a declaration has changed, or would. Parts are named as in `schedules/nightly`.
public struct AppReport: Sendable, Hashable {
    public var name: String
    public var added: [String] = []
    public var changed: [String] = []
    public var removed: [String] = []
    public var kept: [String] = []
    /// Of these what was set by hand, or by another app: that goes before.
    public var overridden: [String] = []

    public init(_ name: String, from before: ClusterSettings, to after: ClusterSettings) {
        self.name = name
        let (old, new) = (before.app(name), after.app(name))
        compare(
            "types", old?.types ?? [], new?.types ?? [], \.name,
            isInForce: { after.defaults(ofType: $0.name) == $0.defaults })
        compare(
            "queues", old?.queues ?? [], new?.queues ?? [], \.name,
            isInForce: { queue in queue.fields.allSatisfy { after.queue(queue.name).has($0) } })
        compare(
            "schedules", old?.schedules ?? [], new?.schedules ?? [], \.name,
            isInForce: { after.schedule($0.name)?.version == $0.version })
    }

    private mutating func compare<Part: Equatable>(
        _ kind: String, _ old: [Part], _ new: [Part], _ name: (Part) -> String, isInForce: (Part) -> Bool
    ) {
        let before = Dictionary(old.map { (name($0), $0) }, uniquingKeysWith: { first, _ in first })
        let names = Set(new.map(name))
        for part in new {
            let path = "\(kind)/\(name(part))"
            if let was = before[name(part)] {
                if was == part { kept.append(path) } else { changed.append(path) }
            } else {
                added.append(path)
            }
            if !isInForce(part) { overridden.append(path) }
        }
        removed += old.map(name).filter { !names.contains($0) }.map { "\(kind)/\($0)" }
    }
}

public enum AppOutcome: Sendable, Hashable {
    case done(AppReport)
    /// Nobody has declared or served the type that a schedule submits.
    case unknownTaskType(String, schedule: String, nearest: String?)
    case unknownTimeZone(String, schedule: String)
    case callbackUnsigned
    /// This member could not read it: 409.
    case tooOld(NodeName)
    case refused(SettingsRefusal)
    case unavailable(String)
    case unconfirmed(String)
}
