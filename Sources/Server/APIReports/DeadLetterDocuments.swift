public import ApusAPIModel
public import ApusPrimitives
public import ApusService
import ApusWire

/// The response body of `POST /api/dead-letters/retry` and `POST /api/dead-letters/purge`.
public struct DeadLetterChangeDocument: ResponseDocument {
    @Field("action", schema: Schemas.stringEnum(["retried", "purged"])) public var action: String
    @Field("count") public var count: Int
    @Field(
        "left",
        "Matching dead letters that were not processed because the cluster lacks capacity. Repeat the request later.")
    public var left: Int
    @Field(
        "rejected",
        "Matching dead letters whose state does not allow the action. A request for one of them would return 409.",
        whenNil: .olderNode)
    public var rejected: Int?
    @Field(
        "missing",
        "Nodes that did not respond or whose tasks moved during the request. If not empty, repeat the request.")
    public var missing: [String]
    @Field(
        "skipped", "Entries of `ids` that are not dead letters, cannot be changed, or are currently unreachable.",
        whenNil: .olderNode)
    public var skipped: [TaskID]?
    @Field(
        "id",
        "The retry ID, for GET /api/dead-letters/retries/{retry}. Null for a purge, or if the retry cannot be tracked.",
        schema: Schemas.retryID)
    public var id: String?

    public init() {}

    public init(_ outcome: DeadLetterChangeOutcome, isPurge: Bool) {
        action = isPurge ? "purged" : "retried"
        count = outcome.changed
        left = outcome.remaining
        rejected = outcome.rejected
        missing = outcome.missing.map(\.rawValue)
        skipped = []
        id = outcome.retry?.description
    }
}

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

    public init() {}

    init(_ retention: NodeStatus.Retention) {
        count = retention.outcomes
        bytes = retention.outcomeBytes
        evicted = retention.evicted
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
