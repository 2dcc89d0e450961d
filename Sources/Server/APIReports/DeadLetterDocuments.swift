public import ApusPrimitives
public import ApusService
import ApusWire

/// Dead-letter statistics for one node or for the whole cluster.
public struct DeadLetterStatsDocument: ResponseDocument {
    @Field("count") public var count: UInt64
    /// The approximate size of the dead letters, in bytes.
    @Field("bytes") public var bytes: UInt64
    @Field("oldest", "When the oldest dead letter failed.") public var oldest: Timestamp?
    @Field("dropped", "Dead letters evicted because of capacity limits, since the nodes started.")
    public var dropped: UInt64

    public init() {}

    init(_ deadLetters: NodeStatus.DeadLetters) {
        count = deadLetters.count
        bytes = deadLetters.bytes
        oldest = deadLetters.oldest
        dropped = deadLetters.dropped
    }
}

/// Statistics for the finished tasks that the nodes still store, excluding dead letters.
public struct RetainedOutcomesDocument: ResponseDocument {
    @Field("count") public var count: UInt64
    /// The approximate size of the finished tasks, in bytes.
    @Field("bytes") public var bytes: UInt64
    @Field("cut", "Results evicted before their `result_ttl` because of capacity limits, since the nodes started.")
    public var evicted: UInt64
    @Field(
        "retention",
        "The age in seconds up to which all results are available. Null if none is missing before its `result_ttl`.")
    public var retention: Double?

    public init() {}

    init(_ retention: NodeStatus.Retention) {
        count = retention.outcomes
        bytes = retention.outcomeBytes
        evicted = retention.evicted
        self.retention = retention.achieved?.secondsValue
    }
}

/// The response body that confirms the deletion of a dead letter.
public struct PurgedDocument: ResponseDocument {
    @Field("id") var id: TaskID
    @Field("action", schema: Schemas.stringEnum(["purged"])) var action: String

    public init() {}

    public init(id: TaskID) {
        self.id = id
        action = "purged"
    }
}
