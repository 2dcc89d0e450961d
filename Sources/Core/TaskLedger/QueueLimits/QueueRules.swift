public import ApusPrimitives

/// The settings of one queue that an owner enforces.
public struct QueueRules: Hashable, Sendable {
    /// Whether the queue is paused, so that none of its tasks start on any node or worker.
    public var isPaused: Bool
    /// The queue's relative share of task starts while several queues have ready tasks of the same priority. The
    /// default is 1.
    public var weight: UInt16
    /// The maximum number of the queue's unfinished tasks on this node, or nil if the queue has no limit.
    public var maxLength: Int?
    /// The maximum bytes (`TaskSpec.cost`) of the queue's unfinished tasks on this node, or nil if the queue has no
    /// limit.
    public var maxBytes: Int?
    /// Whether the queue has a cluster-wide limit on starts per second.
    public var hasRate: Bool
    /// Whether the queue has a cluster-wide limit on running tasks.
    public var hasConcurrency: Bool
    public var perKey: KeyLimits

    public init(
        isPaused: Bool = false, weight: UInt16 = 1, maxLength: Int? = nil, maxBytes: Int? = nil, hasRate: Bool = false,
        hasConcurrency: Bool = false, perKey: KeyLimits = KeyLimits()
    ) {
        self.isPaused = isPaused
        self.weight = weight
        self.maxLength = maxLength
        self.maxBytes = maxBytes
        self.hasRate = hasRate
        self.hasConcurrency = hasConcurrency
        self.perKey = perKey
    }

    /// Whether the queue has a rate or concurrency limit, so that each task start needs a credit from the node that
    /// enforces the limit.
    var isLimited: Bool { hasRate || hasConcurrency }
}
