public import ApusPrimitives

/// A subscription to topics, which creates one task for each matching message.
public struct Subscription: Hashable, Sendable {
    /// The subscription's name, which follows the rules for queue names.
    public let name: String
    public var pattern: TopicPattern
    /// The task template: a JSON submission without a payload, since the message provides the payload. Views treat the
    /// template as opaque bytes.
    public var task: [UInt8]

    public init(name: String, pattern: TopicPattern, task: [UInt8]) {
        self.name = name
        self.pattern = pattern
        self.task = task
    }

    /// The approximate size that the subscription adds to every view, in bytes.
    var cost: Int { 16 + name.utf8.count + pattern.text.utf8.count + task.count }

    func validate() throws(ViewError) {
        guard NodeName.isValid(name) else { throw .malformed("invalid subscription name") }
        guard (1...Limits.subscribedTaskBytes).contains(task.count) else {
            throw .malformed("subscription \(name) has a task definition that is empty or too large")
        }
    }
}

extension ClusterSettings {
    /// Returns the subscriptions whose pattern matches `topic`, sorted by name.
    public func subscriptions(matchingTopic topic: String) -> [Subscription] {
        subscriptions.filter { $0.pattern.matches(topic: topic) }
    }

    mutating func setSubscription(_ subscription: Subscription) throws(SettingsRejection) {
        subscriptions.removeAll { $0.name == subscription.name }
        let index = subscriptions.firstIndex { $0.name > subscription.name } ?? subscriptions.endIndex
        subscriptions.insert(subscription, at: index)
        guard subscriptions.count <= Limits.subscriptions,
            subscriptions.reduce(0, { $0 + $1.cost }) <= Limits.subscriptionBytes
        else { throw .tooManySubscriptions }
    }
}

extension Limits {
    public static let subscriptions = 500
    /// The maximum total size of all subscriptions in bytes. The size is limited because every view contains the
    /// subscriptions.
    public static let subscriptionBytes = 128 << 10
    /// The maximum size of a subscription's task template, in bytes.
    public static let subscribedTaskBytes = 4096
}
