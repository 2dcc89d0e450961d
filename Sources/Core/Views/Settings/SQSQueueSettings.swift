public import ApusPrimitives

/// The settings that make a queue visible to Amazon SQS clients.
public struct SQSQueueSettings: Hashable, Sendable {
    /// The name that SQS clients use, which may have capital letters and be longer than a queue name.
    public var name: String
    /// A random number that distinguishes this queue from deleted queues of the same name. It also authenticates
    /// receipt handles, so the API must not reveal it.
    public var generation: UInt64
    public var createdAt: Timestamp
    public var modifiedAt: Timestamp
    /// The SQS attributes that differ from their defaults. The SQS endpoint validates the values.
    public var attributes: [String: String] = [:]  // Bound: `Limits.sqsQueueBytes`.
    public var tags: [String: String] = [:]  // Bound: `Limits.sqsQueueBytes`.

    public init(name: String, generation: UInt64, createdAt: Timestamp) {
        self.name = name
        self.generation = generation
        self.createdAt = createdAt
        modifiedAt = createdAt
    }

    /// The prefix of the task type of an SQS queue's messages, which continues with the queue's name. The prefix keeps
    /// a queue named `http` or `exec` away from the built-in handlers.
    public static let typePrefix = "sqs."

    public static let fifoSuffix = ".fifo"
    /// The length of the hash that ends the queue's name if `name` is not a valid queue name.
    public static let nameHashDigits = 8

    public var isFIFO: Bool { name.hasSuffix(Self.fifoSuffix) }

    /// The approximate size that these settings add to every view, in bytes.
    var cost: Int {
        [attributes, tags].joined().reduce(32 + name.utf8.count) { $0 + 4 + $1.key.utf8.count + $1.value.utf8.count }
    }
}

/// A change to a queue's SQS settings.
public enum SQSQueueChange: Hashable, Sendable {
    /// Replaces the settings, or deletes them if the value is nil.
    case replace(SQSQueueSettings?)
    /// Sets the settings unless the queue has some, so that the first of several concurrent requests wins.
    case create(SQSQueueSettings)
    /// Merges the value's attributes and tags into the settings, unless the generations differ. An empty attribute
    /// value removes that attribute.
    case update(SQSQueueSettings, removedTags: [String])

    func apply(to settings: inout SQSQueueSettings?) {
        switch self {
        case .replace(let value): settings = value
        case .create(let value): settings = settings ?? value
        case .update(let update, let removedTags):
            guard settings?.generation == update.generation else { return }
            for (name, value) in update.attributes { settings?.attributes[name] = value.isEmpty ? nil : value }
            if !update.attributes.isEmpty { settings?.modifiedAt = update.modifiedAt }
            for (key, value) in update.tags { settings?.tags[key] = value }
            for key in removedTags { settings?.tags[key] = nil }
        }
    }

    /// Whether the change is small enough to be sent to other nodes.
    var isWithinLimits: Bool {
        switch self {
        case .replace(let value): value?.cost ?? 0 <= Limits.sqsQueueBytes
        case .create(let value): value.cost <= Limits.sqsQueueBytes
        case .update(let value, let removedTags):
            removedTags.reduce(value.cost) { $0 + 4 + $1.utf8.count } <= Limits.sqsQueueBytes
        }
    }
}

extension ClusterSettings {
    /// Returns whether `type` is the task type of an SQS queue's messages.
    public func isSQSTaskType(_ type: String) -> Bool {
        type.utf8.starts(with: SQSQueueSettings.typePrefix.utf8)
            && queueSettings(named: String(type.dropFirst(SQSQueueSettings.typePrefix.count))).sqs != nil
    }

    public var sqsTaskTypes: [String] {
        queues.compactMap { $0.sqs == nil ? nil : SQSQueueSettings.typePrefix + $0.name }
    }

    var areSQSSettingsWithinLimits: Bool {
        let costs = queues.compactMap { $0.sqs?.cost }
        return costs.allSatisfy { $0 <= Limits.sqsQueueBytes } && costs.reduce(0, +) <= Limits.sqsBytes
    }
}

extension Limits {
    /// The maximum size of one queue's SQS name, attributes and tags.
    public static let sqsQueueBytes = 8 << 10
    /// The maximum total size of all SQS settings. The size is limited because every view contains them.
    public static let sqsBytes = 256 << 10
}
