public import ApusPrimitives

/// The cluster-wide settings, which change only through a new view. See `SettingsChange`.
public struct ClusterSettings: Hashable, Sendable {
    private struct Fields: Hashable, Sendable {
        var copies: UInt8
        var queues: [QueueSettings]
        var subscriptions: [Subscription]
        var schedules: [ScheduleSettings]
        var types: [TypeSettings] = []
        var apps: [AppSettings]
        var tokens: [APITokenSettings] = []
        var requiresTokens = false
        var applied: [AppliedChange]
        var requiresClusterKey = false
        var featureLevel: UInt64 = 0
        var idempotencyScopeChanges: [String: Timestamp] = [:]  // Bound: `Limits.configuredQueues`.
    }

    /// Always one element, which copies share. See `View.storage`.
    private var storage: [Fields]

    /// The number of nodes that store each task, including the primary: 1...5.
    public var copies: UInt8 {
        get { storage[0].copies }
        _modify { yield &storage[0].copies }
    }
    /// The queues that have non-default settings, sorted by name. At most `Limits.configuredQueues`.
    public var queues: [QueueSettings] {
        get { storage[0].queues }
        _modify { yield &storage[0].queues }
    }
    /// The topic subscriptions, sorted by name. At most `Limits.subscriptions`.
    public var subscriptions: [Subscription] {
        get { storage[0].subscriptions }
        _modify { yield &storage[0].subscriptions }
    }
    /// The schedules, sorted by name. At most `Limits.schedules`, with a total size of at most `Limits.schedulesBytes`.
    public var schedules: [ScheduleSettings] {
        get { storage[0].schedules }
        _modify { yield &storage[0].schedules }
    }
    /// The task types that have non-default settings, sorted by name. At most `Limits.configuredTypes`.
    public var types: [TypeSettings] {
        get { storage[0].types }
        _modify { yield &storage[0].types }
    }
    /// The app declarations, sorted by name. At most `Limits.apps`, with a total size of at most `Limits.appsBytes`.
    public var apps: [AppSettings] {
        get { storage[0].apps }
        _modify { yield &storage[0].apps }
    }
    /// The API tokens, sorted by name. At most `Limits.tokens`, with a total size of at most `Limits.tokensBytes`.
    public var tokens: [APITokenSettings] {
        get { storage[0].tokens }
        _modify { yield &storage[0].tokens }
    }
    /// Whether HTTP requests need an API token. Applies only to nodes that are reachable from other machines.
    public var requiresTokens: Bool {
        get { storage[0].requiresTokens }
        _modify { yield &storage[0].requiresTokens }
    }
    /// The most recent settings changes, newest last, at most `Limits.appliedChanges`. A node that requested a change
    /// finds the result here.
    public var applied: [AppliedChange] {
        get { storage[0].applied }
        _modify { yield &storage[0].applied }
    }
    /// Whether nodes accept only peers that have the cluster key.
    public var requiresClusterKey: Bool {
        get { storage[0].requiresClusterKey }
        _modify { yield &storage[0].requiresClusterKey }
    }
    /// The cluster's feature level, which determines the kinds of entries and messages that nodes may write. The level
    /// never decreases.
    public var featureLevel: UInt64 {
        get { storage[0].featureLevel }
        _modify { yield &storage[0].featureLevel }
    }
    /// When each queue's limits per key were last added or removed. See `IdempotencyScopes.swift`.
    public var idempotencyScopeChanges: [String: Timestamp] {
        get { storage[0].idempotencyScopeChanges }
        _modify { yield &storage[0].idempotencyScopeChanges }
    }

    public init(
        copies: UInt8 = 2, queues: [QueueSettings] = [], subscriptions: [Subscription] = [],
        schedules: [ScheduleSettings] = [], apps: [AppSettings] = [], applied: [AppliedChange] = []
    ) {
        storage = [
            Fields(
                copies: copies, queues: queues, subscriptions: subscriptions, schedules: schedules, apps: apps,
                applied: applied)
        ]
    }

    /// Returns a queue's settings, or the defaults if the queue has none.
    public func queueSettings(named name: String) -> QueueSettings {
        let index = queueInsertionIndex(of: name)
        return index < queues.count && queues[index].name == name ? queues[index] : QueueSettings(name: name)
    }

    /// Returns the index of the named queue in `queues`, or the index at which it would be inserted.
    private func queueInsertionIndex(of name: String) -> Int {
        var (low, high) = (0, queues.count)
        while low < high {
            let middle = (low + high) / 2
            if queues[middle].name < name { low = middle + 1 } else { high = middle }
        }
        return low
    }

    mutating func setQueueSettings(_ queue: QueueSettings) throws(SettingsRejection) {
        let index = queueInsertionIndex(of: queue.name)
        let isKnown = index < queues.count && queues[index].name == queue.name
        if queue == QueueSettings(name: queue.name) {
            if isKnown { queues.remove(at: index) }
        } else if isKnown {
            queues[index] = queue
        } else {
            guard queues.count < Limits.configuredQueues else { throw .tooManyQueues }
            queues.insert(queue, at: index)
        }
    }
}

/// The settings of one queue.
public struct QueueSettings: Hashable, Sendable {
    public let name: String
    /// Whether the queue is paused. No new attempts start, but running attempts continue.
    public var isPaused = false
    /// The cluster-wide number of unfinished tasks at which submissions are rejected. If nil, only the nodes' own
    /// limits apply.
    public var maxLength: UInt32?
    /// The approximate cluster-wide size of unfinished tasks, in bytes, at which submissions are rejected. Nil means no
    /// queue limit.
    public var maxBytes: UInt64?
    /// The retry count for tasks that do not specify one. Nil means the global default.
    public var maxRetries: UInt16?
    /// The backoff policy for tasks that do not specify one, or nil for the global default. The policy's own
    /// `maxRetries` is unused and always 0.
    public var retry: RetryPolicy?
    /// The timeout in milliseconds for tasks that do not specify one. Nil means the global default.
    public var timeout: UInt32?
    /// The queue's relative share of task starts while several queues have ready tasks of the same priority:
    /// 1...`Limits.queueWeight`.
    public var weight: UInt16 = 1
    /// The cluster-wide rate limit, in thousandths of a task start per second, in 1...`Limits.queueRate`. Nil means no
    /// limit.
    public var rate: UInt32?
    /// The cluster-wide limit on concurrently running tasks, at least 1. Nil means no limit.
    public var concurrency: UInt32?
    /// The limits that apply to each fairness key.
    public var perKey = KeyLimits()
    /// Nil unless an SQS client has created the queue.
    public var sqs: SQSQueueSettings?

    public init(name: String) { self.name = name }

    func validate() throws(ViewError) {
        func require(_ condition: Bool, fieldName: String) throws(ViewError) {
            guard condition else { throw .malformed("queue \(name): invalid \(fieldName)") }
        }
        guard NodeName.isValid(name) else { throw .malformed("invalid queue name") }
        try require(self != QueueSettings(name: name), fieldName: "settings (none is set)")
        try require(maxRetries.map { $0 <= Limits.retries } ?? true, fieldName: "retries")
        try require(retry.map { $0.maxRetries == 0 && $0.jitter <= 1000 } ?? true, fieldName: "retry")
        try require(timeout.map { $0 <= Limits.timeoutSeconds * 1000 } ?? true, fieldName: "timeout")
        try require((1...Limits.queueWeight).contains(weight), fieldName: "weight")
        try require(maxBytes.map { $0 <= Limits.queueBytes } ?? true, fieldName: "bytes")
        try require(rate.map { (1...Limits.queueRate).contains($0) } ?? true, fieldName: "rate")
        try require(concurrency != 0, fieldName: "concurrency")
        try require(perKey.rate.map { (1...Limits.queueRate).contains($0) } ?? true, fieldName: "rate per key")
        try require(perKey.concurrency != 0, fieldName: "concurrency per key")
        try require(
            sqs == nil || (SQSQueueSettings.typePrefix + name).utf8.count <= Limits.nameBytes, fieldName: "SQS name")
    }
}

extension Limits {
    /// The maximum number of queues with non-default settings.
    public static let configuredQueues = 1000
    public static let queueWeight: UInt16 = 1000
    /// The highest allowed rate limit of a queue, in thousandths of a task start per second. This is one million starts
    /// per second.
    public static let queueRate: UInt32 = 1_000_000_000
    /// The highest value of a queue's `maxBytes` setting.
    public static let queueBytes: UInt64 = 1 << 50
    /// The number of recent settings changes that a view records.
    public static let appliedChanges = 256
    /// The maximum number of settings changes that one view applies. Further changes wait for the next view.
    public static let changesPerView = 64
}
