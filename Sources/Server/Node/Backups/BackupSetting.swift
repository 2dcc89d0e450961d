import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// One thing of the settings, as the change that brings it about.
///
/// Tokens, the seal and the number of copies are none: they belong to a cluster, and a file must not open a door, or close one.
struct BackupSetting: Sendable {
    static let kinds = ["app", "queue", "task_type", "subscription", "schedule"]

    let kind: String
    let name: String
    let operation: SettingsOperation

    /// Nil: no backup has such a change.
    init?(_ operation: SettingsOperation) {
        self.operation = operation
        switch operation {
        case .app(let app): (kind, name) = ("app", app.name)
        case .queue(let queue, _): (kind, name) = ("queue", queue)
        case .type(let type, _): (kind, name) = ("task_type", type)
        case .subscribe(let subscription): (kind, name) = ("subscription", subscription.name)
        case .schedule(let schedule): (kind, name) = ("schedule", schedule.name)
        default: return nil
        }
    }

    /// Apps come first, since what was set by hand goes before them.
    static func all(of settings: ClusterSettings) -> [BackupSetting] {
        var operations: [SettingsOperation] = settings.apps.map { app in
            let appSchedules = app.schedules.filter { $0.version > 0 }.compactMap { settings.schedule($0.name) }
            return .app(AppDeclaration(name: app.name, types: app.types, queues: app.queues, schedules: appSchedules))
        }
        // An operator may have taken back all that an app has said of a queue.
        for name in Set(settings.queues.map(\.name) + settings.apps.flatMap(\.queues).map(\.name)).sorted() {
            let queue = settings.queue(name)
            let fields: [QueueField] = [
                .isPaused(queue.isPaused), .maxLength(queue.maxLength), .maxBytes(queue.maxBytes),
                .maxRetries(queue.maxRetries), .retry(queue.retry), .timeout(queue.timeout), .weight(queue.weight),
                .rate(queue.rate), .concurrency(queue.concurrency),
            ]
            operations.append(.queue(name, fields))
        }
        for type in settings.types {
            operations.append(
                .type(type.name, [.endpoint(type.endpoint), .concurrency(type.concurrency), .breaker(type.breaker)]))
        }
        operations += settings.subscriptions.map { .subscribe($0) } + settings.schedules.map { .schedule($0) }
        return operations.compactMap { BackupSetting($0) }
    }

    /// The change as it is made now. A schedule begins anew, so that it makes up for no time on the shelf.
    func operation(pausing: Bool, at now: Timestamp) -> SettingsOperation {
        func restarted(_ schedule: ScheduleSettings) -> ScheduleSettings {
            var schedule = schedule
            schedule.since = now
            return schedule
        }
        switch operation {
        case .schedule(let schedule): return .schedule(restarted(schedule))
        case .app(var app):
            app.schedules = app.schedules.map(restarted)
            return .app(app)
        case .queue(let name, let fields) where pausing:
            return .queue(name, fields.map { $0 == .isPaused(false) ? .isPaused(true) : $0 })
        default: return operation
        }
    }

    /// The queues that it names, or whose tasks it makes by itself.
    var queues: [String] {
        if case .queue = operation { return [name] }
        return scheduledTasks.map(\.queue)
    }

    var needsNewFeatureLevel: Bool { scheduledTasks.contains(where: \.needsNewFeatureLevel) }

    var resumesQueue: Bool {
        if case .queue(_, let fields) = operation { fields.contains(.isPaused(false)) } else { false }
    }

    var schedules: [ScheduleSettings] {
        switch operation {
        case .schedule(let schedule): [schedule]
        case .app(let app): app.schedules
        default: []
        }
    }

    private var scheduledTasks: [TaskSpec] {
        // Dropped: a task that cannot be read does not fire, and the report of its schedule says so.
        schedules.compactMap { try? TaskSpec(encoded: $0.task) }
    }
}
