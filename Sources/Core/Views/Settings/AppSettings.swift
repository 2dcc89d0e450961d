public import ApusPrimitives

/// The task types, queues and schedules that an app declared in its latest deployment.
///
/// Declared queues and schedules are applied like settings from an operator. This record stores the declaration, so
/// that the next deployment can change or remove those settings while preserving an operator's later changes.
public struct AppSettings: Hashable, Sendable {
    /// The default options for tasks of one type, used where a submission omits them.
    public struct TaskType: Hashable, Sendable {
        public let name: String
        /// The default options, as a JSON object with the same fields as a task submission.
        public var defaults: [UInt8]

        public init(name: String, defaults: [UInt8]) {
            self.name = name
            self.defaults = defaults
        }
    }

    public struct Queue: Hashable, Sendable {
        public let name: String
        public var fields: [QueueField]

        public init(name: String, fields: [QueueField]) {
            self.name = name
            self.fields = fields
        }
    }

    public struct Schedule: Hashable, Sendable {
        public let name: String
        /// The version that the schedule had when this app last created or changed it. A different current version
        /// means that the schedule was changed elsewhere. 0 if the app never owned the schedule.
        public var version: UInt64

        public init(name: String, version: UInt64) {
            self.name = name
            self.version = version
        }
    }

    public let name: String
    // Each of these arrays is sorted by name.
    public var types: [TaskType]
    public var queues: [Queue]
    public var schedules: [Schedule]

    public init(name: String, types: [TaskType] = [], queues: [Queue] = [], schedules: [Schedule] = []) {
        self.name = name
        self.types = types
        self.queues = queues
        self.schedules = schedules
    }

    /// The approximate encoded size, in bytes.
    var cost: Int {
        types.reduce(64) { $0 + $1.name.utf8.count + $1.defaults.count + 8 }
            + queues.reduce(0) { $0 + $1.name.utf8.count + 16 * $1.fields.count + 8 }
            + schedules.reduce(0) { $0 + $1.name.utf8.count + 16 }
    }

    fileprivate func validate() throws(ViewError) {
        guard NodeName.isValid(name) else { throw .malformed("invalid app name") }
        for names in [types.map(\.name), queues.map(\.name), schedules.map(\.name)] {
            guard zip(names, names.dropFirst()).allSatisfy({ $0 < $1 }) else {
                throw .malformed("the declarations of app \(name) are not sorted by name")
            }
        }
        guard types.allSatisfy({ (1...Limits.typeDefaultsBytes).contains($0.defaults.count) }) else {
            throw .malformed("invalid task type defaults in app \(name)")
        }
    }
}

/// An app's complete declaration, which is applied as one settings change.
public struct AppDeclaration: Hashable, Sendable {
    public var name: String
    public var types: [AppSettings.TaskType]
    public var queues: [AppSettings.Queue]
    public var schedules: [ScheduleSettings]

    public init(
        name: String, types: [AppSettings.TaskType] = [], queues: [AppSettings.Queue] = [],
        schedules: [ScheduleSettings] = []
    ) {
        self.name = name
        self.types = types.indexSorted { $0.name < $1.name }
        self.queues = queues.indexSorted { $0.name < $1.name }
        self.schedules = schedules.indexSorted { $0.name < $1.name }
    }
}

extension ClusterSettings {
    public func app(named name: String) -> AppSettings? { apps.first { $0.name == name } }

    /// Returns the declared default options of a task type as JSON, or nil if there are none. If several apps declare
    /// the type, the first app by name wins.
    public func defaultOptionsJSON(ofTaskType name: String) -> [UInt8]? {
        for app in apps {
            var (low, high) = (0, app.types.count)
            while low < high {
                let middle = (low + high) / 2
                if app.types[middle].name < name { low = middle + 1 } else { high = middle }
            }
            if low < app.types.count, app.types[low].name == name { return app.types[low].defaults }
        }
        return nil
    }

    /// Replaces an app's declaration, and applies its queues and schedules.
    ///
    /// - Parameter viewNumber: The number of the view that is being planned.
    mutating func applyAppDeclaration(_ declaration: AppDeclaration, viewNumber: UInt64) throws(SettingsRejection) {
        let old = app(named: declaration.name) ?? AppSettings(name: declaration.name)
        try applyQueueDeclarationChange(from: old.queues, to: declaration.queues)
        var schedules: [AppSettings.Schedule] = []
        for schedule in declaration.schedules {
            let known = old.schedules.first { $0.name == schedule.name }?.version ?? 0
            // Do not overwrite a schedule whose version differs from the one that this app last wrote, because an
            // operator or another app has created or changed it.
            if let present = self.schedule(named: schedule.name), present.version != known {
                schedules.append(AppSettings.Schedule(name: schedule.name, version: known))
                continue
            }
            try setSchedule(schedule, viewNumber: viewNumber)
            schedules.append(
                AppSettings.Schedule(
                    name: schedule.name, version: self.schedule(named: schedule.name)?.version ?? viewNumber))
        }
        removeSchedules(old.schedules.filter { removed in !schedules.contains { $0.name == removed.name } })
        apps.removeAll { $0.name == declaration.name }
        apps.insert(
            AppSettings(
                name: declaration.name, types: declaration.types, queues: declaration.queues, schedules: schedules),
            at: apps.firstIndex { $0.name > declaration.name } ?? apps.endIndex)
        guard apps.count <= Limits.apps, apps.reduce(0, { $0 + $1.cost }) <= Limits.appsBytes else {
            throw .tooManyApps
        }
    }

    /// Removes an app and its schedules. Each queue setting that the app declared is reset to its default, unless the
    /// setting has been changed since.
    mutating func removeApp(named name: String) throws(SettingsRejection) {
        guard let app = app(named: name) else { return }
        try applyQueueDeclarationChange(from: app.queues, to: [])
        removeSchedules(app.schedules)
        apps.removeAll { $0.name == name }
    }

    private mutating func removeSchedules(_ removed: [AppSettings.Schedule]) {
        // Remove each schedule that the app owned, even if an operator has changed it since, because the app's code for
        // it may no longer exist.
        for schedule in removed where schedule.version > 0 { schedules.removeAll { $0.name == schedule.name } }
    }

    /// Updates the queue settings from an app's old declaration to its new declaration. A setting that an operator has
    /// changed is left as it is.
    private mutating func applyQueueDeclarationChange(
        from old: [AppSettings.Queue], to new: [AppSettings.Queue]
    ) throws(SettingsRejection) {
        for name in Set(old.map(\.name) + new.map(\.name)).indexSorted() {
            let before = old.first { $0.name == name }?.fields ?? []
            let after = new.first { $0.name == name }?.fields ?? []
            var queue = queueSettings(named: name)
            for field in before where queue.hasSetting(field) { queue.set(field.reset) }
            for field in after where queue.hasSetting(field.reset) { queue.set(field) }
            try setQueueSettings(queue)
        }
    }

    func validateApps() throws(ViewError) {
        guard apps.count <= Limits.apps, apps.reduce(0, { $0 + $1.cost }) <= Limits.appsBytes else {
            throw .malformed("too many apps (\(apps.count))")
        }
        guard zip(apps, apps.dropFirst()).allSatisfy({ $0.name < $1.name }) else {
            throw .malformed("apps are not sorted by name")
        }
        for app in apps { try app.validate() }
    }
}

extension QueueSettings {
    public func hasSetting(_ field: QueueField) -> Bool {
        var same = self
        same.set(field)
        return same == self
    }
}

extension QueueField {
    public var isReset: Bool { self == reset }

    /// The same setting with its default value.
    var reset: QueueField {
        switch self {
        case .isPaused: .isPaused(false)
        case .maxLength: .maxLength(nil)
        case .maxBytes: .maxBytes(nil)
        case .maxRetries: .maxRetries(nil)
        case .retry: .retry(nil)
        case .timeout: .timeout(nil)
        case .weight: .weight(nil)
        case .rate: .rate(nil)
        case .concurrency: .concurrency(nil)
        case .keyConcurrency: .keyConcurrency(nil)
        case .keyRate: .keyRate(nil)
        case .sqs: .sqs(.replace(nil))
        }
    }
}

extension Limits {
    public static let apps = 100
    /// The maximum total size of all app declarations in bytes. The size is limited because every view contains the
    /// declarations.
    public static let appsBytes = 128 << 10
    /// The maximum size of the default options of one task type, in bytes.
    public static let typeDefaultsBytes = 1024
    /// The maximum number of task types that one app can declare. The same limit applies separately to its queues and
    /// to its schedules.
    public static let declaredParts = 1000
}
