import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// One setting in a backup, represented as the operation that creates it.
///
/// API tokens, the cluster key requirement and the replica count are excluded. They are specific to one cluster, and
/// restoring a file must never grant or revoke access.
struct BackupSetting: Sendable {
    static let kinds = ["app", "queue", "task_type", "subscription", "schedule"]

    let kind: String
    let name: String
    let operation: SettingsOperation

    /// Returns nil if `operation` is not a kind of setting that backups contain.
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

    /// Returns all settings to back up. App declarations come first. A restore applies the settings in order, so the
    /// operator's own settings then override the values that apps declare.
    static func settingsToBackUp(from settings: ClusterSettings) -> [BackupSetting] {
        var operations: [SettingsOperation] = settings.apps.map { app in
            let appSchedules = app.schedules.filter { $0.version > 0 }.compactMap { settings.schedule(named: $0.name) }
            return .app(AppDeclaration(name: app.name, types: app.types, queues: app.queues, schedules: appSchedules))
        }
        // Also back up queues that only an app declares and that have no settings of their own. An operator may have
        // reset such a queue to the defaults, and a restore must not bring back the app's values.
        for name in Set(settings.queues.map(\.name) + settings.apps.flatMap(\.queues).map(\.name)).indexSorted() {
            let queue = settings.queueSettings(named: name)
            var fields: [QueueField] = [
                .isPaused(queue.isPaused), .maxLength(queue.maxLength), .maxBytes(queue.maxBytes),
                .maxRetries(queue.maxRetries), .retry(queue.retry), .timeout(queue.timeout), .weight(queue.weight),
                .rate(queue.rate), .concurrency(queue.concurrency), .keyConcurrency(queue.perKey.concurrency),
                .keyRate(queue.perKey.rate),
            ]
            if let sqs = queue.sqs { fields.append(.sqs(.replace(sqs))) }
            operations.append(.queue(name, fields))
        }
        for type in settings.types {
            operations.append(
                .type(type.name, [.endpoint(type.endpoint), .concurrency(type.concurrency), .breaker(type.breaker)]))
        }
        operations += settings.subscriptions.map { .subscribe($0) } + settings.schedules.map { .schedule($0) }
        return operations.compactMap { BackupSetting($0) }
    }

    /// Returns the operation that restores this setting. Schedules restart at `now`, so that they do not make up the
    /// runs missed since the backup. An SQS queue that already exists keeps its generation, so that the receipt handles
    /// of its consumers stay valid.
    ///
    /// - Parameter generationOfDeletedQueue: Set if this cluster made the backup. A deleted queue needs a new generation,
    ///   because the cluster still has the deduplication IDs of the messages that were deleted with it.
    func operationForRestore(
        into current: ClusterSettings?, generationOfDeletedQueue: UInt64? = nil, pausingQueue: Bool, at now: Timestamp
    ) -> SettingsOperation {
        func scheduleStartingNow(_ schedule: ScheduleSettings) -> ScheduleSettings {
            var schedule = schedule
            schedule.since = now
            return schedule
        }
        switch operation {
        case .schedule(let schedule): return .schedule(scheduleStartingNow(schedule))
        case .app(var app):
            app.schedules = app.schedules.map(scheduleStartingNow)
            return .app(app)
        case .queue(let name, let fields):
            return .queue(
                name,
                fields.map { field in
                    if pausingQueue, field == .isPaused(false) { return .isPaused(true) }
                    guard case .sqs(.replace(var sqs?)) = field else { return field }
                    sqs.generation =
                        current?.queueSettings(named: name).sqs?.generation ?? generationOfDeletedQueue
                        ?? sqs.generation
                    return .sqs(.replace(sqs))
                })
        default: return operation
        }
    }

    /// The names of the queues that this setting affects: the queue that it configures, or the queues that its
    /// schedules submit tasks to.
    var queues: [String] {
        if case .queue = operation { return [name] }
        return scheduledTasks.map(\.queue)
    }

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
        // Dropped: the decoding error. Such a schedule never runs, and its status report shows the error.
        schedules.compactMap { try? TaskSpec(encoded: $0.task) }
    }
}
