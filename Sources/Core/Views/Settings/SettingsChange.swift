public import ApusPrimitives

/// One change to the cluster settings. An operation names only the values that it changes, so concurrent operations
/// from several nodes combine unless they change the same value.
public enum SettingsOperation: Hashable, Sendable {
    /// Changes settings of the named queue.
    case queue(String, [QueueField])
    /// Creates a subscription, or replaces the subscription with the same name.
    case subscribe(Subscription)
    /// Deletes the named subscription, if it exists.
    case unsubscribe(String)
    /// Creates a schedule, or replaces the schedule with the same name.
    case schedule(ScheduleSettings)
    case deleteSchedule(String)
    /// Changes settings of the named task type.
    case type(String, [TypeField])
    /// Replaces an app's previous declaration.
    case app(AppDeclaration)
    /// Deletes the named app, if it exists.
    case deleteApp(String)
    case addToken(APITokenSettings)
    /// Revokes the named API token, if it exists.
    case revokeToken(String)
    case requireTokens(Bool)
    /// Applies the operation unless it would lock out all administrators, in which case the rejection is `invalid`. The
    /// time decides which tokens have expired. The flag says whether tokens are required regardless of the settings.
    indirect case unlessLockingOut(SettingsOperation, at: Timestamp, areTokensAlwaysRequired: Bool)
    /// Sets whether nodes accept only peers that have the cluster key.
    case requireClusterKey(Bool)
    /// Raises the cluster's feature level to at least this value.
    case featureLevel(UInt64)
    /// Records that the limits per key of these queues are about to be added or removed.
    case idempotencyScopeChange(queues: [String], at: Timestamp)
}

/// A queue setting and its new value. Nil restores the default.
public enum QueueField: Hashable, Sendable {
    case isPaused(Bool)
    case maxLength(UInt32?)
    case maxBytes(UInt64?)
    case maxRetries(UInt16?)
    case retry(RetryPolicy?)
    case timeout(UInt32?)
    case weight(UInt16?)
    case rate(UInt32?)
    case concurrency(UInt32?)
    case keyConcurrency(UInt32?)
    case keyRate(UInt32?)
    case sqs(SQSQueueChange)
}

/// The reason why a settings operation was rejected.
public enum SettingsRejection: UInt8, Error, Hashable, Sendable, CaseIterable {
    /// The limit on the number of queues with non-default settings has been reached.
    case tooManyQueues = 1
    /// The resulting settings would be invalid. The request came from a faulty peer, or from a release with other
    /// limits.
    case invalid = 2
    /// The subscriptions would exceed their count or size limit.
    case tooManySubscriptions = 8
    case tooManySchedules = 10
    /// The schedules would exceed their total size limit.
    case schedulesTooLarge = 11
    case unknownSchedule = 12
    /// The task type settings would exceed their count or size limit.
    case tooManyTypes = 13
    /// The app declarations would exceed their count or size limit.
    case tooManyApps = 14
    /// The API tokens would exceed their count or size limit.
    case tooManyTokens = 15
    /// An unexpired API token with this name exists.
    case tokenExists = 16
    /// The SQS attributes and tags would exceed their size limit.
    case sqsSettingsTooLarge = 17
}

/// A node's request to apply a settings operation in the next view.
///
/// The request names the current view, and only the view that directly follows can apply it. It is therefore applied at
/// most once, however often it is repeated. The requesting node repeats the request until it installs a later view. If
/// that later view does not record the change, the node sends a new request that names the later view.
public struct SettingsChange: Hashable, Sendable {
    /// A random ID, chosen by the requesting node.
    public var id: UInt64
    public var view: UInt64
    public var operation: SettingsOperation

    public init(id: UInt64, view: UInt64, operation: SettingsOperation) {
        self.id = id
        self.view = view
        self.operation = operation
    }
}

/// The result of a settings change.
public struct AppliedChange: Hashable, Sendable {
    public var id: UInt64
    /// The reason why the change was rejected. Nil if the change was applied.
    public var rejection: SettingsRejection?

    public init(id: UInt64, rejection: SettingsRejection? = nil) {
        self.id = id
        self.rejection = rejection
    }
}

extension ClusterSettings {
    /// Returns the settings that result from applying one operation.
    ///
    /// - Parameter view: The number of the view that is being planned.
    public func applying(
        _ operation: SettingsOperation, forViewNumber view: UInt64
    ) throws(SettingsRejection) -> ClusterSettings {
        var next = self
        switch operation {
        case .queue(let name, let fields):
            var queue = queueSettings(named: name)
            for case .sqs(let change) in fields where !change.isWithinLimits { throw .sqsSettingsTooLarge }
            for field in fields { queue.set(field) }
            try next.setQueueSettings(queue)
            guard next.areSQSSettingsWithinLimits else { throw .sqsSettingsTooLarge }
        case .subscribe(let subscription): try next.setSubscription(subscription)
        case .unsubscribe(let name):
            next.subscriptions.removeAll { $0.name == name }
        case .schedule(let schedule): try next.setSchedule(schedule, viewNumber: view)
        case .deleteSchedule(let name): try next.removeSchedule(named: name)
        case .type(let name, let fields):
            var type = typeSettings(named: name)
            for field in fields { type.set(field) }
            try next.setTypeSettings(type)
        case .app(let declaration): try next.applyAppDeclaration(declaration, viewNumber: view)
        case .deleteApp(let name): try next.removeApp(named: name)
        case .addToken(let token): try next.add(token)
        case .revokeToken(let name): next.tokens.removeAll { $0.name == name }
        case .requireTokens(let isRequired): next.requiresTokens = isRequired
        case .unlessLockingOut(let operation, let time, let isAlwaysRequired):
            next = try applying(operation, forViewNumber: view)
            let isLockedOut = { (settings: ClusterSettings) in
                (settings.requiresTokens || isAlwaysRequired) && settings.adminTokenNames(at: time).isEmpty
            }
            guard !isLockedOut(next) || isLockedOut(self) else { throw .invalid }
        case .requireClusterKey(let requiresKey): next.requiresClusterKey = requiresKey
        case .featureLevel(let number): next.featureLevel = max(featureLevel, number)
        case .idempotencyScopeChange(let names, let time): next.recordIdempotencyScopeChange(ofQueues: names, at: time)
        }
        do throws(ViewError) {
            try next.validate()
        } catch {
            throw .invalid
        }
        return next
    }

    /// Returns the settings that result from applying `changes` in ID order, so the result does not depend on the order
    /// in which the proposer received them.
    func applying(_ changes: [SettingsChange], forViewNumber view: UInt64) -> ClusterSettings {
        var next = self
        var last: UInt64?
        for change in changes.indexSorted(by: { $0.id < $1.id }).prefix(Limits.changesPerView) where change.id != last {
            last = change.id
            do throws(SettingsRejection) {
                next = try next.applying(change.operation, forViewNumber: view)
                next.applied.append(AppliedChange(id: change.id))
            } catch {
                next.applied.append(AppliedChange(id: change.id, rejection: error))
            }
            next.applied.removeFirst(max(0, next.applied.count - Limits.appliedChanges))
        }
        return next
    }

    func validate() throws(ViewError) {
        guard (1...Limits.copies).contains(Int(copies)) else { throw .malformed("invalid replica count (\(copies))") }
        guard queues.count <= Limits.configuredQueues else { throw .malformed("too many queues (\(queues.count))") }
        guard zip(queues, queues.dropFirst()).allSatisfy({ $0.name < $1.name }) else {
            throw .malformed("queues are not sorted by name")
        }
        for queue in queues { try queue.validate() }
        guard subscriptions.count <= Limits.subscriptions else {
            throw .malformed("too many subscriptions (\(subscriptions.count))")
        }
        guard zip(subscriptions, subscriptions.dropFirst()).allSatisfy({ $0.name < $1.name }) else {
            throw .malformed("subscriptions are not sorted by name")
        }
        for subscription in subscriptions { try subscription.validate() }
        try validateSchedules()
        try validateTaskTypeSettings()
        try validateApps()
        try validateTokens()
        guard applied.count <= Limits.appliedChanges else {
            throw .malformed("too many recorded settings changes (\(applied.count))")
        }
    }
}

extension QueueSettings {
    public mutating func set(_ field: QueueField) {
        switch field {
        case .isPaused(let value): isPaused = value
        case .maxLength(let value): maxLength = value
        case .maxBytes(let value): maxBytes = value
        case .maxRetries(let value): maxRetries = value
        case .retry(let value): retry = value
        case .timeout(let value): timeout = value
        case .weight(let value): weight = value ?? 1
        case .rate(let value): rate = value
        case .concurrency(let value): concurrency = value
        case .keyConcurrency(let value): perKey.concurrency = value
        case .keyRate(let value): perKey.rate = value
        case .sqs(let change): change.apply(to: &sqs)
        }
    }
}
