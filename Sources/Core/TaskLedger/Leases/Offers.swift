public import ApusPrimitives

/// A ready task that its owner advertises to the nodes that serve workers.
public struct Offer: Hashable, Sendable {
    public var id: TaskID
    public var type: String
    public var queue: String
    /// The task's fairness key, or empty if it has none.
    public var fairnessKey: String
    public var priority: Priority
    public var enqueuedAt: Instant
    /// Whether the owner would lease the task to a worker that has no free slot yet. Apus 1.4 does not say.
    public var isPrefetchable = false

    public init(id: TaskID, type: String, queue: String, fairnessKey: String, priority: Priority, enqueuedAt: Instant) {
        self.id = id
        self.type = type
        self.queue = queue
        self.fairnessKey = fairnessKey
        self.priority = priority
        self.enqueuedAt = enqueuedAt
    }
}

/// The tasks that an owner would lease next, in order. The tasks are not reserved.
public struct Offers: Hashable, Sendable {
    public var tasks: [Offer]
    /// Whether the owner has more ready tasks than it listed.
    public var isTruncated: Bool
    /// Whether the owner has no task to offer, and will notify the requesting node of its next one.
    public var isSubscribed: Bool

    public init(tasks: [Offer] = [], isTruncated: Bool = false, isSubscribed: Bool = false) {
        self.tasks = tasks
        self.isTruncated = isTruncated
        self.isSubscribed = isSubscribed
    }
}
